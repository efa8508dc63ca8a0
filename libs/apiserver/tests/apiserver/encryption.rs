//! Tests of an encrypted database file.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{DeleteParams, ListParams, PostParams};
use muster_apiserver::{ApiServer, BuildError, Keyring, Storage};

use crate::support::{SOON, config_map};

const CANARY: &str = "yellow-canary";

fn key(byte: u8) -> String {
    format!("{byte:02x}").repeat(32) + "\n"
}

async fn open(dir: &Path, keys: Keyring) -> Result<ApiServer, BuildError> {
    let builder = ApiServer::builder().storage(Storage::Redb(dir.join("state.redb")));
    builder.encryption(keys).build().await
}

fn maps(server: &ApiServer) -> Api<ConfigMap> {
    Api::namespaced(server.client(), "default")
}

/// They are similar enough for a dictionary.
async fn write(server: &ApiServer, names: &[&str]) {
    for name in names {
        let map = config_map(name, &format!("{CANARY}{}", "x".repeat(2000)));
        maps(server)
            .create(&PostParams::default(), &map)
            .await
            .unwrap();
    }
}

async fn contents(server: &ApiServer) -> Vec<ConfigMap> {
    maps(server)
        .list(&ListParams::default())
        .await
        .unwrap()
        .items
}

fn has_plain_text(dir: &Path) -> bool {
    let mut files = std::fs::read_dir(dir).unwrap();
    files.any(|file| {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        memchr::memmem::find(&bytes, CANARY.as_bytes()).is_some()
    })
}

/// Opens the files as a crash would leave them.
async fn after_a_crash(dir: &Path, keys: &str) -> Result<Vec<ConfigMap>, BuildError> {
    let copy = tempfile::tempdir().unwrap();
    for name in ["state.redb", "state.redb-journal"] {
        std::fs::copy(dir.join(name), copy.path().join(name)).unwrap();
    }
    let server = open(copy.path(), Keyring::parse(keys).unwrap()).await?;
    let found = contents(&server).await;
    server.shutdown().await;
    Ok(found)
}

#[tokio::test]
async fn a_store_is_converted_rotated_and_converted_back() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, none) = (dir.path(), format!("none\n{}", key(1)));
    let server = open(dir, Keyring::parse(&none).unwrap()).await.unwrap();
    write(&server, &["a", "b", "c", "deleted"]).await;
    maps(&server)
        .delete("deleted", &DeleteParams::default())
        .await
        .unwrap();
    let before = contents(&server).await;
    server.shutdown().await;
    assert!(has_plain_text(dir));

    let keys = Keyring::parse(&key(1)).unwrap();
    let server = open(dir, keys.clone()).await.unwrap();
    assert_eq!(contents(&server).await, before);
    write(&server, &["d", "e"]).await;
    assert!(!has_plain_text(dir));
    let before = contents(&server).await;
    assert_eq!(after_a_crash(dir, &key(1)).await.unwrap(), before);

    keys.update(&(key(2) + &key(1))).unwrap();
    let rotated = async {
        while after_a_crash(dir, &key(2)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(6 * SOON, rotated).await.unwrap();
    write(&server, &["f"]).await;
    let before = contents(&server).await;
    server.shutdown().await;
    assert!(!has_plain_text(dir));

    for wrong in [Keyring::default(), Keyring::parse(&key(1)).unwrap()] {
        let error = open(dir, wrong).await.unwrap_err().to_string();
        assert!(
            error.contains("state.redb: it is encrypted with the key"),
            "{error}"
        );
    }
    let none = Keyring::parse(&format!("none\n{}", key(2))).unwrap();
    open(dir, none).await.unwrap().shutdown().await;
    let server = open(dir, Keyring::default()).await.unwrap();
    assert_eq!(contents(&server).await, before);
}
