//! Works in a store of their own: that of a hub on Kubernetes, and that of any other source.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use muster_workclient::{SourceSettings, WorkClient};
use serde_json::json;

use super::fixture::{
    Edge, Hub, MAPS, SETS, WORKS, change, embedded, in_database, on_kubernetes, revision, roll_out,
    template, until, work,
};
use crate::support::muster::run_to_end;
use crate::support::works::values;
use crate::support::{MosquittoConf, Rest, Servers, Story, install_definitions, kubectl_at};

pub(super) fn stories() -> Vec<Story> {
    once![
        kubernetes_sees_no_work_of_an_embedded_store,
        kubernetes_sees_no_work_of_a_database,
        every_driver_looks_the_same_to_a_controller,
        a_source_without_kubernetes_keeps_its_works_over_a_restart,
    ]
}

async fn kubernetes_sees_no_work_of_an_embedded_store(servers: Arc<Servers>) -> Result<()> {
    Box::pin(keeps_works_apart(&servers, "works.store = 'embedded'\n")).await
}

async fn kubernetes_sees_no_work_of_a_database(servers: Arc<Servers>) -> Result<()> {
    let database = servers.postgres().await?;
    let store = in_database("works.store", &database, database.address());
    Box::pin(keeps_works_apart(&servers, &store)).await
}

async fn keeps_works_apart(servers: &Servers, store: &str) -> Result<()> {
    let (server, edge) = (
        servers.audited_api_server().await?,
        Edge::start(servers, "").await?,
    );
    let (cluster, rest) = (server.cluster(), server.cluster().rest());
    let settings =
        embedded(&edge.dir.join("data")) + &on_kubernetes(cluster) + &edge.transport + store;
    let hub = Hub::start(edge.dir.join("hub"), &settings).await?;
    roll_out(cluster.client(), "one").await?;
    let (uid, works) = (
        edge.has("one").await?,
        hub.rest().await?.get(WORKS).await?.ok()?,
    );
    hub.process.kill().await?;
    let hub = Hub::start(edge.dir.join("again"), &settings).await?;
    change(&rest, "two").await?;
    ensure!(edge.has("two").await? == uid);
    let again = hub.rest().await?.get(WORKS).await?.ok()?;
    ensure!(
        again["items"][0]["metadata"]["uid"] == works["items"][0]["metadata"]["uid"],
        "{again}"
    );

    for command in [&["get", "works"][..], &["status", "-o", "wide"]] {
        let output = hub.muster(command).await?;
        ensure!(
            output.contains("edge") && output.contains("web"),
            "{output}"
        );
    }
    hub.muster(&["explain", "mwrs", "web"]).await?;
    hub.muster(&["check", "hub"]).await?;
    let reader = edge.dir.join("reader.kubeconfig");
    std::fs::write(&reader, hub.muster(&["kubeconfig", "--works"]).await?)?;
    let [hub_file, works_file] = [cluster.kubeconfig(), &reader].map(|file| file.to_string_lossy());
    let listed = run_to_end(&[
        "get",
        "works",
        "--kubeconfig",
        &hub_file,
        "--works-kubeconfig",
        &works_file,
    ])
    .await?;
    ensure!(listed.stdout.contains("default.web"), "{listed:?}");
    let program = servers.kubectl()?;
    let kubectl = async |line: &str| {
        kubectl_at(&program, &reader, &line.split(' ').collect::<Vec<_>>(), "")
            .await?
            .ok()
    };
    ensure!(kubectl("get manifestworks -A").await?.contains("edge"));
    for forbidden in ["delete manifestworks --all -n edge", "get secrets -A"] {
        let answer = kubectl(forbidden).await;
        ensure!(format!("{answer:?}").contains("Forbidden"), "{answer:?}");
    }
    rest.delete(&format!("{SETS}/web")).await?.ok()?;
    until(&edge.rest(), &format!("{MAPS}/web"), |status| {
        status["code"] == 404
    })
    .await?;
    until(&hub.rest().await?, WORKS, |list| list["items"] == json!([])).await?;

    let requests = server.asked()?;
    let count = |resource: &str| {
        requests
            .iter()
            .filter(|it| it["objectRef"]["resource"] == resource)
            .count()
    };
    ensure!(count("manifestworkreplicasets") > 0 && count("manifestworks") == 0);
    ensure!(
        rest.get(WORKS).await?.code == 404,
        "Kubernetes can hold works"
    );
    server.stop().await
}

async fn a_source_without_kubernetes_keeps_its_works_over_a_restart(
    servers: Arc<Servers>,
) -> Result<()> {
    let edge = Edge::start(&servers, "").await?;
    let settings = json!({"driver": "mqtt", "source": "billing", "broker": edge.broker.address(),
        "store": {"file": edge.dir.join("works.redb")}});
    let start = async || {
        let driver = serde_json::from_value::<SourceSettings>(settings.clone())?.driver()?;
        anyhow::Ok(Box::pin(WorkClient::builder(driver).build()).await?)
    };
    let (source, path) = (start().await?, format!("{WORKS}/web"));
    Rest::new(source.client())
        .post(WORKS, &work(&template("one")))
        .await?
        .created()?;
    let uid = edge.has("one").await?;
    source.close().await;
    drop(source);

    let rest = Rest::new(start().await?.client());
    rest.merge_patch(&path, &json!({"spec": template("two")}))
        .await?
        .ok()?;
    until(&rest, &path, |work| {
        values(work, 0).to_string().contains("two")
    })
    .await?;
    ensure!(edge.has("two").await? == uid);
    rest.delete(&path).await?.ok()?;
    until(&rest, &path, |status| status["code"] == 404).await?;
    ensure!(edge.rest().get(&format!("{MAPS}/web")).await?.code == 404);
    Ok(())
}

async fn every_driver_looks_the_same_to_a_controller(servers: Arc<Servers>) -> Result<()> {
    let (server, database) = (servers.own_api_server().await?, servers.postgres().await?);
    let broker = servers.mosquitto(MosquittoConf::default()).await?;
    install_definitions(server.cluster()).await?;
    server
        .cluster()
        .kubectl(&["create", "namespace", "edge"])
        .await?
        .ok()?;
    let url = format!("postgres://muster@{}/muster", database.address());
    let postgres = json!({"postgres": {"url": url, "password_file": database.password_file()}});
    for settings in [
        json!({"driver": "kube", "kubeconfig": server.cluster().kubeconfig()}),
        json!({"driver": "local", "store": "memory"}),
        json!({"driver": "mqtt", "source": "a", "broker": broker.address(), "store": postgres}),
    ] {
        let driver = serde_json::from_value::<SourceSettings>(settings.clone())?.driver()?;
        let rest = Rest::new(
            Box::pin(WorkClient::builder(driver).build())
                .await?
                .client(),
        );
        let used = Box::pin(use_every_verb(&rest)).await;
        used.context(settings)?;
    }
    server.stop().await
}

async fn use_every_verb(rest: &Rest) -> Result<()> {
    let (path, mut web) = (format!("{WORKS}/web"), work(&template("one")));
    web["metadata"]["labels"] = json!({"app": "web"});
    let empty = until(rest, WORKS, |list| list["items"] == json!([])).await?;
    let mut watch = rest
        .watch(&format!(
            "{WORKS}?watch=true&resourceVersion={}",
            revision(&empty)?
        ))
        .await?;
    let first = rest.post(WORKS, &web).await?.created()?;
    ensure!(watch.next_is("ADDED").await? == first);
    ensure!(rest.post(WORKS, &web).await?.body["reason"] == "AlreadyExists");
    let second = rest
        .merge_patch(&path, &json!({"spec": template("two")}))
        .await?
        .ok()?;
    ensure!(second["metadata"]["generation"] == 2);
    ensure!(rest.put(&path, &first).await?.body["reason"] == "Conflict");
    let invalid = json!({"spec": {"deleteOption": {"propagationPolicy": "Never"}}});
    ensure!(rest.merge_patch(&path, &invalid).await?.body["reason"] == "Invalid");
    let status =
        json!({"spec": template("ignored"), "status": {"resourceStatus": {"manifests": []}}});
    rest.merge_patch(&format!("{path}/status"), &status)
        .await?
        .ok()?;
    let third = rest.get(&path).await?.ok()?;
    ensure!(
        third["spec"] == second["spec"] && third["status"] == status["status"],
        "{third}"
    );
    for (selector, count) in [("web", 1), ("db", 0)] {
        let list = rest
            .get(&format!("{WORKS}?labelSelector=app%3D{selector}"))
            .await?
            .ok()?;
        ensure!(
            list["items"].as_array().map(Vec::len) == Some(count),
            "{list}"
        );
    }
    rest.delete(&path).await?.ok()?;
    while watch.next().await?.0 != "DELETED" {}
    ensure!(rest.get(&path).await?.body["reason"] == "NotFound");
    Ok(())
}
