//! Joining, heartbeats, denial and departure.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::fixture::{
    AVAILABLE, CLUSTERS, Hub, LIMIT, REQUESTS, answers, expect, lease, run, words, works,
};
use crate::stories::rollouts::rollout::{config_map, placement, set};
use crate::support::muster::Muster;
use crate::support::own_process::OwnProcess;
use crate::support::works::manifests;
use crate::support::{Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_cluster_joins_goes_silent_returns_and_is_detached,
        a_name_is_never_given_to_a_second_agent_by_accident,
        a_cluster_gets_a_second_name_only_on_request,
        a_wrong_or_expired_token_is_reported,
        a_denied_cluster_loses_its_rights_until_it_is_accepted_again,
        a_deleted_cluster_takes_its_works_along_in_order,
        a_protected_set_outlasts_its_work_its_namespace_and_its_cluster,
        the_certificate_is_the_login_at_the_broker_until_it_is_revoked,
        a_clock_that_is_an_hour_off_is_reported,
        an_agent_with_a_bootstrap_kubeconfig_joins_by_itself,
        a_deleted_request_is_repeated_and_a_denied_one_is_reported,
        an_agent_asks_for_a_lifetime_and_adds_no_eleventh_request,
        a_set_names_a_silent_cluster_and_keeps_its_work,
        a_cluster_that_is_removed_by_force_leaves_nothing,
        orphaned_objects_stay_when_works_go_over_mqtt,
        an_agent_in_the_hubs_process_has_a_heartbeat,
        a_cluster_is_not_accepted_while_its_namespace_terminates,
        add_ons_follow_their_cluster,
    ]
}

const WAITING: &str = "waiting for the hub to run: muster ";
const BROKER: &str =
    "transport.driver = \"mqtt\"\nbroker.listen = \"BROKER\"\nbroker.use_hub_ca = true";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const ROLE: &str = "open-cluster-management:managedcluster:edge-1";

async fn a_cluster_joins_goes_silent_returns_and_is_detached(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let token = hub.token("--ttl 1h").await?;
    let mut agent = hub.join(&format!("{token} --label tier=edge"), "edge-1", "edge-1")?;
    agent.says(WAITING).await?;
    hub.has_taints("edge-1", &["unreachable"]).await?;
    hub.run("clusters", 0, "pending: edge-1-").await?;
    hub.run("accept edge-1", 0, "approved request edge-1-")
        .await?;
    let cluster = hub.shows("edge-1", AVAILABLE, "True").await?;
    ensure!(
        cluster["metadata"]["labels"]["tier"] == "edge"
            && cluster["status"]["version"]["kubernetes"].is_string(),
        "{cluster}"
    );
    hub.shows("edge-1", "ManagedClusterJoined", "True").await?;
    hub.has_taints("edge-1", &[]).await?;
    hub.deliver("edge-1", "first").await?;
    hub.run("check hub", 0, "1 of 1 report that they are available")
        .await?;
    let check = format!("check agent {}", hub.agent_flags("edge-1"));
    expect(run(&check).await?, 0, "edge-1: hub rights: all are granted")?;
    let secret = token.rsplit(' ').next().context("no token")?;
    for file in ["agent.toml", "edge-1/kubeconfig"] {
        ensure!(!std::fs::read_to_string(hub.dir.join("edge-1").join(file))?.contains(secret));
    }

    agent.kill().await?;
    hub.shows("edge-1", AVAILABLE, "Unknown").await?;
    hub.has_taints("edge-1", &["unreachable"]).await?;
    hub.run("check hub", 3, "not available: edge-1").await?;
    hub.run(&format!("token delete {secret}"), 0, "deleted")
        .await?;
    let _agent = hub.agent("edge-1")?;
    hub.shows("edge-1", AVAILABLE, "True").await?;

    let own = hub.as_agent("edge-1").await?;
    hub.run("detach edge-1 --yes", 0, "cluster edge-1 detached")
        .await?;
    ensure!(hub.rest.get(&works("edge-1")).await?.ok()?["items"] == json!([]));
    ensure!(
        hub.rest
            .get(&format!("{RBAC}/clusterroles/{ROLE}"))
            .await?
            .code
            == 404
    );
    ensure!(
        own.get("/api").await?.code == 401,
        "the certificate still works"
    );
    let report: Value = serde_json::from_str(&expect(
        run(&format!("{check} -o json")).await?,
        3,
        "muster join",
    )?)?;
    ensure!(report["checks"][0]["status"] == "ok", "{report}");
    hub.run("detach edge-1", 1, "cluster edge-1 not found")
        .await
        .map(drop)
}

async fn a_name_is_never_given_to_a_second_agent_by_accident(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let token = hub.token("").await?;
    let (first, second) = (
        hub.join(&token, "edge-1", "a")?,
        hub.join(&token, "edge-1", "b")?,
    );
    let (accept_first, _) = (first.says(WAITING).await?, second.says(WAITING).await?);
    hub.run("accept edge-1", 1, "has requests from several agents")
        .await?;
    hub.run(&accept_first, 0, "approved").await?;
    hub.shows("edge-1", AVAILABLE, "True").await?;
    hub.run("accept edge-1", 1, "is already accepted").await?;

    // Not even with a token that accepts by itself, which also opens no foreign namespace.
    let trusted = hub.token("--auto-accept").await?;
    let (_third, _system) = (
        hub.join(&trusted, "edge-1", "c")?,
        hub.join(&trusted, "kube-system", "d")?,
    );
    hub.process
        .says("not accepting a cluster automatically")
        .await?;
    let _other = hub.member("edge-2").await?;
    ensure!(
        !hub.dir.join("c/edge-1/tls.crt").exists() && !hub.dir.join("b/edge-1/tls.crt").exists()
    );

    // Removing the pending cluster must not touch the works in the namespace of its name.
    let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork", "metadata": {"name": "kept"},
        "spec": manifests([config_map("kept")])});
    hub.rest
        .post(&works("kube-system"), &work)
        .await?
        .created()?;
    hub.run("detach kube-system", 0, "detached").await?;
    hub.rest
        .get(&format!("{}/kept", works("kube-system")))
        .await?
        .ok()
        .map(drop)
}

async fn a_cluster_gets_a_second_name_only_on_request(servers: Arc<Servers>) -> Result<()> {
    let spoke = servers.own_embedded().await?;
    let join = async |hub: &Hub, name, machine, more: &str, code, text| {
        let flags = hub.join_flags(&hub.token("--auto-accept").await?, name, machine);
        let kubeconfig = spoke.cluster().kubeconfig().display();
        let line = format!("join {flags} --kubeconfig {kubeconfig} --no-run {more}");
        expect(run(&line).await?, code, text)
    };
    let hub = Hub::start(&servers, "").await?;
    join(&hub, "prod", "a", "", 0, "has joined").await?;
    join(&hub, "test", "b", "", 1, "has joined the hub as prod").await?;
    ensure!(!hub.dir.join("b/agent.toml").exists());
    let other = Hub::start(&servers, "").await?;
    join(&other, "test", "b", "", 0, "has joined").await?;
    join(&hub, "test", "b", "--rename", 0, "has joined").await?;
    join(&hub, "third", "c", "", 1, "has joined the hub as test").await?;
    spoke.stop().await;
    Ok(())
}

async fn a_wrong_or_expired_token_is_reported(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let join = |token: &str, name: &str| {
        format!(
            "join {} --simulated --no-run",
            hub.join_flags(token, name, "a")
        )
    };
    let (valid, expired) = (
        hub.token("--auto-accept").await?,
        hub.token("--ttl 0s").await?,
    );
    for token in [&expired, &format!("{valid}x")] {
        expect(
            run(&join(token, "edge-1")).await?,
            1,
            "the hub rejected the token",
        )?;
    }
    expect(run(&join(&valid, "work")).await?, 1, "is reserved")?;
    expect(
        run(&join(&valid, "edge-2")).await?,
        1,
        "is not for cluster edge-2",
    )?;
    expect(
        run(&join(&valid.replace("https:", "http:"), "edge-1")).await?,
        2,
        "not an HTTPS URL",
    )?;
    expect(
        run(&format!("agent {}", hub.agent_flags("a"))).await?,
        2,
        "run muster join again",
    )?;
    expect(
        run(&join(&valid, "edge-1")).await?,
        0,
        "cluster edge-1 has joined",
    )?;
    let secret = valid.rsplit('.').next().context("no secret")?;
    ensure!(!hub.run("token list", 0, "true").await?.contains(secret));
    hub.run("token delete abcdef", 1, "token abcdef not found")
        .await
        .map(drop)
}

async fn a_denied_cluster_loses_its_rights_until_it_is_accepted_again(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let agent = hub.member("edge-1").await?;
    let own = hub.as_agent("edge-1").await?;
    for binding in ["registration", "work"] {
        let path = format!("{RBAC}/namespaces/edge-1/rolebindings/{ROLE}:{binding}");
        let uid = hub.rest.get(&path).await?.ok()?["metadata"]["uid"].clone();
        hub.rest.delete(&path).await?.ok()?;
        eventually(LIMIT, "the binding to return", || async {
            ensure!(hub.rest.get(&path).await?.ok()?["metadata"]["uid"] != uid);
            Ok(())
        })
        .await?;
    }
    // An agent may edit its ManagedCluster. With its old requests gone, that must not hide it.
    hub.rest.delete(REQUESTS).await?.ok()?;
    let path = format!("{CLUSTERS}/edge-1");
    hub.rest
        .merge_patch(&path, &json!({"metadata": {"finalizers": null}}))
        .await?
        .ok()?;
    hub.set_accepted("edge-1", false).await?;
    hub.shows("edge-1", "HubAcceptedManagedCluster", "False")
        .await?;
    for (path, code) in [
        (works("edge-1"), 403),
        (lease("edge-1"), 403),
        (format!("{CLUSTERS}/edge-1"), 200),
    ] {
        answers(&own, &path, code).await?;
    }
    agent.says("the hub does not accept the cluster").await?;
    hub.run("accept edge-1", 0, "accepted").await?;
    hub.deliver("edge-1", "again").await?;

    // With a work left, the agent keeps the right to clean it up.
    hub.set_accepted("edge-1", false).await?;
    answers(&own, &lease("edge-1"), 403).await?;
    answers(&own, &works("edge-1"), 200).await?;
    hub.rest.delete(&works("edge-1")).await?.ok()?;
    answers(&own, &works("edge-1"), 403).await.map(drop)
}

async fn a_deleted_cluster_takes_its_works_along_in_order(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let _agent = hub.member("edge-1").await?;
    let path = |name: &str| format!("{}/{name}", works("edge-1"));
    hub.deliver("edge-1", "app").await?;
    hub.deliver("edge-1", "operator").await?;
    let late =
        json!({"metadata": {"annotations": {"open-cluster-management.io/cleanup-priority": "10"}}});
    hub.rest.merge_patch(&path("operator"), &late).await?.ok()?;
    let hold =
        json!([{"op": "add", "path": "/metadata/finalizers/-", "value": "example.org/hold"}]);
    hub.rest.json_patch(&path("app"), &hold).await?.ok()?;
    let cluster = format!("{CLUSTERS}/edge-1");
    hub.rest.delete(&cluster).await?.ok()?;
    let release = json!([{"op": "test", "path": "/metadata/finalizers", "value": ["example.org/hold"]},
        {"op": "remove", "path": "/metadata/finalizers"}]);
    eventually(LIMIT, "the agent to clean up the first work", || async {
        let operator = hub.rest.get(&path("operator")).await?.ok()?;
        ensure!(
            operator["metadata"]["deletionTimestamp"].is_null(),
            "deleted too early"
        );
        hub.rest.json_patch(&path("app"), &release).await?.ok()
    })
    .await?;
    answers(&hub.rest, &cluster, 404).await?;
    ensure!(hub.rest.get(&path("operator")).await?.code == 404);
    Ok(())
}

async fn the_certificate_is_the_login_at_the_broker_until_it_is_revoked(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers, &format!("hub.abandon_after = '1h'\n{BROKER}")).await?;
    let (mut stolen, _other) = (hub.member("edge-1").await?, hub.member("edge-2").await?);
    hub.deliver("edge-1", "first").await?;
    hub.process
        .says("system:open-cluster-management:edge-1:")
        .await?;
    eventually(LIMIT, "the expiry of the first certificate", || async {
        let (_, metrics) = hub.process.get("/metrics").await?;
        let name = "muster_cluster_certificate_expiry_timestamp_seconds ";
        let value = metrics.lines().find_map(|it| it.strip_prefix(name));
        let expiry = value.and_then(|it| it.parse::<i64>().ok());
        ensure!(expiry > Some(Timestamp::now().as_second()), "{value:?}");
        Ok(())
    })
    .await?;
    let old = hub.as_agent("edge-1").await?;
    hub.run("detach edge-1 --revoke --yes --timeout 2m", 0, "detached")
        .await?;
    // The agent can only have come back because the broker closed its connection.
    hub.process.says("revoked certificate").await?;
    stolen.kill().await?;
    hub.deliver("edge-2", "unaffected").await?;

    // The name can be used again, but not with the old certificate.
    let _agent = hub.member("edge-1").await?;
    hub.deliver("edge-1", "second").await?;
    ensure!(old.get("/api").await?.code == 401);
    Ok(())
}

async fn a_clock_that_is_an_hour_off_is_reported(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    hub.member("edge-1").await?.kill().await?;
    for (hours, synced) in [(1, "False"), (0, "True"), (-1, "False")] {
        let time = Timestamp::now() + SignedDuration::from_hours(hours);
        hub.rest
            .merge_patch(
                &lease("edge-1"),
                &json!({"spec": {"renewTime": format!("{time:.6}")}}),
            )
            .await?
            .ok()?;
        hub.shows("edge-1", "ManagedClusterConditionClockSynced", synced)
            .await?;
    }
    let listed = hub.run("clusters", 0, "clock out of sync: 1h").await?;
    ensure!(listed.contains(" behind"), "{listed}");
    Ok(())
}

async fn an_agent_with_a_bootstrap_kubeconfig_joins_by_itself(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let line = hub.token("--auto-accept").await?;
    let admin = std::fs::read_to_string(hub.dir.join("data/kubeconfig"))?;
    let mut kubeconfig = json!(kube::config::Kubeconfig::from_yaml(&admin)?);
    kubeconfig["users"][0]["user"] = json!({"token": line.rsplit(' ').next()});
    std::fs::write(hub.dir.join("bootstrap"), kubeconfig.to_string())?;
    let dir = hub.dir.display();
    let settings = format!(
        "transport.driver = \"kube\"\nregistration.dir = \"{dir}/agent\"\nregistration.bootstrap_kubeconfig = \"{dir}/bootstrap\"\n\
         clusters = [{{ name = \"a\", simulated = true }}, {{ name = \"b\", simulated = true }}]"
    );
    std::fs::write(hub.dir.join("agent.toml"), settings)?;
    let _agent = OwnProcess::of_role("agent", &words(&format!("--config {dir}/agent.toml")))?;
    for cluster in ["a", "b"] {
        hub.shows(cluster, AVAILABLE, "True").await?;
        hub.deliver(cluster, "first").await?;
    }
    Ok(())
}

async fn a_deleted_request_is_repeated_and_a_denied_one_is_reported(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let mut agent = hub.join(&hub.token("").await?, "edge-1", "edge-1")?;
    let command = agent.says(WAITING).await?;
    let path = format!(
        "{REQUESTS}/{}",
        command.rsplit(' ').next().context("no request")?
    );
    hub.rest.delete(&path).await?.ok()?;
    answers(&hub.rest, &path, 200).await?;
    let denied = json!({"status": {"conditions": [{"type": "Denied", "status": "True"}]}});
    hub.rest
        .merge_patch(&format!("{path}/approval"), &denied)
        .await?
        .ok()?;
    agent
        .says("the hub refused CertificateSigningRequest")
        .await?;
    ensure!(agent.ended().await?.code() == Some(1));
    hub.run(&command, 1, "not found").await.map(drop)
}

async fn an_agent_asks_for_a_lifetime_and_adds_no_eleventh_request(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    for index in 0..10 {
        let key = muster_pki::Key::generate()?;
        let request = muster_registration::request::new(&format!("r{index}"), "edge-1", "a", &key)?;
        let created = hub.rest.post(REQUESTS, &json!(request)).await?.created()?;
        ensure!(created["spec"]["expirationSeconds"].is_null());
    }
    let flags = hub.join_flags(&hub.token("--auto-accept").await?, "edge-1", "edge-1");
    let join =
        format!("join {flags} --simulated --no-run --set registration.certificate_lifetime=2h");
    expect(
        run(&join).await?,
        1,
        "10 CertificateSigningRequests of this cluster are pending",
    )?;
    hub.rest.delete(REQUESTS).await?.ok()?;
    expect(run(&join).await?, 0, "has joined")?;
    let certificate =
        muster_pki::Certificate::parse(&std::fs::read(hub.dir.join("edge-1/edge-1/tls.crt"))?)?;
    ensure!(
        certificate.not_after.duration_since(certificate.not_before)
            == SignedDuration::from_hours(2)
    );
    Ok(())
}

async fn a_set_names_a_silent_cluster_and_keeps_its_work(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let (mut silent, _other) = (hub.member("edge-1").await?, hub.member("edge-2").await?);
    let sets =
        "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";
    let placements =
        "/apis/cluster.open-cluster-management.io/v1beta1/namespaces/default/placements";
    hub.rest.post(placements, &placement()).await?.created()?;
    hub.rest
        .post(sets, &set(&json!([config_map("web")])))
        .await?
        .created()?;
    let shows = async |available: u64, text: &str| {
        eventually(LIMIT, "the set to count its clusters", || async {
            let status = hub.rest.get(sets).await?.ok()?["items"][0]["status"].clone();
            let summary = &status["summary"];
            ensure!(
                summary["total"] == 2
                    && summary["available"] == available
                    && status["message"].to_string().contains(text),
                "{status}"
            );
            Ok(())
        })
        .await
    };
    shows(2, "2/2").await?;
    silent.kill().await?;
    hub.has_taints("edge-1", &["unreachable"]).await?;
    shows(1, "edge-1").await?;
    hub.run("status", 0, "offline").await?;
    hub.run("detach edge-1 --yes", 0, "detached")
        .await
        .map(drop)
}

async fn a_protected_set_outlasts_its_work_its_namespace_and_its_cluster(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers, "hub.deselect_after = '1s'").await?;
    let _agent = hub.member("edge-1").await?;
    let file = hub.dir.join("app.yaml");
    std::fs::write(
        &file,
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: app}}",
    )?;
    let apply = format!("apply web -f {} --all-clusters --wait", file.display());
    hub.run(&apply, 0, "created").await?;
    let work = async || {
        let all = hub.rest.get(&works("edge-1")).await?.ok()?;
        anyhow::Ok(all["items"][0]["metadata"].clone())
    };
    let name = muster_fleet::replicaset::work_name("default", "web", "web");
    for path in [
        &*format!("{}/{name}", works("edge-1")),
        "/api/v1/namespaces/edge-1",
    ] {
        let before = work().await?;
        hub.rest.delete(path).await?.ok()?;
        eventually(LIMIT, "the work to be written again", || async {
            let now = work().await?;
            ensure!(
                now["uid"] != before["uid"] && now["finalizers"].is_array(),
                "{path}: {now}"
            );
            Ok(())
        })
        .await?;
    }

    hub.rest.delete(&format!("{CLUSTERS}/edge-1")).await?.ok()?;
    eventually(LIMIT, "the removal to wait", || {
        hub.run("status", 3, "once it is approved")
    })
    .await?;
    let held = work().await?;
    ensure!(
        held["name"] == name && held["deletionTimestamp"].is_null(),
        "{held}"
    );
    hub.run("detach edge-1 --yes --timeout 2m", 0, "detached")
        .await?;
    ensure!(work().await?.is_null());
    Ok(())
}

async fn orphaned_objects_stay_when_works_go_over_mqtt(servers: Arc<Servers>) -> Result<()> {
    let (hub, spoke) = (
        Hub::start(&servers, BROKER).await?,
        servers.own_embedded().await?,
    );
    let flags = hub.join_flags(&hub.token("--auto-accept").await?, "edge-1", "edge-1");
    let _agent = OwnProcess::of_role(
        "join",
        &words(&format!(
            "{flags} --kubeconfig {}",
            spoke.cluster().kubeconfig().display()
        )),
    )?;
    hub.shows("edge-1", AVAILABLE, "True").await?;
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        hub.deliver("edge-1", name).await?;
    }
    hub.run("detach edge-1 --orphan", 0, "detached").await?;
    for name in names {
        spoke
            .cluster()
            .rest()
            .get(&format!("/api/v1/namespaces/default/configmaps/{name}"))
            .await?
            .ok()?;
    }
    spoke.stop().await;
    Ok(())
}

async fn an_agent_in_the_hubs_process_has_a_heartbeat(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("joining"))?;
    let settings = format!(
        "clusters = [{{ name = \"a\", simulated = true }}]\n\
         [hub]\nlisten = \"HUB\"\ndata_dir = \"{}/data\"",
        dir.display()
    );
    let _muster = Muster::start(&dir, "run", &settings).await?;
    eventually(LIMIT, "the cluster to be available", || async {
        let listed = run(&format!(
            "clusters -o json --config {}/muster.toml",
            dir.display()
        ))
        .await?;
        let listed: Value = serde_json::from_str(&listed.stdout)?;
        ensure!(
            listed[0]["available"]["status"] == "True" && listed[0]["lastSeen"].is_string(),
            "{listed}"
        );
        Ok(())
    })
    .await
}

async fn a_cluster_that_is_removed_by_force_leaves_nothing(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let mut agent = hub.member("edge-1").await?;
    hub.deliver("edge-1", "left").await?;
    agent.kill().await?;
    let cluster = format!("{CLUSTERS}/edge-1");
    hub.rest.delete(&cluster).await?.ok()?;
    // The hub may have finished first.
    hub.rest
        .merge_patch(&cluster, &json!({"metadata": {"finalizers": null}}))
        .await?;
    for path in [
        format!("{}/left", works("edge-1")),
        format!("{RBAC}/namespaces/edge-1/rolebindings/{ROLE}:work"),
        format!("{RBAC}/clusterrolebindings/{ROLE}"),
        lease("edge-1"),
    ] {
        answers(&hub.rest, &path, 404).await?;
    }
    Ok(())
}

async fn a_cluster_is_not_accepted_while_its_namespace_terminates(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let namespace = json!({"metadata": {"name": "edge-1", "finalizers": ["example.org/hold"]}});
    hub.rest
        .post("/api/v1/namespaces", &namespace)
        .await?
        .created()?;
    hub.rest.delete("/api/v1/namespaces/edge-1").await?.ok()?;
    let agent = hub.join(&hub.token("").await?, "edge-1", "edge-1")?;
    let accept = agent.says(WAITING).await?;
    hub.run(&accept, 1, "cluster namespace \"edge-1\" is terminating")
        .await
        .map(drop)
}

async fn add_ons_follow_their_cluster(servers: Arc<Servers>) -> Result<()> {
    const GROUP: &str = "addon.open-cluster-management.io";
    let hub = Hub::start(&servers, "").await?;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({"metadata": {"name": format!("managedclusteraddons.{GROUP}")}, "spec": {
        "group": GROUP, "scope": "Namespaced",
        "names": {"plural": "managedclusteraddons", "kind": "ManagedClusterAddOn"},
        "versions": [{"name": "v1beta1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}}]}});
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    hub.rest.post(definitions, &definition).await?.created()?;
    let mut agent = hub.member("edge-1").await?;
    hub.deliver("edge-1", "web").await?;
    let add_ons = format!("/apis/{GROUP}/v1beta1/namespaces/edge-1/managedclusteraddons");
    let add_on = json!({"apiVersion": format!("{GROUP}/v1beta1"), "kind": "ManagedClusterAddOn",
        "metadata": {"name": "a", "finalizers": ["example.org/hold"]}});
    hub.rest.post(&add_ons, &add_on).await?.created()?;
    let (add_on, work) = (format!("{add_ons}/a"), format!("{}/web", works("edge-1")));
    let has = async |pointer: &str| {
        eventually(LIMIT, pointer, || async {
            let found = hub.rest.get(&add_on).await?.ok()?;
            found
                .pointer(pointer)
                .cloned()
                .with_context(|| found.to_string())
        })
        .await
    };

    agent.kill().await?;
    let condition = has("/status/conditions/0").await?;
    ensure!(
        condition["type"] == "Available" && condition["status"] == "Unknown",
        "{condition}"
    );
    hub.rest.delete(&format!("{CLUSTERS}/edge-1")).await?.ok()?;
    has("/metadata/deletionTimestamp").await?;
    ensure!(hub.rest.get(&work).await?.ok()?["metadata"]["deletionTimestamp"].is_null());
    hub.rest
        .merge_patch(&add_on, &json!({"metadata": {"finalizers": null}}))
        .await?
        .ok()?;
    answers(&hub.rest, &work, 404).await.map(drop)
}
