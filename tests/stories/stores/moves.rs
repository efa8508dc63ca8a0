//! `muster store export` and `import`, while an agent keeps running.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::fixture::{
    Edge, Hub, SETS, WORKS, change, embedded, muster, on_kubernetes, reports, roll_out, shared,
    until,
};
use crate::support::muster::with_hub_address;
use crate::support::works::values;
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_fleet_moves_through_every_store_and_its_cluster_notices_nothing,
        a_hub_that_is_put_back_to_a_backup_holds_its_agents_until_a_release,
    ]
}

/// Exports a hub's objects and stops it.
async fn export(edge: &Edge, hub: Hub) -> Result<()> {
    hub.muster(&[
        "store",
        "export",
        "--plain",
        &edge.dir.join("export").to_string_lossy(),
    ])
    .await?;
    hub.process.kill().await
}

async fn import(edge: &Edge, settings: &str) -> Result<String> {
    let file = edge.dir.join("target.toml");
    std::fs::write(&file, with_hub_address(settings, 0))?;
    muster(
        &file,
        &[
            "store",
            "import",
            &edge.dir.join("export").to_string_lossy(),
        ],
    )
    .await
}

async fn a_fleet_moves_through_every_store_and_its_cluster_notices_nothing(
    servers: Arc<Servers>,
) -> Result<()> {
    let edge = Edge::start(&servers, "mqtt.source = 'fleet'").await?;
    let (database, server) = (servers.postgres().await?, servers.own_api_server().await?);
    let (dir, kubernetes) = (|name: &str| edge.dir.join(name), server.cluster().rest());
    let start = async |name: &str, settings: &str| {
        Hub::start(dir(name), &format!("{settings}{}", edge.transport)).await
    };

    let hub = start("in-a-file", &embedded(&dir("data"))).await?;
    roll_out(hub.client().await?, "zero").await?;
    change(&hub.rest().await?, "one").await?;
    let uid = edge.has("one").await?;
    export(&edge, hub).await?;

    let settings = shared(&dir("data"), &database, database.address());
    ensure!(import(&edge, &settings).await?.contains("to the database"));
    let statuses = "SELECT count(*) FROM muster_log
        WHERE resource LIKE 'manifestworks.%' AND convert_from(object, 'UTF8') LIKE '%statusFeedback%one%'";
    database.returns(statuses, "1").await?;
    let again = import(&edge, &settings).await;
    ensure!(
        format!("{again:?}").contains("already has objects"),
        "{again:?}"
    );
    let hub = start("in-a-database", &settings).await?;
    change(&hub.rest().await?, "two").await?;
    export(&edge, hub).await?;

    // Here the objects get new UIDs and generations. The statuses are there before a hub runs.
    let settings = on_kubernetes(server.cluster());
    ensure!(import(&edge, &settings).await?.contains("; 0 existed"));
    ensure!(import(&edge, &settings).await?.contains("created 0 of"));
    reports(&kubernetes, "two").await?;
    until(&kubernetes, WORKS, |list| {
        values(&list["items"][0], 0).to_string().contains("two")
    })
    .await?;
    let hub = start("in-kubernetes", &settings).await?;
    change(&kubernetes, "three").await?;
    ensure!(
        hub.muster(&["rollout", "history", "web"])
            .await?
            .lines()
            .count()
            == 5
    );
    export(&edge, hub).await?;

    let settings = settings + &embedded(&dir("works")) + "works.store = 'embedded'\n";
    ensure!(
        import(&edge, &settings)
            .await?
            .contains("restored 1 objects")
    );
    let hub = start("apart", &settings).await?;
    change(&kubernetes, "four").await?;
    export(&edge, hub).await?;

    let settings = embedded(&dir("back"));
    import(&edge, &settings).await?;
    let hub = start("back-in-a-file", &settings).await?;
    change(&hub.rest().await?, "five").await?;
    ensure!(
        edge.has("five").await? == uid,
        "the ConfigMap was recreated"
    );
    server.stop().await
}

async fn a_hub_that_is_put_back_to_a_backup_holds_its_agents_until_a_release(
    servers: Arc<Servers>,
) -> Result<()> {
    for dialect in ["sdk-go", "enhancement"] {
        let edge = Edge::start(
            &servers,
            &format!("mqtt.source = 'fleet'\nmqtt.dialect = '{dialect}'"),
        )
        .await?;
        let settings = |data: &str| embedded(&edge.dir.join(data)) + &edge.transport;
        let hub = Hub::start(edge.dir.join("before"), &settings("lost")).await?;
        roll_out(hub.client().await?, "one").await?;
        hub.muster(&[
            "backup",
            "--plain",
            &edge.dir.join("export").to_string_lossy(),
        ])
        .await?;
        for text in ["two", "three", "four"] {
            change(&hub.rest().await?, text).await?;
        }
        let uid = edge.has("four").await?;
        hub.process.kill().await?;

        import(&edge, &settings("restored")).await?;
        let hub = Hub::start(edge.dir.join("after"), &settings("restored")).await?;
        let is_held = |set: &Value| set["status"].to_string().contains("held after a restore");
        until(&hub.rest().await?, &format!("{SETS}/web"), is_held).await?;
        ensure!(edge.has("four").await? == uid);
        // Its generation is still lower than the one that the agent had.
        change(&hub.rest().await?, "five").await?;
        ensure!(edge.has("five").await? == uid);
    }
    Ok(())
}
