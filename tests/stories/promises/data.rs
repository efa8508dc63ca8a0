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
        a_database_opens_whole,
        an_agent_goes_on_with_its_store_its_sink_and_its_records,
    ]
}

const LATEST: &str = "aabc36f6";
/// The address at which the agent of the archive had its broker.
const BROKER: &str = "127.0.77.1:18830";

async fn unpack(servers: &Servers, release: &str) -> Result<PathBuf> {
    let dir = servers.new_dir(&unique_name(release))?;
    let archive = root().join(format!("tests/releases/{release}.tar.xz"));
    let mut tar = Command::new("tar");
    let status = tar.arg("-xf").arg(archive).current_dir(&dir).status();
    ensure!(status.await?.success(), "failed to unpack {release}");
    Ok(dir)
}

/// Starts a hub on the data in the folder `name`.
async fn start(dir: &Path, name: &str, more: &str) -> Result<(Muster, Rest)> {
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
    for release in ["068607a", LATEST] {
        let dir = unpack(&servers, release).await?;
        // The second start reads what the first has converted.
        for _ in 0..2 {
            let (hub, rest) = start(&dir, "hub", "").await?;
            is_whole(&rest, &dir.join("hub.json")).await?;
            hub.kill().await?;
        }
    }
    Ok(())
}

async fn a_backup_restores_whole(servers: Arc<Servers>) -> Result<()> {
    let dir = unpack(&servers, LATEST).await?;
    let backup = dir.join("backup").display().to_string();
    let setting = format!("hub.data_dir={}/restored", dir.display());
    let ended = run_to_end(&["restore", &backup, "--set", &setting]).await?;
    ensure!(ended.code == Some(0), "{ended:?}");
    let (_hub, rest) = start(&dir, "restored", "").await?;
    is_whole(&rest, &dir.join("hub.json")).await
}

async fn a_database_opens_whole(servers: Arc<Servers>) -> Result<()> {
    let (dir, database) = (unpack(&servers, LATEST).await?, servers.postgres().await?);
    let dump = std::fs::read_to_string(dir.join("postgres.sql"))?;
    database.sql(&format!("SET ROLE muster; {dump}")).await?;
    let settings = format!(
        "hub.store = 'postgres://muster@{}/muster'\npostgres.password_file = '{}'",
        database.address(),
        database.password_file().display()
    );
    let (_hub, rest) = start(&dir, "postgres", &settings).await?;
    is_whole(&rest, &dir.join("hub.json")).await
}

async fn an_agent_goes_on_with_its_store_its_sink_and_its_records(
    servers: Arc<Servers>,
) -> Result<()> {
    let dir = unpack(&servers, LATEST).await?;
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
    agent.metric_is("muster_agent_works", "edge", 3.0).await?;
    let settings = format!(
        "transport.driver = 'mqtt'\nmqtt.source = 'hub'\nbroker.listen = '{BROKER}'\n\
         broker.allow_anonymous = true"
    );
    let (_hub, hub) = start(&dir, "hub", &settings).await?;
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
    Ok(())
}
