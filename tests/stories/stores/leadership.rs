//! Of the hubs that share a database, one runs the controllers and publishes the works.

use std::sync::Arc;

use anyhow::{Result, bail, ensure};

use super::fixture::{Edge, Hub, WORKS, change, reports, revision, roll_out, shared};
use crate::support::grpc::{GrpcPki, allow_works};
use crate::support::muster::Muster;
use crate::support::proxy::Proxy;
use crate::support::works::work_condition;
use crate::support::{Servers, Story, on_free_ports, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        the_lead_moves_and_no_status_goes_back,
        any_hub_serves_an_agent_over_grpc
    ]
}

const SENT: &str = "muster_events_sent_total";

async fn leads(hub: &Hub, held: bool) -> Result<()> {
    hub.process
        .metric_is("muster_lease_held", "", u8::from(held).into())
        .await
}

async fn the_lead_moves_and_no_status_goes_back(servers: Arc<Servers>) -> Result<()> {
    let (mut database, edge) = (servers.postgres().await?, Edge::start(&servers, "").await?);
    let proxy = Proxy::to(database.address()).await?;
    let settings = |host: &str| shared(&edge.dir.join("data"), &database, host) + &edge.transport;
    let (cut, direct) = (
        settings(proxy.address()),
        settings(&database.address().to_string()),
    );
    let first = Hub::start(edge.dir.join("first"), &cut).await?;
    leads(&first, true).await?;
    let second = Hub::start(edge.dir.join("second"), &direct).await?;
    let (first_api, second_api) = (first.rest().await?, second.rest().await?);
    let start = revision(&second_api.get(WORKS).await?.ok()?)?;

    roll_out(second.client().await?, "one").await?;
    let uid = edge.has("one").await?;
    let updates = async |hub: &Hub| hub.process.metric(SENT, "spec.update_request").await;
    let before = updates(&first).await?;
    change(&second_api, "two").await?;
    first
        .process
        .metric_is(SENT, "spec.update_request", before + 1.0)
        .await?;
    second.process.metric_is(SENT, "", 0.0).await?;

    // The leader is cut off. It stays up, and serves again when it is back.
    proxy.close();
    leads(&second, true).await?;
    leads(&first, false).await?;
    change(&second_api, "three").await?;
    proxy.reopen();
    reports(&first_api, "three").await?;
    second.process.kill().await?;
    change(&first_api, "four").await?;

    // The database is away for longer than the lease.
    database.kill().await?;
    leads(&first, false).await?;
    database.start_again().await?;
    leads(&first, true).await?;
    change(&first_api, "five").await?;
    ensure!(
        edge.has("five").await? == uid,
        "the ConfigMap was recreated"
    );

    let mut history = first_api
        .watch(&format!("{WORKS}?watch=true&resourceVersion={start}"))
        .await?;
    let mut observed = 0;
    while observed < 5 {
        let (kind, work) = history.next().await?;
        let applied = work_condition(&work, "Applied").ok();
        match applied
            .and_then(|it| it["observedGeneration"].as_i64())
            .unwrap_or_default()
        {
            next if next >= observed && kind != "ERROR" => observed = next,
            _ => bail!("after generation {observed}: {work}"),
        }
    }
    Ok(())
}

async fn any_hub_serves_an_agent_over_grpc(servers: Arc<Servers>) -> Result<()> {
    let (database, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("stores"))?,
    );
    let (pki, [one, two]) = (
        GrpcPki::new(&dir)?,
        on_free_ports(|ports| async move { Ok(ports) }).await?,
    );
    let start = async |name: &str, port: u16| {
        let store = shared(&dir.join("data"), &database, database.address());
        let grpc = format!("transport.driver = 'grpc'\n[grpc]\nlisten = '127.0.0.1:{port}'\n");
        Hub::start(dir.join(name), &(store + &grpc + &pki.server())).await
    };
    let first = start("first", one).await?;
    leads(&first, true).await?;
    let second = start("second", two).await?;
    let (client, api) = (second.client().await?, second.rest().await?);
    muster_hub::register_cluster(&client, "edge", &std::collections::BTreeMap::new()).await?;
    allow_works(&client, "edge").await?;
    let agent = format!(
        "transport.driver = 'grpc'\nclusters = [{{name = 'edge', simulated = true}}]\n{}",
        pki.agent(&format!("127.0.0.1:{two}"), "edge")?
    );
    let _agent = Muster::start(&dir.join("agent"), "agent", &agent).await?;
    roll_out(client, "one").await?;
    let subscriptions = "muster_grpc_subscriptions";
    first.process.metric_is(subscriptions, "", 1.0).await?;
    ensure!(
        second
            .process
            .metric("muster_grpc_relayed_connections_total", "")
            .await?
            >= 1.0
    );

    first.process.kill().await?;
    change(&api, "two").await?;
    second.process.metric_is(subscriptions, "", 1.0).await
}
