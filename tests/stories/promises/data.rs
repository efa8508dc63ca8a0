//! Opens what releases have stored. `tests/releases/record` has made the archives.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value, json};
use tokio::process::Command;

use crate::support::docs::root;
use crate::support::live::{LIMIT, Live};
use crate::support::muster::{Muster, hub_kubeconfig, run_to_end};
use crate::support::{Rest, Servers, Story, client_of, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        the_file_of_each_release_opens_whole,
        a_backup_restores_whole,
        a_backup_with_the_ca_restores_that_too,
        a_database_opens_whole,
        stored_parts_and_secret_snapshots_become_works,
        an_agent_goes_on_with_its_store_its_sink_and_its_records,
    ]
}

/// The stores that an archive has as a file, as a backup and as a dump of PostgreSQL.
const STORES: [Store; 7] = [
    Store::plain("aabc36f6"),
    Store::plain("b2d8d8b7"),
    Store {
        release: "b2d8d8b7",
        is_encrypted: true,
    },
    Store::plain("4b085c67"),
    Store {
        release: "4b085c67",
        is_encrypted: true,
    },
    Store::plain("bd8d7bb3"),
    Store {
        release: "bd8d7bb3",
        is_encrypted: true,
    },
];
/// The file of an archive that has the key of its encrypted stores.
const KEYS: &str = "keys";
/// The address at which the agent of the archive had its broker.
const BROKER: &str = "127.0.77.1:18830";

/// A hub's objects, as a release has stored them.
#[derive(Debug, Clone, Copy)]
struct Store {
    release: &'static str,
    is_encrypted: bool,
}

impl Store {
    const fn plain(release: &'static str) -> Self {
        Self {
            release,
            is_encrypted: false,
        }
    }

    /// Returns the name that one of its files has in the archive.
    fn file(self, name: &str) -> String {
        let prefix = if self.is_encrypted { "encrypted-" } else { "" };
        format!("{prefix}{name}")
    }

    /// Returns the settings that a hub needs to read it.
    fn settings(self, dir: &Path) -> String {
        if self.is_encrypted {
            format!("encryption.key_file = '{}'", dir.join(KEYS).display())
        } else {
            String::new()
        }
    }
}

pub(super) async fn unpack(servers: &Servers, release: &str) -> Result<PathBuf> {
    let dir = servers.new_dir(&unique_name(release))?;
    let archive = root().join(format!("tests/releases/{release}.tar.xz"));
    let mut tar = Command::new("tar");
    let status = tar.arg("-xf").arg(archive).current_dir(&dir).status();
    ensure!(status.await?.success(), "failed to unpack {release}");
    Ok(dir)
}

/// Starts a hub on the data in the folder `name`.
pub(super) async fn start(dir: &Path, name: &str, more: &str) -> Result<(Muster, Rest)> {
    let data = dir.join(name);
    let settings = format!(
        "hub.listen = 'HUB'\nhub.data_dir = '{}'\n{more}",
        data.display()
    );
    let hub = Muster::start(&dir.join(format!("{name}-process")), "hub", &settings).await?;
    Ok((hub, Rest::new(client_of(&hub_kubeconfig(&data)).await?)))
}

fn live(rest: &Rest, resource: &str, namespace: &str, name: &str) -> Live {
    let api = match resource {
        "configmaps" | "secrets" => "api/v1",
        "controllerrevisions" | "deployments" => "apis/apps/v1",
        "managedclusters" => "apis/cluster.open-cluster-management.io/v1",
        "placements" => "apis/cluster.open-cluster-management.io/v1beta1",
        "manifestworkreplicasets" => "apis/work.open-cluster-management.io/v1alpha1",
        _ => "apis/work.open-cluster-management.io/v1",
    };
    let collection = match namespace {
        "" => format!("/{api}/{resource}"),
        _ => format!("/{api}/namespaces/{namespace}/{resource}"),
    };
    Live::new(rest.clone(), &collection, name)
}

/// Checks the UID, generation and content of each object that a file lists.
async fn is_whole(rest: &Rest, file: &Path) -> Result<()> {
    let objects: Map<String, Value> = serde_json::from_slice(&std::fs::read(file)?)?;
    ensure!(objects.len() >= 9, "{} objects", objects.len());
    for (key, expected) in &objects {
        let (resource, name) = key.split_once(' ').context("no resource")?;
        let (namespace, name) = name.split_once('/').context("no namespace")?;
        let object = live(rest, resource, namespace, name).get().await?;
        let metadata = &object["metadata"];
        ensure!(metadata["deletionTimestamp"].is_null(), "{key} is deleted");
        for (field, value) in expected.as_object().into_iter().flatten() {
            let found = object.get(field).unwrap_or(&metadata[field]);
            ensure!(found == value, "{field} of {key} is {found}, not {value}");
        }
    }
    Ok(())
}

/// Changes the text in the ConfigMap of a set.
async fn change(hub: &Rest, set: &str) -> Result<()> {
    let data = "/spec/manifestWorkTemplate/workload/manifests/0/data";
    let patch = json!([{"op": "replace", "path": data, "value": {"text": "two"}}]);
    let set = live(hub, "manifestworkreplicasets", "default", set);
    hub.json_patch(set.path(), &patch).await?.ok().map(drop)
}

async fn the_file_of_each_release_opens_whole(servers: Arc<Servers>) -> Result<()> {
    for store in [Store::plain("068607a")].into_iter().chain(STORES) {
        let dir = unpack(&servers, store.release).await?;
        // The second start reads what the first has converted.
        for _ in 0..2 {
            let (hub, rest) = start(&dir, &store.file("hub"), &store.settings(&dir)).await?;
            let whole = is_whole(&rest, &dir.join(store.file("hub.json"))).await;
            whole.with_context(|| format!("{store:?}"))?;
            hub.kill().await?;
        }
    }
    Ok(())
}

async fn a_backup_restores_whole(servers: Arc<Servers>) -> Result<()> {
    for store in STORES {
        let dir = unpack(&servers, store.release).await?;
        let [backup, keys] = [&store.file("backup"), KEYS].map(|it| dir.join(it));
        let [backup, keys] = [backup, keys].map(|it| it.display().to_string());
        let setting = format!("hub.data_dir={}/restored", dir.display());
        let mut args = vec!["restore", &backup, "--set", &setting];
        if store.is_encrypted {
            let refused = run_to_end(&args).await?;
            ensure!(refused.code != Some(0), "{store:?} needs no key");
            args.extend(["--key-file", &keys]);
        }
        let ended = run_to_end(&args).await?;
        ensure!(ended.code == Some(0), "{store:?}: {ended:?}");
        let (_hub, rest) = start(&dir, "restored", "").await?;
        let whole = is_whole(&rest, &dir.join("hub.json")).await;
        whole.with_context(|| format!("{store:?}"))?;
    }
    Ok(())
}

async fn a_backup_with_the_ca_restores_that_too(servers: Arc<Servers>) -> Result<()> {
    let dir = unpack(&servers, "bd8d7bb3").await?;
    let [backup, keys] = ["backup-with-ca", KEYS].map(|it| dir.join(it).display().to_string());
    let setting = format!("hub.data_dir={}/restored", dir.display());
    let ended = run_to_end(&["restore", &backup, "--key-file", &keys, "--set", &setting]).await?;
    ensure!(ended.code == Some(0), "{ended:?}");
    let (_hub, rest) = start(&dir, "restored", "").await?;
    is_whole(&rest, &dir.join("hub.json")).await?;
    let kubeconfig = std::fs::read_to_string(hub_kubeconfig(&dir.join("restored")))?;
    let authority = std::fs::read_to_string(dir.join("authority"))?;
    ensure!(authority.len() > 100 && kubeconfig.contains(&authority));
    Ok(())
}

async fn a_database_opens_whole(servers: Arc<Servers>) -> Result<()> {
    let database = servers.postgres().await?;
    for store in STORES {
        let dir = unpack(&servers, store.release).await?;
        let dump = std::fs::read_to_string(dir.join(store.file("postgres.sql")))?;
        let empty = "DROP SCHEMA public CASCADE; SET ROLE muster; CREATE SCHEMA public";
        database.sql(&format!("{empty}; {dump}")).await?;
        let settings = format!(
            "hub.store = 'postgres://muster@{}/muster'\npostgres.password_file = '{}'\n{}",
            database.address(),
            database.password_file().display(),
            store.settings(&dir)
        );
        let (hub, rest) = start(&dir, "postgres", &settings).await?;
        let whole = is_whole(&rest, &dir.join("hub.json")).await;
        whole.with_context(|| format!("{store:?}"))?;
        hub.kill().await?;
    }
    Ok(())
}

/// Returns the manifests of each work in a cluster, by the work's name.
async fn manifests(hub: &Rest, cluster: &str) -> Result<Map<String, Value>> {
    let path = format!("/apis/work.open-cluster-management.io/v1/namespaces/{cluster}");
    let list = hub.get(&format!("{path}/manifestworks")).await?.ok()?;
    let works = list["items"].as_array().into_iter().flatten();
    let named = works.map(|work| {
        let name = work["metadata"]["name"].as_str().unwrap_or_default();
        (name.to_owned(), work["spec"]["workload"].clone())
    });
    Ok(named.collect())
}

async fn stored_parts_and_secret_snapshots_become_works(servers: Arc<Servers>) -> Result<()> {
    for release in ["b2d8d8b7", "4b085c67", "bd8d7bb3"] {
        let written = Box::pin(parts_and_snapshots_become_works(&servers, release)).await;
        written.context(release)?;
    }
    Ok(())
}

async fn parts_and_snapshots_become_works(servers: &Servers, release: &str) -> Result<()> {
    let dir = unpack(servers, release).await?;
    let (_hub, hub) = start(&dir, "hub", "").await?;
    let stored = manifests(&hub, "edge").await?;
    let has_part = stored.keys().any(|name| name.contains("-part-"));
    ensure!(has_part, "{:?}", stored.keys());
    let kubeconfig = hub_kubeconfig(&dir.join("hub"));
    muster_hub::register_cluster(&client_of(&kubeconfig).await?, "late", &[].into()).await?;
    // A part is written once the works before it have succeeded.
    let settings = format!(
        "transport.driver = 'kube'\nhub.kubeconfig = '{}'\nagent.leader_election = false\n\
         clusters = [{{ name = 'late', simulated = true }}]",
        kubeconfig.display()
    );
    let _agent = Muster::start(&dir.join("agent-process"), "agent", &settings).await?;
    eventually(LIMIT, "the same works in a new cluster", || async {
        let written = manifests(&hub, "late").await?;
        ensure!(written == stored, "{:?}", written.keys());
        Ok(())
    })
    .await?;

    // Only a snapshot has the first value. An undo leaves a referenced Secret as it is.
    let snapshots = hub.get("/api/v1/namespaces/default/secrets").await?.ok()?;
    ensure!(snapshots.to_string().contains("Zmlyc3Q="), "no first value");
    let kubeconfig = kubeconfig.display().to_string();
    let ended = run_to_end(&["rollout", "undo", "login", "--kubeconfig", &kubeconfig]).await?;
    let is_refused = ended
        .stderr
        .contains("only a referenced Secret has changed");
    ensure!(ended.code == Some(1) && is_refused, "{ended:?}");
    Ok(())
}

async fn an_agent_goes_on_with_its_store_its_sink_and_its_records(
    servers: Arc<Servers>,
) -> Result<()> {
    // One after the other, because they need the same address.
    for (release, works) in [
        ("aabc36f6", 3.0),
        ("b2d8d8b7", 6.0),
        ("4b085c67", 6.0),
        ("bd8d7bb3", 6.0),
    ] {
        let continued = Box::pin(an_agent_goes_on(&servers, release, works)).await;
        continued.context(release)?;
    }
    Ok(())
}

async fn an_agent_goes_on(servers: &Servers, release: &str, works: f64) -> Result<()> {
    let dir = unpack(servers, release).await?;
    let (_spoke, spoke) = start(&dir, "spoke", "").await?;
    let settings = format!(
        "transport.driver = 'mqtt'\nmqtt.broker = '{BROKER}'\nmqtt.data_dir = '{dir}/agent'\n\
         rules.data_dir = '{dir}/sinks'\nagent.leader_election = false\n\
         clusters = [{{ name = 'edge', kubeconfig = '{dir}/spoke/kubeconfig' }}]\n\
         sinks = [{{ name = 'audit', kind = 'log', path = '{dir}/events' }}]",
        dir = dir.display()
    );
    // No hub runs yet, so the works can only come from the store.
    let agent = Muster::start_unready(&dir.join("agent-process"), "agent", &settings).await?;
    agent.metric_is("muster_agent_works", "edge", works).await?;
    let settings = format!(
        "transport.driver = 'mqtt'\nmqtt.source = 'hub'\nbroker.listen = '{BROKER}'\n\
         broker.allow_anonymous = true"
    );
    let (hub_process, hub) = start(&dir, "hub", &settings).await?;
    is_whole(&hub, &dir.join("hub.json")).await?;
    is_whole(&spoke, &dir.join("spoke.json")).await?;

    change(&hub, "app-0").await?;
    let map = |name| live(&spoke, "configmaps", "default", name);
    map("app-0").has_data(json!({"text": "two"})).await?;
    let set = live(&hub, "manifestworkreplicasets", "default", "app-1");
    set.delete().await?;
    map("app-1").disappears().await?;
    // A sink that had lost its state would send every object again.
    let events = eventually(LIMIT, "the events of both changes", || async {
        let events = std::fs::read_to_string(dir.join("events"))?;
        ensure!(
            events.contains("two") && events.contains("app-1"),
            "{events}"
        );
        Ok(events)
    })
    .await?;
    ensure!(!events.contains("app-2"), "{events}");
    agent.kill().await?;
    hub_process.kill().await
}
