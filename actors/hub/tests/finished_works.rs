//! Tests the TTL of finished works against an API server. There are no agents; the tests write
//! their status. The first two tests mirror upstream's.

#![allow(
    clippy::unwrap_used,
    clippy::needless_pass_by_value,
    reason = "test helpers fail by panicking and take JSON literals by value"
)]

use std::time::Duration;

use actix::Addr;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use muster_api::work::ManifestWork;
use muster_hub::{FinishedWorks, HubDeps, HubSettings, ListPendingDeletions, register_cluster};
use muster_runtime::supervision::stop;
use muster_testing::{Fault, LoggedRequest, World, eventually};
use serde_json::{Value, json};
use tokio::time::Instant;

/// A hub with its API server; the actor runs between [`Hub::run`] and [`Hub::pause`].
struct Hub {
    world: World,
    finished: Option<Addr<FinishedWorks>>,
}

const TIMEOUT: Duration = Duration::from_secs(10);

impl Hub {
    /// Creates a hub without starting its actor. Its first deletions get these faults.
    async fn prepare(faults: Vec<Fault>) -> Self {
        let builder = muster_hub::share_specs(muster_apiserver::ApiServer::builder());
        let world = World::start_with(builder, muster_api::crds::hub()).await;
        register_cluster(&world.server.client(), "c1", &[].into())
            .await
            .unwrap();
        let mut faults = faults.into_iter();
        world.gate.fail(move |method, _| {
            if method == Method::DELETE {
                faults.next()
            } else {
                None
            }
        });
        Self {
            world,
            finished: None,
        }
    }

    fn deletions(&self) -> Vec<LoggedRequest> {
        let mut log = self.world.gate.log();
        log.retain(|request| request.method == Method::DELETE);
        log
    }

    /// Returns the status codes of the completed deletions.
    fn deletion_codes(&self) -> Vec<u16> {
        self.deletions()
            .iter()
            .filter_map(|request| request.code)
            .collect()
    }

    async fn start_with(faults: Vec<Fault>) -> Self {
        let mut hub = Self::prepare(faults).await;
        hub.run().await;
        hub
    }

    async fn start() -> Self {
        Self::start_with(Vec::new()).await
    }

    async fn run(&mut self) {
        self.finished = Some(FinishedWorks::start(HubDeps {
            client: self.world.gated_client(),
            io: self.world.io.clone(),
            registry: self.world.registry.clone(),
            health: self.world.health.clone(),
            agents: None,
            notifications: None,
            room: None,
            health_rules: [].into(),
            events: None,
            settings: HubSettings::default(),
        }));
        eventually("the watch is alive", || async {
            let reasons = self.world.health.not_ready();
            if reasons.is_empty() {
                Ok(())
            } else {
                Err(reasons)
            }
        })
        .await;
    }

    /// Stops the actor and checks that it leaves nothing running.
    async fn pause(&mut self) {
        let finished = self.finished.take().unwrap();
        assert!(stop(&finished, TIMEOUT).await);
        self.world.assert_quiet(TIMEOUT).await;
        assert!(self.world.health.not_ready().is_empty());
    }

    async fn stop(mut self) {
        self.pause().await;
        self.world.server.shutdown().await;
    }

    fn works(&self) -> Api<ManifestWork> {
        Api::namespaced(self.world.server.client(), "c1")
    }

    async fn create(&self, name: &str, metadata: Value, ttl: Option<i64>) -> ManifestWork {
        let mut work = json!({"apiVersion": "work.open-cluster-management.io/v1",
            "kind": "ManifestWork", "metadata": metadata, "spec": {"workload": {"manifests": [{
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"namespace": "default", "name": name}}]}}});
        work["metadata"]["name"] = name.into();
        if let Some(seconds) = ttl {
            work["spec"]["deleteOption"] =
                json!({"propagationPolicy": "Foreground", "ttlSecondsAfterFinished": seconds});
        }
        let work = serde_json::from_value(work).unwrap();
        let created = self.works().create(&PostParams::default(), &work).await;
        created.unwrap()
    }

    async fn merge(&self, name: &str, patch: Value) {
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        self.works().patch(name, &params, &patch).await.unwrap();
    }

    /// Reports a `Complete` condition that changed `seconds_ago`, as an agent would.
    async fn report(&self, name: &str, complete: &str, seconds_ago: i64) {
        let since = Timestamp::now().as_second() - seconds_ago;
        let since = Timestamp::from_second(since).unwrap();
        let condition = json!({"type": "Complete", "status": complete, "message": "",
            "reason": "ConditionRuleEvaluated", "lastTransitionTime": since});
        let patch = Patch::Merge(json!({"status": {"conditions": [condition]}}));
        let patched = self
            .works()
            .patch_status(name, &PatchParams::default(), &patch)
            .await;
        patched.unwrap();
    }

    async fn wait_for_deletion(&self, name: &str) {
        eventually("the work is gone", || async {
            match self.works().get_opt(name).await.unwrap() {
                None => Ok(()),
                Some(work) => Err(work.metadata.name),
            }
        })
        .await;
    }

    /// Waits until the actor has processed earlier changes, by creating a work that expires now and
    /// waiting for its deletion.
    async fn catch_up(&self) {
        self.create("fence", json!({}), Some(1)).await;
        self.report("fence", "True", 1).await;
        self.wait_for_deletion("fence").await;
    }

    async fn assert_kept(&self, name: &str) {
        let work = self.works().get(name).await.unwrap();
        assert!(work.metadata.deletion_timestamp.is_none(), "{name}");
    }

    /// Returns the actor's snapshot.
    async fn state(&self) -> Value {
        let report = serde_json::to_value(self.world.registry.report(TIMEOUT).await).unwrap();
        report[0]["state"].clone()
    }
}

fn owned_metadata() -> Value {
    json!({"labels": {
        "work.open-cluster-management.io/manifestworkreplicaset": "default.test-replicaset"}})
}

#[actix::test]
async fn only_finished_standalone_works_are_deleted_after_their_ttl() {
    let hub = Hub::start().await;
    for (name, metadata, ttl) in [
        ("expiring", json!({}), Some(5)),
        ("no-ttl", json!({}), None),
        ("no-status", json!({}), Some(5)),
        ("owned", owned_metadata(), Some(5)),
        ("not-complete", json!({}), Some(5)),
    ] {
        hub.create(name, metadata, ttl).await;
    }
    for name in ["no-ttl", "owned"] {
        hub.report(name, "True", 100).await;
    }
    hub.report("not-complete", "False", 100).await;
    hub.report("expiring", "True", 4).await;
    let work = hub.works().get("expiring").await.unwrap();
    let since = work.status.unwrap().conditions[0].last_transition_time.0;
    hub.wait_for_deletion("expiring").await;
    assert!(Timestamp::now() >= since + SignedDuration::from_secs(5));
    hub.catch_up().await;
    for name in ["no-ttl", "no-status", "owned", "not-complete"] {
        hub.assert_kept(name).await;
    }
    assert_eq!(hub.deletion_codes(), [200, 200], "expiring and the fence");
    let state = hub.state().await;
    assert_eq!(
        (&state["waiting"], &state["next"]),
        (&json!(0), &json!(null))
    );
    hub.stop().await;
}

#[actix::test]
async fn a_ttl_of_zero_or_less_deletes_immediately() {
    let hub = Hub::start().await;
    for (name, ttl, seconds_ago) in [
        ("zero", 0, 0),
        ("negative", -5, 0),
        ("clock-ahead", 0, -600),
    ] {
        hub.create(name, json!({}), Some(ttl)).await;
        hub.report(name, "True", seconds_ago).await;
    }
    for name in ["zero", "negative", "clock-ahead"] {
        hub.wait_for_deletion(name).await;
    }
    hub.stop().await;
}

#[actix::test]
async fn works_that_expired_during_downtime_are_deleted_at_startup() {
    let mut hub = Hub::start().await;
    for (name, ttl) in [("over", 5), ("later", 600), ("removed", 600)] {
        hub.create(name, json!({}), Some(ttl)).await;
    }
    for name in ["later", "removed"] {
        hub.report(name, "True", 10).await;
    }
    eventually("two works are queued", || async {
        let state = hub.state().await;
        if state["waiting"] == 2 {
            Ok(())
        } else {
            Err(state)
        }
    })
    .await;
    hub.pause().await;
    hub.report("over", "True", 10).await;
    let delete = DeleteParams::default();
    hub.works().delete("removed", &delete).await.unwrap();
    hub.run().await;
    hub.wait_for_deletion("over").await;
    hub.catch_up().await;
    hub.assert_kept("later").await;
    assert_eq!(hub.state().await["waiting"], 1);
    hub.stop().await;
}

#[actix::test]
async fn a_work_that_no_longer_expires_is_kept() {
    let hub = Hub::start().await;
    let names = ["reopened", "kept", "extended", "adopted", "gone"];
    for name in names {
        hub.create(name, json!({}), Some(500)).await;
        hub.report(name, "True", 0).await;
    }
    eventually("all works are queued", || async {
        let state = hub.state().await;
        if state["waiting"] == 5 {
            Ok(())
        } else {
            Err(state)
        }
    })
    .await;
    hub.report("reopened", "False", 0).await;
    let ttl = |seconds: Value| {
        json!({"spec": {"deleteOption":
        {"ttlSecondsAfterFinished": seconds}}})
    };
    hub.merge("kept", ttl(json!(null))).await;
    hub.merge("extended", ttl(json!(600))).await;
    hub.merge("adopted", json!({ "metadata": owned_metadata() }))
        .await;
    let delete = DeleteParams::default();
    hub.works().delete("gone", &delete).await.unwrap();
    eventually("only the extended work is queued", || async {
        let state = hub.state().await;
        if state["waiting"] == 1 {
            Ok(())
        } else {
            Err(state)
        }
    })
    .await;
    let work = hub.works().get("extended").await.unwrap();
    let since = work.status.unwrap().conditions[0].last_transition_time.0;
    let due = since + SignedDuration::from_secs(600);
    assert_eq!(hub.state().await["next"], json!(due));
    hub.catch_up().await;
    for name in ["reopened", "kept", "extended", "adopted"] {
        hub.assert_kept(name).await;
    }
    assert_eq!(hub.deletion_codes(), [200], "the fence");
    hub.stop().await;
}

#[actix::test]
async fn a_work_with_a_finalizer_is_deleted_once() {
    let hub = Hub::start().await;
    let held = json!({"finalizers": ["test/hold"]});
    hub.create("held", held, Some(0)).await;
    hub.report("held", "True", 0).await;
    eventually("the work is terminating", || async {
        let work = hub.works().get("held").await.unwrap();
        if work.metadata.deletion_timestamp.is_some() {
            Ok(())
        } else {
            Err(())
        }
    })
    .await;
    // The agent keeps reporting while it cleans up.
    hub.report("held", "True", 1).await;
    hub.catch_up().await;
    assert_eq!(hub.deletion_codes(), [200, 200], "held and the fence");
    hub.merge("held", json!({"metadata": {"finalizers": null}}))
        .await;
    hub.wait_for_deletion("held").await;
    hub.stop().await;
}

#[actix::test]
async fn a_pending_deletion_is_reported_after_a_restart_until_the_work_is_gone() {
    let mut hub = Hub::start().await;
    let pending_in = async |hub: &Hub, clusters: usize| {
        eventually("the pending deletions are reported", || async {
            let actor = hub.finished.as_ref().unwrap();
            let pending = actor.send(ListPendingDeletions).await.unwrap();
            if pending.clusters.len() == clusters {
                Ok(())
            } else {
                Err(pending)
            }
        })
        .await;
    };
    let metadata = json!({"finalizers": [muster_api::constants::MANIFEST_WORK_FINALIZER]});
    hub.create("work", metadata, None).await;
    let delete = DeleteParams::default();
    hub.works().delete("work", &delete).await.unwrap();
    pending_in(&hub, 1).await;
    hub.pause().await;
    hub.run().await;
    pending_in(&hub, 1).await;
    hub.merge("work", json!({"metadata": {"finalizers": null}}))
        .await;
    pending_in(&hub, 0).await;
    hub.stop().await;
}

#[actix::test]
async fn a_rejected_deletion_is_retried_and_respects_retry_after() {
    let faults = vec![
        Fault::Refused(500, "InternalError", "injected failure"),
        Fault::Throttled(3),
    ];
    let hub = Hub::start_with(faults).await;
    hub.create("work", json!({}), Some(0)).await;
    hub.report("work", "True", 0).await;
    eventually("the first deletion is rejected", || async {
        let codes = hub.deletion_codes();
        if codes == [500] { Ok(()) } else { Err(codes) }
    })
    .await;
    // An update to the work does not shorten the backoff.
    hub.merge("work", json!({"metadata": {"annotations": {"a": "b"}}}))
        .await;
    hub.wait_for_deletion("work").await;
    assert_eq!(hub.deletion_codes(), [500, 429, 200]);
    let sent: Vec<Instant> = hub.deletions().iter().map(|request| request.sent).collect();
    assert!(sent[1] - sent[0] >= Duration::from_millis(600), "{sent:?}");
    assert!(sent[2] - sent[1] >= Duration::from_secs(3), "{sent:?}");
    hub.stop().await;
}

#[actix::test]
async fn a_recreated_work_is_not_deleted() {
    let hub = Hub::start_with(vec![Fault::Held]).await;
    hub.create("work", json!({}), Some(0)).await;
    hub.report("work", "True", 0).await;
    hub.world.gate.wait_for_held().await;
    let delete = DeleteParams::default();
    hub.works().delete("work", &delete).await.unwrap();
    let second = hub.create("work", json!({}), Some(0)).await;
    hub.world.gate.release();
    eventually("the deletion is rejected", || async {
        let codes = hub.deletion_codes();
        if codes == [409] { Ok(()) } else { Err(codes) }
    })
    .await;
    hub.catch_up().await;
    hub.assert_kept("work").await;
    let live = hub.works().get("work").await.unwrap();
    assert_eq!(live.uid(), second.uid());
    assert_eq!(hub.state().await["waiting"], 0);
    // The new work expires normally.
    hub.report("work", "True", 0).await;
    hub.wait_for_deletion("work").await;
    hub.stop().await;
}

#[actix::test]
async fn a_reopened_work_is_not_deleted() {
    let hub = Hub::start_with(vec![Fault::Held]).await;
    hub.create("work", json!({}), Some(0)).await;
    hub.report("work", "True", 0).await;
    hub.world.gate.wait_for_held().await;
    hub.report("work", "False", 0).await;
    hub.world.gate.release();
    eventually("the deletion is rejected", || async {
        let codes = hub.deletion_codes();
        if codes == [409] { Ok(()) } else { Err(codes) }
    })
    .await;
    hub.catch_up().await;
    hub.assert_kept("work").await;
    hub.stop().await;
}

#[actix::test]
async fn an_unrelated_change_only_delays_the_deletion() {
    let hub = Hub::start_with(vec![Fault::Held]).await;
    hub.create("work", json!({}), Some(0)).await;
    hub.report("work", "True", 0).await;
    hub.world.gate.wait_for_held().await;
    hub.merge("work", json!({"metadata": {"annotations": {"a": "b"}}}))
        .await;
    hub.world.gate.release();
    hub.wait_for_deletion("work").await;
    assert_eq!(hub.deletion_codes(), [409, 200]);
    hub.stop().await;
}

#[actix::test]
async fn works_that_expire_together_are_each_deleted_once() {
    let mut hub = Hub::prepare(Vec::new()).await;
    let names: Vec<String> = (0..40).map(|n| format!("work-{n}")).collect();
    for name in &names {
        hub.create(name, json!({}), Some(1)).await;
        hub.report(name, "True", 10).await;
    }
    hub.run().await;
    for name in &names {
        hub.wait_for_deletion(name).await;
    }
    assert_eq!(hub.deletion_codes(), vec![200; 40]);
    hub.stop().await;
}
