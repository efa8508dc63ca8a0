//! Hubs, connections and databases fail while clients write and watch.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use futures::future::try_join_all;
use serde_json::json;
use tokio::sync::watch;

use super::fixture::{Hub, MAPS, map, revision, shared, until};
use crate::stories::large_works;
use crate::support::live::LIMIT;
use crate::support::proxy::Proxy;
use crate::support::{Rest, Servers, Story, eventually, unique_name, within};

pub(super) fn stories() -> Vec<Story> {
    once![
        no_acknowledged_write_is_lost_and_no_revision_is_seen_twice,
        a_hub_that_has_missed_the_log_loads_everything_again,
        a_database_that_has_lost_writes_does_not_reuse_their_revisions,
    ]
}

/// Names of ConfigMaps, by the revision that created them.
type Writes = BTreeMap<u64, String>;

/// Creates ConfigMaps through each hub in turn, forever.
async fn write(apis: &[Rest], acknowledged: &watch::Sender<Writes>) -> Result<()> {
    for api in apis.iter().cycle() {
        let name = unique_name("map");
        let Ok(answer) = api.post(MAPS, &map(&name)).await else {
            continue; // the hub is dead
        };
        if answer.code != 503 {
            let revision = revision(&answer.created()?)?;
            let mut reused = None;
            acknowledged.send_modify(|all| reused = all.insert(revision, name));
            ensure!(
                reused.is_none(),
                "revision {revision} was given to two writes"
            );
        }
    }
    Ok(())
}

/// Watches forever, and resumes at the next hub every second.
async fn follow(apis: &[Rest], mut last: u64, seen: &watch::Sender<Writes>) -> Result<()> {
    for api in apis.iter().cycle() {
        let path = format!("{MAPS}?watch=true&timeoutSeconds=1&resourceVersion={last}");
        let Ok(mut watch) = api.watch(&path).await else {
            continue;
        };
        while let Ok((kind, map)) = watch.next().await {
            ensure!(
                kind == "ADDED" && revision(&map)? > last,
                "{kind} {map} after {last}"
            );
            last = revision(&map)?;
            let name = map["metadata"]["name"]
                .as_str()
                .unwrap_or_default()
                .to_owned();
            seen.send_modify(|all| drop(all.insert(last, name)));
        }
    }
    Ok(())
}

async fn no_acknowledged_write_is_lost_and_no_revision_is_seen_twice(
    servers: Arc<Servers>,
) -> Result<()> {
    let (mut primary, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("faults"))?,
    );
    let standby = primary.standby(true).await?;
    primary
        .sql("ALTER SYSTEM SET synchronous_standby_names = '*'")
        .await?;
    primary.sql("SELECT pg_reload_conf()").await?;
    primary
        .returns("SELECT sync_state FROM pg_stat_replication", "sync")
        .await?;
    let proxy = Proxy::to(primary.address()).await?;
    let hosts = [
        primary.address().to_string(),
        primary.address().to_string(),
        proxy.address().to_owned(),
    ];
    let mut hubs = Vec::new();
    for (host, name) in hosts.into_iter().zip(["a", "b", "c"]) {
        let settings = shared(
            &dir.join("data"),
            &primary,
            format!("{host},{}", standby.address()),
        );
        hubs.push(Hub::start(dir.join(name), &(settings + "postgres.timeout = '3s'")).await?);
    }
    let apis = try_join_all(hubs.iter().map(Hub::rest)).await?;
    let start = revision(&apis[0].get(MAPS).await?.ok()?)?;
    let (acknowledged, seen) = (watch::Sender::default(), watch::Sender::default());

    let progress = async |after: &str| {
        let (mut writes, goal) = (
            acknowledged.subscribe(),
            Writes::len(&acknowledged.borrow()) + 40,
        );
        let more = async { writes.wait_for(|all| all.len() >= goal).await.is_ok() };
        within(LIMIT, &format!("writes after {after}"), more).await
    };
    let faults = async {
        progress("the start").await?;
        proxy.stall();
        hubs[2].logs("no response within").await?;
        progress("a stall").await?;
        proxy.close();
        hubs[2].is_not_ready("hub/storage").await?;
        progress("a cut").await?;
        proxy.reopen();
        hubs[2].is_ready().await?;
        primary.kill().await?;
        primary.start_again().await?;
        progress("a restart").await?;
        hubs.remove(0).process.kill().await?;
        progress("a kill").await?;
        primary.kill().await?;
        standby.sql("SELECT pg_promote()").await?;
        progress("a failover").await?;
        let writes = acknowledged.borrow().clone();
        let last = writes.keys().next_back();
        let mut events = seen.subscribe();
        let caught_up = async {
            events
                .wait_for(|all: &Writes| all.keys().next_back() >= last)
                .await
                .is_ok()
        };
        within(LIMIT, "the watch", caught_up).await?;
        anyhow::Ok(writes)
    };
    let clients = try_join_all((0..4).map(|_| write(&apis, &acknowledged)));
    let writes = tokio::select! {
        writes = Box::pin(faults) => writes?,
        ended = clients => bail!("a writer has ended: {ended:?}"),
        ended = follow(&apis, start, &seen) => bail!("the watch has ended: {ended:?}"),
    };
    for api in &apis[1..] {
        let list = until(api, MAPS, |list| list["items"].is_array()).await?;
        let items = list["items"].as_array().into_iter().flatten();
        let stored: Vec<_> = items.map(revision).collect::<Result<_>>()?;
        for (revision, name) in &writes {
            ensure!(stored.contains(revision), "lost {name}");
            ensure!(
                seen.borrow().get(revision) == Some(name),
                "the watch has missed {name}"
            );
        }
    }
    Ok(())
}

/// Checks that a watch from this revision gets 410.
async fn is_gone(api: &Rest, revision: u64) -> Result<()> {
    let path = format!("{MAPS}?watch=true&resourceVersion={revision}");
    let status = api.watch(&path).await?.next_is("ERROR").await?;
    ensure!(status["code"] == 410, "{status}");
    Ok(())
}

async fn a_hub_that_has_missed_the_log_loads_everything_again(servers: Arc<Servers>) -> Result<()> {
    let (database, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("missed"))?,
    );
    let proxy = Proxy::to(database.address()).await?;
    let settings =
        |host: &str| shared(&dir.join("data"), &database, host) + "postgres.history = '1s'";
    let near = Hub::start(dir.join("near"), &settings(&database.address().to_string())).await?;
    let far = Hub::start(dir.join("far"), &settings(proxy.address())).await?;
    let (near_api, far_api) = (near.rest().await?, far.rest().await?);
    large_works::create(&far_api).await?;
    let before = revision(&far_api.post(MAPS, &map("old")).await?.created()?)?;
    proxy.close();
    far.is_not_ready("hub/storage").await?;
    large_works::change(&near_api, 1).await?;
    near_api.delete(&format!("{MAPS}/old")).await?.ok()?;
    let new = revision(&near_api.post(MAPS, &map("new")).await?.created()?)?;
    database
        .returns(&format!("SELECT compacted >= {new} FROM muster_store"), "t")
        .await?;
    proxy.reopen();
    far.is_ready().await?;
    let list = until(&far_api, MAPS, |list| list["items"].is_array()).await?;
    ensure!(
        list["items"] == near_api.get(MAPS).await?.ok()?["items"],
        "{list}"
    );
    large_works::are_whole(&far_api, 1).await?;
    is_gone(&far_api, before).await
}

async fn a_database_that_has_lost_writes_does_not_reuse_their_revisions(
    servers: Arc<Servers>,
) -> Result<()> {
    let (mut primary, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("lost"))?,
    );
    let proxy = Proxy::to(primary.address()).await?;
    let first = shared(&dir.join("data"), &primary, proxy.address());
    let hub = Hub::start(dir.join("first"), &first).await?;
    hub.rest()
        .await?
        .post(MAPS, &map("kept"))
        .await?
        .created()?;
    let behind = primary.standby(false).await?;
    hub.process.kill().await?;

    let hosts = format!("{},{}", primary.address(), behind.address());
    let settings = shared(&dir.join("data"), &primary, hosts);
    let hub = Hub::start(dir.join("second"), &settings).await?;
    let api = hub.rest().await?;
    hub.process.metric_is("muster_lease_held", "", 1.0).await?;
    let lost = revision(&api.post(MAPS, &map("lost")).await?.created()?)?;
    primary.kill().await?;
    behind.sql("SELECT pg_promote()").await?;
    until(&api, &format!("{MAPS}/lost"), |status| {
        status["code"] == 404
    })
    .await?;
    hub.logs("stopping the controllers").await?;
    let patch = json!({"data": {"a": "b"}});
    let next = eventually(LIMIT, "a write", || async {
        api.merge_patch(&format!("{MAPS}/kept"), &patch).await?.ok()
    });
    ensure!(revision(&next.await?)? > lost);
    is_gone(&api, lost).await
}
