//! Certificates and the CA are replaced while works keep flowing.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::select_all;
use jiff::Timestamp;
use kube::config::Kubeconfig;
use muster_membership::{Bootstrap, CredentialStore, Enrollment, Member};
use muster_pki::{Authority, Key, SigningRequest};
use muster_registration::names::agent_subject;
use serde_json::json;
use tokio::sync::watch;

use super::fixture::{Hub, LIMIT, REQUESTS, expect, run, works};
use crate::support::{Answer, Rest, Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        an_agent_outlives_its_first_certificate,
        no_request_is_lost_in_ten_rotations,
        an_agent_works_from_an_old_disk,
        the_hubs_ca_is_replaced,
        a_certificate_is_only_used_for_its_hub_and_its_key,
    ]
}

async fn an_agent_outlives_its_first_certificate(servers: Arc<Servers>) -> Result<()> {
    // The last fifth must be enough for a renewal on a busy machine.
    let hub = Hub::start(&servers, "auth.certificate_lifetime = \"40s\"").await?;
    let agent = hub.member("edge-1").await?;
    let first = hub.as_agent("edge-1").await?;
    let mut watch = first
        .watch(&format!("{}?watch=true", works("edge-1")))
        .await?;
    eventually(LIMIT, "the first certificate to expire", || async {
        ensure!(
            !first
                .get("/api")
                .await
                .is_ok_and(|answer| answer.code == 200)
        );
        Ok(())
    })
    .await?;
    hub.deliver("edge-1", "after")
        .await
        .with_context(|| agent.log())?;
    watch.has_ended().await
}

async fn no_request_is_lost_in_ten_rotations(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    hub.member("edge-1").await?.kill().await?;
    let enrollment = enrollment(&hub);
    let (sender, connections) = watch::channel(enrollment.connect()?);
    let rest = Rest::new(Member::client(connections));
    let load = (0..4).map(|_| async {
        loop {
            if let Err(error) = rest.get(&works("edge-1")).await.and_then(Answer::ok) {
                return error;
            }
        }
    });
    let rotations = async {
        for _ in 0..10 {
            enrollment.renew().await?;
            let old = sender
                .send_replace(enrollment.connect()?)
                .context("no certificate")?;
            ensure!(Some(old.certificate) != enrollment.store.certificate()?);
            rest.get(&works("edge-1")).await?.ok()?;
        }
        Ok(())
    };
    tokio::select! {
        (error, ..) = select_all(load.map(Box::pin)) => Err(error),
        rotated = Box::pin(rotations) => rotated,
    }
}

async fn the_hubs_ca_is_replaced(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    hub.member("edge-1").await?.kill().await?;
    hub.member("left-behind").await?.kill().await?;
    hub.run("ca finish", 1, "no rotation has begun").await?;
    hub.run("ca rotate", 0, "created the next CA").await?;
    let hub = hub.restart().await?;
    hub.run("ca finish", 1, "new CA: edge-1, left-behind;")
        .await?;
    let agent = hub.agent("edge-1")?;
    agent.says("updated the hub's CAs").await?;
    eventually(LIMIT, "the agent to switch", || {
        hub.run("ca finish", 1, "new CA: left-behind;")
    })
    .await?;
    hub.run("ca finish --force", 0, "dropped the old CA")
        .await?;
    let hub = hub.restart().await?;
    hub.deliver("edge-1", "after")
        .await
        .with_context(|| agent.log())?;

    ensure!(
        hub.as_agent("left-behind")
            .await?
            .get("/api")
            .await
            .is_err()
    );
    expect(
        run(&format!("check agent {}", hub.agent_flags("left-behind"))).await?,
        3,
        "FAILED",
    )?;
    let late = hub.join(&hub.token("").await?, "left-behind", "left-behind")?;
    hub.run(
        &late.says("waiting for the hub to run: muster ").await?,
        0,
        "approved",
    )
    .await?;
    hub.deliver("left-behind", "after").await
}

fn enrollment(hub: &Hub) -> Enrollment {
    Enrollment {
        store: CredentialStore::new(&hub.dir.join("edge-1"), "edge-1"),
        bootstrap: None,
        labels: [].into(),
        heartbeat_interval: LIMIT,
        certificate_lifetime: None,
    }
}

async fn an_agent_works_from_an_old_disk(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    hub.member("edge-1").await?.kill().await?;
    let enrollment = enrollment(&hub);
    let files = enrollment.store.tls_files();
    let old: Result<Vec<_>, _> = files.iter().map(std::fs::read).collect();
    enrollment.renew().await?;
    for (file, contents) in files.iter().zip(old?) {
        std::fs::write(file, contents)?;
    }
    let _agent = hub.agent("edge-1")?;
    hub.deliver("edge-1", "after").await?;
    Ok(enrollment.renew().await?)
}

async fn a_certificate_is_only_used_for_its_hub_and_its_key(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    hub.member("edge-1").await?.kill().await?;
    let bootstrap = hub.run("token create --print-kubeconfig", 0, "").await?;
    for (name, is_same) in [("hub", true), ("rebuilt", false)] {
        let renamed = Kubeconfig::from_yaml(&bootstrap.replace(": hub\n", &format!(": {name}\n")))?;
        let mut enrollment = enrollment(&hub);
        enrollment.bootstrap = Some(Bootstrap::Inline(Box::new(renamed)));
        ensure!(enrollment.connect()?.is_some() == is_same, "{name}");
    }

    let agent = hub.join(&hub.token("").await?, "edge-2", "edge-2")?;
    let request = agent.says("--request ").await?;
    let other = SigningRequest::create(&agent_subject("edge-2", "a"), &Key::generate()?)?;
    let valid = Timestamp::UNIX_EPOCH..Timestamp::now();
    let other = Authority::generate()?.issue(&SigningRequest::parse(other.as_bytes())?, valid)?;
    let status = json!({"status": {"certificate": STANDARD.encode(other)}});
    hub.rest
        .merge_patch(&format!("{REQUESTS}/{request}/status"), &status)
        .await?
        .ok()?;
    agent.says("is for another key or agent").await?;
    ensure!(!hub.dir.join("edge-2/edge-2/pending.key").exists());
    Ok(())
}
