//! Tests of persistence across restarts.

use std::path::Path;
use std::pin::pin;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, ListParams, PostParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt};
use muster_apiserver::{ApiServer, Storage};

use crate::support::{config_map, next, refused};

async fn open(path: &Path) -> ApiServer {
    ApiServer::builder()
        .storage(Storage::Redb(path.to_owned()))
        .build()
        .await
        .unwrap()
}

fn maps(server: &ApiServer) -> Api<ConfigMap> {
    Api::namespaced(server.client(), "default")
}

#[tokio::test]
async fn objects_and_revisions_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let server = open(&path).await;
    let a = maps(&server)
        .create(&PostParams::default(), &config_map("a", "1"))
        .await
        .unwrap();
    maps(&server)
        .create(&PostParams::default(), &config_map("b", "1"))
        .await
        .unwrap();
    maps(&server)
        .delete("b", &DeleteParams::default())
        .await
        .unwrap();
    let before = maps(&server).list(&ListParams::default()).await.unwrap();
    server.shutdown().await;

    let server = open(&path).await;
    let after = maps(&server).list(&ListParams::default()).await.unwrap();
    assert_eq!(after.items, [a]);
    assert_eq!(
        after.metadata.resource_version,
        before.metadata.resource_version
    );
    let c = maps(&server)
        .create(&PostParams::default(), &config_map("c", "1"))
        .await
        .unwrap();
    let number = |rv: Option<String>| rv.unwrap().parse::<u64>().unwrap();
    assert!(number(c.resource_version()) > number(before.metadata.resource_version));
}

#[tokio::test]
async fn watches_cannot_resume_from_before_the_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let server = open(&path).await;
    let a = maps(&server)
        .create(&PostParams::default(), &config_map("a", "1"))
        .await
        .unwrap();
    let b = maps(&server)
        .create(&PostParams::default(), &config_map("b", "1"))
        .await
        .unwrap();
    server.shutdown().await;
    let server = open(&path).await;
    let api = maps(&server);
    let old = a.resource_version().unwrap();
    let mut events = pin!(api.watch(&WatchParams::default(), &old).await.unwrap());
    let WatchEvent::Error(status) = next(&mut events).await.unwrap() else {
        panic!("no error")
    };
    assert_eq!(status.code, 410);
    let last = b.resource_version().unwrap();
    let mut events = pin!(api.watch(&WatchParams::default(), &last).await.unwrap());
    api.create(&PostParams::default(), &config_map("c", "1"))
        .await
        .unwrap();
    let WatchEvent::Added(c) = next(&mut events).await.unwrap() else {
        panic!("not added")
    };
    assert_eq!(c.name_any(), "c");
}

#[tokio::test]
async fn many_writers_share_commits_and_see_their_own_writes() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(&dir.path().join("state.redb")).await;
    let writes = (0..200).map(|n| {
        let api = maps(&server);
        async move {
            let name = format!("m{n}");
            api.create(&PostParams::default(), &config_map(&name, "1"))
                .await
                .unwrap();
            api.get(&name).await.unwrap();
        }
    });
    futures::future::join_all(writes).await;
    assert_eq!(
        maps(&server)
            .list(&ListParams::default())
            .await
            .unwrap()
            .items
            .len(),
        200
    );
}

#[tokio::test]
async fn damaged_and_foreign_files_are_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let good = dir.path().join("good.redb");
    open(&good).await.shutdown().await;
    let whole = std::fs::read(&good).unwrap();
    let mut flipped = whole.clone();
    flipped[..512].fill(0xff);
    let cases: [(&str, Vec<u8>); 4] = [
        ("text.redb", b"this is no database".to_vec()),
        ("empty.redb", Vec::new()),
        ("cut.redb", whole[..whole.len() / 3].to_vec()),
        ("flipped.redb", flipped),
    ];
    for (name, bytes) in cases {
        let path = dir.path().join(name);
        std::fs::write(&path, &bytes).unwrap();
        let build = ApiServer::builder()
            .storage(Storage::Redb(path.clone()))
            .build()
            .await;
        let error = build.expect_err(name).to_string();
        assert!(error.contains(name), "{error}");
        assert_eq!(std::fs::read(&path).unwrap(), bytes, "{name}");
    }
    let foreign = dir.path().join("foreign.redb");
    let database = redb::Database::create(&foreign).unwrap();
    let write = database.begin_write().unwrap();
    write
        .open_table(redb::TableDefinition::<&str, u64>::new("other"))
        .unwrap();
    write.commit().unwrap();
    drop(database);
    let build = ApiServer::builder()
        .storage(Storage::Redb(foreign))
        .build()
        .await;
    let error = build.unwrap_err().to_string();
    assert!(
        error.contains("foreign.redb") && error.contains("another program"),
        "{error}"
    );
}

#[tokio::test]
async fn a_file_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let _server = open(&path).await;
    let build = ApiServer::builder()
        .storage(Storage::Redb(path))
        .build()
        .await;
    let error = build.unwrap_err().to_string();
    assert!(
        error.contains("state.redb") && error.contains("open"),
        "{error}"
    );
}

#[tokio::test]
async fn writes_after_shutdown_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(&dir.path().join("state.redb")).await;
    let api = maps(&server);
    server.shutdown().await;
    let status = refused(
        api.create(&PostParams::default(), &config_map("a", "1"))
            .await,
    );
    assert_eq!(status.code, 503);
}

#[tokio::test]
async fn a_damaged_page_is_reported_with_the_way_out() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("hub.redb");
    let server = open(&path).await;
    maps(&server)
        .create(&PostParams::default(), &config_map("a", "needle"))
        .await
        .unwrap();
    server.shutdown().await;
    let mut bytes = std::fs::read(&path).unwrap();
    for at in memchr::memmem::find_iter(&bytes.clone(), "needle") {
        bytes[at] = b'N';
    }
    std::fs::write(&path, bytes).unwrap();
    let error = ApiServer::builder()
        .storage(Storage::Redb(path))
        .build()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("damaged") && error.contains("restore a backup"),
        "{error}"
    );
}

#[tokio::test]
async fn the_file_shrinks_after_a_purge() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("hub.redb");
    let server = open(&path).await;
    let maps = maps(&server);
    for number in 0..20 {
        maps.create(
            &PostParams::default(),
            &config_map(&format!("m{number}"), &"x".repeat(500_000)),
        )
        .await
        .unwrap();
    }
    let full = path.metadata().unwrap().len();
    // The last one stays, so the end of the file is in use.
    for number in 0..19 {
        maps.delete(&format!("m{number}"), &kube::api::DeleteParams::default())
            .await
            .unwrap();
    }
    server.shutdown().await;
    assert!(path.metadata().unwrap().len() < full / 3);
}

#[tokio::test]
async fn concurrent_patches_of_one_object_all_succeed() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(&dir.path().join("hub.redb")).await;
    let maps = maps(&server);
    maps.create(&PostParams::default(), &config_map("a", ""))
        .await
        .unwrap();
    let patches = (0..30).map(async |number: u8| {
        let patch = kube::api::Patch::Merge(serde_json::json!({"data": {number.to_string(): ""}}));
        maps.patch("a", &kube::api::PatchParams::default(), &patch)
            .await
    });
    futures::future::try_join_all(patches).await.unwrap();
    assert_eq!(maps.get("a").await.unwrap().data.unwrap().len(), 31);
}

/// The database's own lock is released while a failed commit is recovered.
#[tokio::test]
async fn a_journal_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("hub.redb");
    open(&path).await.shutdown().await;
    let other = dir.path().join("other.redb");
    let _server = open(&other).await;
    let journal = dir.path().join("hub.redb-journal");
    std::fs::remove_file(&journal).unwrap();
    std::fs::hard_link(dir.path().join("other.redb-journal"), journal).unwrap();
    let build = ApiServer::builder().storage(Storage::Redb(path)).build();
    let error = build.await.unwrap_err().to_string();
    assert!(error.contains("another process has it open"), "{error}");
}

#[tokio::test]
async fn a_list_keeps_its_objects_while_their_successors_are_paged_out() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let text = |name: &str, round: usize| format!("{name}-{round}").repeat(20_000);
    let write = async |server: &ApiServer, round| {
        for name in (100..200).map(|number| number.to_string()) {
            let mut map = serde_json::to_value(config_map(&name, "")).unwrap();
            map["data"] = serde_json::json!({"text": text(&name, round)});
            let (params, change) = (
                kube::api::PatchParams::apply("test"),
                kube::api::Patch::Apply(map),
            );
            maps(server).patch(&name, &params, &change).await.unwrap();
        }
    };
    let check = |list: kube::api::ObjectList<ConfigMap>, count, round| {
        assert_eq!(list.items.len(), count);
        for map in list {
            assert!(map.data.as_ref().unwrap()["text"] == text(&map.name_any(), round));
        }
    };
    let server = open(&path).await;
    write(&server, 0).await;
    let first = maps(&server)
        .list(&ListParams::default().limit(1))
        .await
        .unwrap();
    write(&server, 1).await;
    let rest = ListParams::default().continue_token(&first.metadata.continue_.unwrap());
    check(maps(&server).list(&rest).await.unwrap(), 99, 0);
    server.shutdown().await;
    check(
        maps(&open(&path).await)
            .list(&ListParams::default())
            .await
            .unwrap(),
        100,
        1,
    );
}

#[tokio::test]
async fn similar_objects_take_a_fraction_of_their_size_in_the_file() {
    const OBJECTS: usize = 1_000;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let noise = |number: u64| format!("{:x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let text: String = (1..1_000).map(noise).collect();
    let server = open(&path).await;
    let (api, params) = (maps(&server), PostParams::default());
    let create = async |number| {
        let map = config_map(&format!("map-{number}"), &text);
        api.create(&params, &map).await.unwrap();
    };
    futures::future::join_all((0..OBJECTS).map(create)).await;
    let before = api.list(&ListParams::default()).await.unwrap();
    server.shutdown().await;
    let bytes = std::fs::metadata(&path).unwrap().len();
    assert!(bytes < (OBJECTS * text.len() / 4) as u64, "{bytes}");

    let server = open(&path).await;
    let after = maps(&server).list(&ListParams::default()).await.unwrap();
    assert!(after.items == before.items);
}
