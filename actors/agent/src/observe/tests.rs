//! The path from an informer's router to a work's pending observations, without a cluster.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, Context, Handler};
use muster_api::work::{FeedbackRule, ManifestResourceMeta};
use muster_informers::{
    Coverage, CoverageChanged, ObjectRouter, Observed, SubscriptionClient, WatchSupervisor,
    WatchedObject,
};
use muster_runtime::supervision::{Health, Io, Registry};
use muster_watchrules::watch_plan::WatchLimits;
use muster_work::feedback::{FeedbackLimits, FeedbackPlan};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::pending::Changes;
use super::subscriptions::SubscribedObject;
use super::*;
use crate::plans::Plans;

/// Hands its observations to the test.
struct Relay(mpsc::UnboundedSender<Observed>);

impl Actor for Relay {
    type Context = Context<Self>;
}

impl Handler<Observed> for Relay {
    type Result = ();

    fn handle(&mut self, observed: Observed, _: &mut Self::Context) {
        self.0.send(observed).unwrap();
    }
}

impl Handler<CoverageChanged> for Relay {
    type Result = ();

    fn handle(&mut self, _: CoverageChanged, _: &mut Self::Context) {}
}

/// Starts a supervisor that never opens a watch.
fn supervisor() -> Addr<WatchSupervisor> {
    let config = kube::Config::new("http://127.0.0.1:9".parse().unwrap());
    let client = kube::Client::try_from(config).unwrap();
    let limits = WatchLimits {
        max_watches: 0,
        ..WatchLimits::default()
    };
    WatchSupervisor::new(
        "c1",
        client,
        limits,
        Io::current(),
        Registry::new(),
        Health::new(),
    )
    .start()
}

fn meta() -> ManifestResourceMeta {
    ManifestResourceMeta {
        ordinal: 0,
        group: "x".into(),
        version: "v1".into(),
        kind: "Widget".into(),
        resource: "widgets".into(),
        namespace: "ns1".into(),
        name: "w".into(),
    }
}

fn plans(rules: &Value) -> Plans {
    let rules: Vec<FeedbackRule> = serde_json::from_str(&rules.to_string()).unwrap();
    Plans {
        feedback: Arc::new(FeedbackPlan::compile(&rules)),
        ..Plans::default()
    }
}

/// Both ends of one subscription.
struct Rig {
    informer: ObjectRouter,
    relay: Addr<Relay>,
    mail: mpsc::UnboundedReceiver<Observed>,
    messages: usize,
    subscriptions: Subscriptions,
    pending: PendingObservations,
}

impl Rig {
    async fn new(plans: Plans) -> Self {
        let (sender, mail) = mpsc::unbounded_channel();
        let relay = Relay(sender).start();
        let client = SubscriptionClient::new(supervisor(), relay.clone());
        let mut subscriptions = Subscriptions::default();
        let request =
            subscriptions.request(&client, "w", &meta(), plans, FeedbackLimits::default());
        let mut object = request.await.unwrap();
        object.set_coverage(Coverage::Watched);
        let informer = ObjectRouter::new([Arc::clone(object.guard.subscription())]);
        subscriptions.insert(object);
        Self {
            informer,
            relay,
            mail,
            messages: 0,
            subscriptions,
            pending: PendingObservations::default(),
        }
    }

    fn subscribed(&mut self) -> &mut SubscribedObject {
        self.subscriptions.get_mut("w").unwrap()
    }

    fn replace_informer(&mut self) {
        self.informer = ObjectRouter::new([Arc::clone(self.subscribed().guard.subscription())]);
    }

    fn list(&mut self, objects: &[Arc<WatchedObject>]) {
        self.informer.list_started();
        for object in objects {
            self.informer.applied(object);
        }
        self.informer.list_finished();
    }

    /// Ends the informer's batch and returns its effect on the work.
    async fn changes(&mut self) -> Changes {
        self.informer.flush();
        // The reply proves that all earlier messages were handled.
        self.relay.send(CoverageChanged::default()).await.unwrap();
        while let Ok(observed) = self.mail.try_recv() {
            self.messages += 1;
            self.pending.receive(observed);
        }
        self.pending.take(&mut self.subscriptions)
    }

    /// Returns whether the batch causes a report and a pass, or `None` for neither.
    async fn change(&mut self) -> Option<(bool, bool)> {
        let changes = self.changes().await;
        let report = !changes.reportable.is_empty();
        let may_have_drifted = changes.needs_pass || !changes.edited.is_empty();
        (report || may_have_drifted).then_some((report, may_have_drifted))
    }

    /// Reads `object` as a poll does, 10 s later. Returns whether a missed change is counted.
    async fn poll(&mut self, object: &WatchedObject) -> bool {
        tokio::time::advance(Duration::from_secs(10)).await;
        let subscribed = self.subscribed();
        let filter = &subscribed.filter;
        let object = filter.decode(object).unwrap();
        let feedback = filter.plans.feedback.evaluate(&object, filter.limits);
        subscribed.record_read(Reading::of(&object), Some(&feedback));
        self.changes().await;
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || self.subscriptions.report_missed_changes());
        recorder
            .handle()
            .render()
            .contains("muster_watch_missed_total 1")
    }
}

fn failed(version: u64) -> Arc<WatchedObject> {
    at(version, |object| {
        object["status"]["phase"] = "Failed".into();
    })
}

fn object(change: impl FnOnce(&mut Value)) -> Arc<WatchedObject> {
    let mut object = json!({
        "apiVersion": "x/v1", "kind": "Widget",
        "metadata": {
            "name": "w", "namespace": "ns1", "resourceVersion": "10", "generation": 1,
            "managedFields": [{"manager": "a"}], "labels": {"a": "b"},
        },
        "spec": {"size": 1},
        "status": {"phase": "Running", "heartbeat": 1},
    });
    change(&mut object);
    Arc::new(serde_json::from_str(&object.to_string()).unwrap())
}

fn at(version: u64, change: impl FnOnce(&mut Value)) -> Arc<WatchedObject> {
    object(|object| {
        change(object);
        object["metadata"]["resourceVersion"] = version.to_string().into();
    })
}

fn phase() -> Value {
    json!([{"type": "JSONPaths", "jsonPaths": [{"name": "phase", "path": ".status.phase"}]}])
}

#[actix::test]
async fn only_changes_that_concern_the_work_get_through() {
    let mut rig = Rig::new(plans(&phase())).await;
    rig.informer.applied(&at(10, |_| {}));
    assert_eq!(rig.change().await, Some((true, true)), "the first state");
    rig.informer.applied(&at(11, |_| {}));
    assert_eq!(rig.change().await, None, "nothing but the version");
    rig.informer.applied(&at(12, |object| {
        object["status"]["heartbeat"] = 2.into();
        object["metadata"]["managedFields"] = json!([]);
        object["metadata"]["generation"] = 2.into();
    }));
    assert_eq!(rig.change().await, None, "what nobody reports");
    rig.informer.applied(&at(13, |object| {
        object["status"]["phase"] = "Failed".into();
    }));
    assert_eq!(rig.change().await, Some((true, false)));
    rig.informer.applied(&at(14, |object| {
        object["status"]["phase"] = "Failed".into();
        object["spec"]["size"] = 2.into();
    }));
    assert_eq!(rig.change().await, Some((false, true)));
    let changes: [fn(&mut Value); 2] = [
        |object| object["metadata"]["labels"] = json!({}),
        |object| object["extra"] = true.into(),
    ];
    for (version, change) in (15..).zip(changes) {
        rig.informer.applied(&at(version, |object| {
            object["status"]["phase"] = "Failed".into();
            change(object);
        }));
        assert_eq!(rig.change().await, Some((false, true)), "{version}");
    }
}

#[actix::test]
async fn late_and_repeated_states_are_dropped() {
    let mut rig = Rig::new(plans(&phase())).await;
    rig.informer.applied(&at(10, |_| {}));
    rig.change().await;
    rig.informer.applied(&at(9, |object| {
        object["status"]["phase"] = "Pending".into();
    }));
    rig.informer.applied(&at(10, |object| {
        object["status"]["phase"] = "Pending".into();
    }));
    rig.informer.deleted(&at(8, |_| {}));
    assert_eq!(rig.change().await, None);
    assert_eq!(rig.subscribed().last.version(), 10);
}

#[actix::test]
async fn the_states_of_a_restored_cluster_get_through() {
    let mut rig = Rig::new(plans(&phase())).await;
    rig.informer.applied(&failed(200));
    rig.change().await;
    rig.list(&[at(10, |_| {})]);
    assert_eq!(rig.change().await, Some((true, true)));
    rig.informer.applied(&failed(11));
    assert_eq!(rig.change().await, Some((true, false)));
}

#[actix::test]
async fn deletion_and_recreation_are_each_delivered_once() {
    let mut rig = Rig::new(plans(&phase())).await;
    rig.informer.applied(&at(10, |_| {}));
    rig.change().await;
    rig.informer.deleted(&at(11, |_| {}));
    assert_eq!(rig.change().await, Some((true, true)));
    rig.list(&[]);
    assert_eq!(rig.change().await, None);
    rig.informer.applied(&at(12, |_| {}));
    assert_eq!(rig.change().await, Some((true, true)));
    rig.list(&[]);
    assert_eq!(
        rig.change().await,
        Some((false, true)),
        "a list may be old: nothing to report before a pass"
    );
}

#[actix::test]
async fn states_coalesce_into_the_newest() {
    let mut rig = Rig::new(plans(&phase())).await;
    rig.informer.applied(&at(10, |_| {}));
    rig.change().await;
    rig.informer
        .applied(&at(11, |object| object["spec"]["size"] = 2.into()));
    rig.informer.applied(&at(12, |object| {
        object["spec"]["size"] = 2.into();
        object["status"]["phase"] = "Failed".into();
    }));
    let observation = rig.changes().await.reportable.remove(0).1;
    assert!(observation.change.reportable && observation.change.drifted);
    assert_eq!(observation.object.unwrap().version(), 12);
    assert!(!rig.pending.has_changes());
}

#[actix::test]
async fn a_list_item_has_the_same_fingerprint() {
    let mut rig = Rig::new(plans(&phase())).await;
    rig.informer.applied(&at(10, |_| {}));
    rig.change().await;
    // Without its type, and with fields in another order.
    let listed = r#"{"status": {"heartbeat":1,"phase":"Running"}, "spec": {"size":1},
        "metadata": {"labels":{"a":"b"}, "namespace": "ns1", "name": "w",
        "resourceVersion": "11"}}"#;
    rig.informer
        .applied(&Arc::new(serde_json::from_str(listed).unwrap()));
    assert_eq!(rig.change().await, None);
}

#[actix::test]
async fn condition_rules_make_every_field_relevant() {
    let mut rig = Rig::new(plans(&json!([]))).await;
    rig.informer.applied(&at(10, |_| {}));
    rig.change().await;
    rig.informer
        .applied(&at(11, |object| object["status"]["heartbeat"] = 2.into()));
    assert_eq!(rig.change().await, None, "nothing is reported");
    let rule = json!([{"type": "CEL", "condition": "Ready",
        "celExpressions": ["object.status.heartbeat > 2"]}]);
    let rules: Vec<_> = serde_json::from_str(&rule.to_string()).unwrap();
    let gvk = muster_contract::manifest::Gvk::new("x/v1", "Widget");
    let rules = muster_work::condition_rules::RulePlan::compile(&rules, gvk);
    let mut rig = Rig::new(Plans {
        rules,
        ..Plans::default()
    })
    .await;
    rig.informer
        .applied(&at(12, |object| object["status"]["heartbeat"] = 3.into()));
    rig.change().await;
    rig.informer
        .applied(&at(13, |object| object["status"]["heartbeat"] = 4.into()));
    assert_eq!(rig.change().await, Some((true, false)));
}

/// Values that are read from metadata, or from anywhere, are seen as well.
#[actix::test]
async fn values_may_come_from_any_part() {
    let rules =
        |path: &str| json!([{"type": "JSONPaths", "jsonPaths": [{"name": "v", "path": path}]}]);
    for path in [".metadata.labels.a", "..a"] {
        let mut rig = Rig::new(plans(&rules(path))).await;
        rig.informer.applied(&at(10, |_| {}));
        rig.change().await;
        rig.informer.applied(&at(11, |object| {
            object["metadata"]["labels"]["a"] = "c".into();
        }));
        assert_eq!(rig.change().await, Some((true, true)), "{path}");
    }
    let mut rig = Rig::new(plans(&rules(".metadata.generation"))).await;
    rig.informer.applied(&at(10, |_| {}));
    rig.change().await;
    rig.informer.applied(&at(11, |object| {
        object["metadata"]["generation"] = 2.into();
    }));
    assert_eq!(rig.change().await, Some((true, false)));
}

#[actix::test]
async fn values_of_picked_fields_are_those_of_the_object() {
    for path in [
        ".status.phase",
        ".metadata.name",
        ".spec.size",
        "..phase",
        ".kind",
    ] {
        let rules = json!([{"type": "JSONPaths", "jsonPaths": [{"name": "v", "path": path}]},
            {"type": "WellKnownStatus"}]);
        let mut rig = Rig::new(plans(&rules)).await;
        let state = at(10, |_| {});
        rig.informer.applied(&state);
        let observation = rig.changes().await.reportable.remove(0).1;
        let filter = &rig.subscribed().filter;
        let whole = filter.decode(&state).unwrap();
        let expected = filter.plans.feedback.evaluate(&whole, filter.limits);
        assert_eq!(observation.feedback.as_ref(), Some(&expected), "{path}");
    }
}

#[actix::test]
async fn polls_detect_a_missed_value() {
    tokio::time::pause();
    let mut rig = Rig::new(plans(&phase())).await;
    for _ in 0..2 {
        assert!(!rig.poll(&at(9, |_| {})).await, "nothing to compare with");
    }
    rig.informer.applied(&at(10, |_| {}));
    for _ in 0..3 {
        assert!(!rig.poll(&at(11, |_| {})).await, "the same values");
    }
    assert!(!rig.poll(&failed(12)).await);
    assert!(rig.poll(&failed(12)).await);
}

#[actix::test]
async fn a_polled_version_that_was_filtered_out_is_not_missed() {
    tokio::time::pause();
    for rules in [phase(), json!([])] {
        let mut rig = Rig::new(plans(&rules)).await;
        rig.informer.applied(&at(10, |_| {}));
        rig.change().await;
        assert!(!rig.poll(&failed(12)).await);
        rig.informer.applied(&failed(11));
        rig.informer.applied(&failed(12));
        assert!(!rig.poll(&failed(12)).await, "{rules}");
    }
}

#[actix::test]
async fn a_batch_is_one_message_and_irrelevant_events_are_none() {
    let mut rig = Rig::new(plans(&phase())).await;
    rig.informer.applied(&at(10, |_| {}));
    rig.informer.applied(&failed(11));
    rig.change().await;
    assert_eq!(rig.messages, 1);
    rig.informer.applied(&failed(12));
    rig.change().await;
    assert_eq!(rig.messages, 1);
    rig.informer.deleted(&failed(13));
    rig.change().await;
    assert_eq!(rig.messages, 2);
}

#[actix::test]
async fn a_replacement_informer_causes_work_only_for_real_changes() {
    let mut rig = Rig::new(plans(&phase())).await;
    rig.informer.applied(&at(10, |_| {}));
    rig.change().await;
    for (listed, expected) in [
        (at(10, |_| {}), None),
        (at(11, |_| {}), None),
        (failed(12), Some((true, false))),
        (at(11, |_| {}), None),
    ] {
        rig.replace_informer();
        rig.list(&[listed]);
        assert_eq!(rig.change().await, expected);
    }
    // This informer never saw the failure that the work has reported.
    rig.list(&[at(13, |_| {})]);
    assert_eq!(rig.change().await, Some((true, false)));
}

#[test]
fn values_from_the_type_are_reported_even_for_list_items() {
    use muster_informers::ObjectFilter;

    let resource = muster_watchrules::watch_plan::Resource::new("apps", "v1", "deployments");
    let item = json!({"metadata": {"name": "web"}, "status": {"replicas": 2}});
    let item: WatchedObject = serde_json::from_str(&item.to_string()).unwrap();
    for (path, expected) in [(".kind", "Deployment"), (".apiVersion", "apps/v1")] {
        let rule = json!({"type": "JSONPaths", "jsonPaths": [
            {"name": "type", "path": path}, {"name": "replicas", "path": ".status.replicas"}]});
        let plans = Plans {
            feedback: FeedbackPlan::shared(&[serde_json::from_value(rule).unwrap()]),
            ..Plans::default()
        };
        let limits = FeedbackLimits::default();
        let filter = filter::FeedbackFilter::new(resource.clone(), "Deployment", plans, limits);
        let values = filter.fingerprint(&item, None).1.unwrap().values;
        assert_eq!(values[0].value.string.as_deref(), Some(expected));
        assert_eq!(values[1].value.integer, Some(2));
    }
}
