//! Rules on an embedded cluster, on a paused clock.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use muster_api::rules::{ClusterWatchRule, WatchRule, WatchRuleStatus};
use muster_apiserver::ApiServer;
use muster_watchrules::rule_events::QueueCapacity;
use muster_watchrules::watch_plan::WatchLimits;
use muster_watchrules::watch_rules::Exclusions;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{FakeSink, eventually, status_wait};
use crate::sinks::Sink;
use crate::{ClusterDeps, RuleActors, RuleSettings, RulesDeps, SinkFactory};
use muster_informers::{RestartInformers, RestartScope, WatchSupervisor};
use muster_runtime::supervision::{Snapshot, stop};
use muster_testing::{Gate, Wait, World};

impl std::fmt::Debug for FakeSink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FakeSink")
    }
}

impl SinkFactory for FakeSink {
    fn create(&self, _: &str, _: bool) -> Box<dyn Sink> {
        Box::new(self.clone())
    }
}

/// The rule actors of one cluster, with fake sinks.
pub(super) struct RulesFixture {
    world: World,
    pub(super) fake_sinks: BTreeMap<&'static str, FakeSink>,
    pub(super) rules: RuleActors,
    pub(super) watches: actix::Addr<WatchSupervisor>,
}

/// The length of the server's watch history per type.
pub(super) const HISTORY: usize = 100;
pub(super) const MAPS_OF_A: &str = "/api/v1/namespaces/a/configmaps";
const MAPS: &str = "/api/v1/configmaps";

pub(super) fn item(resources: &[&str]) -> Value {
    json!({"resources": resources})
}

/// Options for one run of the rule actors.
pub(super) struct Options {
    /// The server of an earlier run.
    pub(super) server: Option<ApiServer>,
    pub(super) gate: Gate,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) wholesale: bool,
    pub(super) max_watches: usize,
    pub(super) heartbeat: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            server: None,
            gate: Gate::default(),
            data_dir: None,
            wholesale: true,
            max_watches: 20,
            heartbeat: Duration::from_secs(30),
        }
    }
}

impl Options {
    /// Returns the options for a run with state files in `folder`.
    pub(super) fn persistent(folder: &tempfile::TempDir, server: Option<&ApiServer>) -> Self {
        Self {
            server: server.cloned(),
            data_dir: Some(folder.path().to_owned()),
            ..Self::default()
        }
    }
}

/// Creates a world with the namespaces `a` and `b`.
async fn new_world() -> World {
    let builder = ApiServer::builder().watch_history(HISTORY);
    let world = World::start_with(builder, muster_api::crds::rules()).await;
    world.create_namespaces(&["a", "b"]).await;
    world
}

impl std::ops::Deref for RulesFixture {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl RulesFixture {
    pub(super) async fn start() -> Self {
        Self::start_as(Options::default()).await
    }

    async fn start_with(wholesale: bool, max_watches: usize) -> Self {
        Self::start_as(Options {
            wholesale,
            max_watches,
            ..Options::default()
        })
        .await
    }

    /// Starts with a ready rule for the ConfigMaps of namespace `a`.
    pub(super) async fn with_maps() -> Self {
        let world = Self::start().await;
        let items = json!([item(&["configmaps"])]);
        world.put("maps", "one", items).await;
        world.reason_is("maps", "Watching").await;
        world
    }

    pub(super) async fn start_as(start: Options) -> Self {
        let Options {
            server,
            gate,
            data_dir,
            wholesale,
            max_watches,
            heartbeat,
        } = start;
        tokio::time::pause();
        let mut world = match server {
            Some(server) => World::attach(server),
            None => new_world().await,
        };
        world.gate = gate;
        let client = world.gated_client();
        let (registry, health) = (world.registry.clone(), world.health.clone());
        let limits = WatchLimits {
            max_watches,
            ..WatchLimits::default()
        };
        let supervisor = WatchSupervisor::new(
            "c1",
            client.clone(),
            limits,
            world.io.clone(),
            registry.clone(),
            health.clone(),
        );
        let supervisor = registry.start("WatchSupervisor", "c1", supervisor);
        let of = ClusterDeps {
            cluster: "c1".into(),
            client,
            io: world.io.clone(),
            registry,
            health,
            supervisor: supervisor.clone(),
        };
        let fake_sinks: BTreeMap<&'static str, FakeSink> =
            ["one", "two"].map(|name| (name, FakeSink::new())).into();
        let sinks = fake_sinks
            .iter()
            .map(|(name, sink)| ((*name).to_owned(), Arc::new(sink.clone()) as _));
        let rules = RuleActors::start(
            of,
            RulesDeps {
                settings: RuleSettings {
                    debounce: Duration::from_secs(2),
                    debounce_max: Duration::from_secs(3),
                    heartbeat,
                    wholesale,
                    room: QueueCapacity::default(),
                    never_watch: Exclusions::default(),
                    data_dir,
                    discovery_limit: Duration::from_secs(15),
                },
                sinks: sinks.collect(),
            },
        );
        let world = Self {
            world,
            fake_sinks,
            rules,
            watches: supervisor,
        };
        // Wait for the initial lists and the first plan.
        let snapshots = || async {
            let store = world.rules.store.send(Snapshot).await.unwrap();
            (store, world.supervisor().await)
        };
        let ready = |(store, supervisor): &(Value, Value)| {
            store["ready"] == true && supervisor["revision"] != 0
        };
        Wait::new(Duration::from_secs(60), Duration::from_millis(10))
            .until(snapshots, ready)
            .await;
        // Let the debounce of the initial rules expire.
        sleep(Duration::from_secs(4)).await;
        world
    }

    pub(super) async fn supervisor(&self) -> Value {
        self.rules.supervisor.send(Snapshot).await.unwrap()
    }

    pub(super) async fn updates(&self) -> u64 {
        self.supervisor().await["updates"].as_u64().unwrap()
    }

    pub(super) async fn put(&self, name: &str, destination: &str, items: Value) {
        let api: Api<WatchRule> = Api::namespaced(self.server.client(), "a");
        let rule = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule",
            "metadata": {"name": name}, "spec": {"destination": destination, "rules": items}});
        let params = PatchParams::apply("test").force();
        api.patch(name, &params, &Patch::Apply(&rule))
            .await
            .unwrap();
    }

    pub(super) async fn put_cluster(&self, name: &str, destination: &str, item: Value) {
        let api: Api<ClusterWatchRule> = Api::all(self.server.client());
        let rule = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "ClusterWatchRule",
            "metadata": {"name": name}, "spec": {"destination": destination, "rules": [item]}});
        let params = PatchParams::apply("test").force();
        api.patch(name, &params, &Patch::Apply(&rule))
            .await
            .unwrap();
    }

    pub(super) async fn remove(&self, name: &str) {
        let api: Api<WatchRule> = Api::namespaced(self.server.client(), "a");
        api.delete(name, &DeleteParams::default()).await.unwrap();
    }

    pub(super) async fn write(&self, namespace: &str, name: &str, value: &str, labels: Value) {
        let api: Api<ConfigMap> = Api::namespaced(self.server.client(), namespace);
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name, "labels": labels}, "data": {"v": value}});
        let params = PatchParams::apply("test").force();
        api.patch(name, &params, &Patch::Apply(&object))
            .await
            .unwrap();
    }

    pub(super) async fn delete(&self, namespace: &str, name: &str) {
        let api: Api<ConfigMap> = Api::namespaced(self.server.client(), namespace);
        api.delete(name, &DeleteParams::default()).await.unwrap();
    }

    pub(super) async fn expect_watches(&self, expected: &[&str]) {
        let expected: BTreeSet<String> = expected.iter().map(|path| (*path).to_owned()).collect();
        let open = || {
            let open = self.gate.open().into_iter();
            // Ignore the watches of rules and CRDs.
            let own = |path: &String| !path.contains("rules.muster.dev") && !path.contains("crd");
            let own = open.filter(own);
            own.filter(|path| !path.contains("customresourcedefinitions"))
                .collect::<BTreeSet<_>>()
        };
        eventually(open, |open| *open == expected).await;
    }

    pub(super) async fn expect_events(&self, sink: &str, expected: &[&str]) {
        let sink = &self.fake_sinks[sink];
        eventually(|| sink.events(), |events| *events == expected).await;
    }

    pub(super) async fn status(&self, name: &str) -> WatchRuleStatus {
        let api: Api<WatchRule> = Api::namespaced(self.server.client(), "a");
        api.get(name).await.unwrap().status.unwrap_or_default()
    }

    pub(super) async fn reason_is(&self, name: &str, expected: &str) -> String {
        let api: Api<WatchRule> = Api::namespaced(self.server.client(), "a");
        reason_is(api, |rule| rule.status, name, expected).await
    }

    async fn cluster_reason_is(&self, name: &str, expected: &str) -> String {
        let api: Api<ClusterWatchRule> = Api::all(self.server.client());
        reason_is(api, |rule| rule.status, name, expected).await
    }

    pub(super) async fn end(self) {
        self.rules.clone().stop().await;
        assert!(stop(&self.watches, Duration::from_secs(10)).await);
        self.assert_quiet(Duration::from_secs(5)).await;
        self.expect_watches(&[]).await;
        assert!(self.gate.open().is_empty());
        tokio::time::resume();
    }
}

/// Waits until the rule's condition has this reason, and returns its message.
async fn reason_is<K>(
    api: Api<K>,
    status: impl Fn(K) -> Option<WatchRuleStatus>,
    name: &str,
    expected: &str,
) -> String
where
    K: Clone + std::fmt::Debug + serde::de::DeserializeOwned,
{
    let probe = || async {
        let status = status(api.get(name).await.unwrap()).unwrap_or_default();
        let ready = status.conditions.into_iter().next();
        let (reason, message) = ready
            .map(|ready| (ready.reason, ready.message))
            .unwrap_or_default();
        if reason == expected {
            Ok(message)
        } else {
            Err((reason, message))
        }
    };
    status_wait(300).eventually(name, probe).await
}

#[actix::test]
async fn watches_open_and_close_after_the_debounce() {
    let world = RulesFixture::start().await;
    world.expect_watches(&[]).await;
    let before = Instant::now();
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world.expect_watches(&[MAPS_OF_A]).await;
    let took = before.elapsed();
    assert!((2.0..2.5).contains(&took.as_secs_f64()), "{took:?}");
    world.reason_is("maps", "Watching").await;
    let before = Instant::now();
    world.remove("maps").await;
    world.expect_watches(&[]).await;
    let took = before.elapsed();
    assert!((2.0..2.5).contains(&took.as_secs_f64()), "{took:?}");
    world.end().await;
}

#[actix::test]
async fn a_recreated_rule_gets_existing_objects_again() {
    let world = RulesFixture::start().await;
    world.write("a", "x", "1", json!({})).await;
    for round in 1..5 {
        world
            .put("maps", "one", json!([item(&["configmaps"])]))
            .await;
        world
            .expect_events("one", &["CREATE x"].repeat(round))
            .await;
        world.remove("maps").await;
        world.expect_watches(&[]).await;
    }
    world.end().await;
}

/// Continuous changes are not starved, and a reverted change causes no update.
#[actix::test]
async fn a_burst_of_changes_causes_one_update() {
    let world = RulesFixture::start().await;
    let before = world.updates().await;
    for n in 0..10 {
        world
            .put(&format!("r{n}"), "one", json!([item(&["configmaps"])]))
            .await;
        sleep(Duration::from_millis(100)).await;
    }
    sleep(Duration::from_secs(4)).await;
    assert_eq!(world.updates().await - before, 1);
    // A change every 1.9 s never lets the quiet period end.
    let (before, started) = (world.updates().await, Instant::now());
    for n in 0..20 {
        let resources = [&["secrets"], &["services"], &["limitranges"]][n % 3];
        world.put("flapping", "one", json!([item(resources)])).await;
        sleep(Duration::from_millis(1_900)).await;
    }
    let most = started.elapsed().as_secs() / 3 + 1;
    let updates = world.updates().await - before;
    assert!((most / 2..=most).contains(&updates), "{updates} of {most}");
    sleep(Duration::from_secs(4)).await;
    let before = world.updates().await;
    world
        .put("brief", "one", json!([item(&["limitranges"])]))
        .await;
    world.remove("brief").await;
    sleep(Duration::from_secs(4)).await;
    assert_eq!(world.updates().await, before);
    world.end().await;
}

#[actix::test]
async fn a_heartbeat_does_not_bypass_the_debounce() {
    let world = RulesFixture::start().await;
    // Heartbeats are 30 s apart, so some fall into a quiet period.
    for round in 0..6 {
        sleep(Duration::from_millis(11_300)).await;
        let before = world.updates().await;
        let resources = [&["secrets"], &["services"]][round % 2];
        for n in 0..5 {
            let name = format!("r{n}");
            world.put(&name, "one", json!([item(resources)])).await;
            sleep(Duration::from_millis(250)).await;
        }
        let last = Instant::now();
        Wait::new(Duration::from_secs(60), Duration::from_millis(50))
            .until(|| world.updates(), |updates| *updates != before)
            .await;
        // The maximum delay, counted from the first change, may end the debounce.
        let took = last.elapsed().as_secs_f64();
        assert!((1.5..2.5).contains(&took), "{took}");
        sleep(Duration::from_secs(4)).await;
        assert_eq!(world.updates().await - before, 1);
    }
    world.end().await;
}

#[actix::test]
async fn an_equivalent_rule_changes_nothing() {
    let world = RulesFixture::start().await;
    world.write("a", "x", "1", json!({})).await;
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world.expect_events("one", &["CREATE x"]).await;
    let (opened, updates) = (world.gate.opened(), world.updates().await);
    let same = json!([{"resources": ["ConfigMaps"], "operations": ["*"]}]);
    world.put("maps", "one", same).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(world.gate.opened(), opened);
    assert_eq!(world.updates().await, updates);
    world.expect_events("one", &["CREATE x"]).await;
    world.end().await;
}

/// A wholesale restart reopens all rule watches. An incremental one opens only the new watch.
#[actix::test]
async fn informers_restart_according_to_the_settings() {
    for (wholesale, more) in [(true, 2), (false, 1)] {
        let world = RulesFixture::start_with(wholesale, 20).await;
        world.write("a", "x", "1", json!({})).await;
        world
            .put("maps", "one", json!([item(&["configmaps"])]))
            .await;
        world.expect_events("one", &["CREATE x"]).await;
        let opened = world.gate.opened();
        world
            .put("secrets", "one", json!([item(&["secrets"])]))
            .await;
        world
            .expect_watches(&[MAPS_OF_A, "/api/v1/namespaces/a/secrets"])
            .await;
        world.reason_is("secrets", "Watching").await;
        sleep(Duration::from_secs(3)).await;
        assert_eq!(world.gate.opened() - opened, more, "wholesale: {wholesale}");
        // No object is delivered twice.
        world.expect_events("one", &["CREATE x"]).await;
        world.end().await;
    }
}

#[actix::test]
async fn informers_restart_even_if_another_trigger_plans_first() {
    let world = RulesFixture::start().await;
    world.write("a", "x", "1", json!({})).await;
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world.expect_events("one", &["CREATE x"]).await;
    let opened = world.gate.opened();
    world
        .put("secrets", "one", json!([item(&["secrets"])]))
        .await;
    // A CRD triggers a plan before the debounce ends.
    let crds: Api<CustomResourceDefinition> = Api::all(world.server.client());
    let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced",
            "names": {"plural": "widgets", "singular": "widget", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema":
                {"openAPIV3Schema": {"type": "object"}}}]}});
    let crd: CustomResourceDefinition = serde_json::from_value(crd).unwrap();
    crds.create(&PostParams::default(), &crd).await.unwrap();
    world.reason_is("secrets", "Watching").await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(world.gate.opened() - opened, 2);
    world.expect_events("one", &["CREATE x"]).await;
    world.end().await;
}

#[actix::test]
async fn informer_restarts_neither_lose_nor_repeat_events() {
    let world = RulesFixture::start().await;
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world.expect_watches(&[MAPS_OF_A]).await;
    let mut events = Vec::new();
    for round in 0..12 {
        // Each round changes what is watched.
        let resources = if round % 2 == 0 {
            "secrets"
        } else {
            "services"
        };
        world.put("other", "two", json!([item(&[resources])])).await;
        let name = format!("n{round:02}");
        for (step, value) in ["1", "2", "3"].into_iter().enumerate() {
            world.write("a", &name, value, json!({})).await;
            let operation = if step == 0 { "CREATE" } else { "UPDATE" };
            events.push(format!("{operation} {name}"));
            // Spread the writes over all stages of a restart.
            sleep(Duration::from_millis(700)).await;
        }
        world.delete("a", &name).await;
        events.push(format!("DELETE {name}"));
    }
    let events: Vec<&str> = events.iter().map(String::as_str).collect();
    world.expect_events("one", &events).await;
    world.end().await;
}

/// Changes of operations, labels or the sink keep the watch open.
#[actix::test]
async fn a_changed_rule_reevaluates_existing_objects() {
    let world = RulesFixture::start().await;
    world.write("a", "x", "1", json!({"tier": "web"})).await;
    world.write("a", "y", "1", json!({})).await;
    let web = json!([{"resources": ["configmaps"],
        "labelSelector": {"matchLabels": {"tier": "web"}}}]);
    world.put("maps", "one", web.clone()).await;
    world.expect_events("one", &["CREATE x"]).await;
    let opened = world.gate.opened();
    // Losing the label is a deletion, and gaining it is a creation.
    world.write("a", "x", "1", json!({})).await;
    world.write("a", "y", "1", json!({"tier": "web"})).await;
    world
        .expect_events("one", &["CREATE x", "DELETE x", "CREATE y"])
        .await;
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world
        .expect_events("one", &["CREATE x", "DELETE x", "CREATE y", "CREATE x"])
        .await;
    world
        .put("maps", "two", json!([item(&["configmaps"])]))
        .await;
    world.expect_events("two", &["CREATE x", "CREATE y"]).await;
    let only = json!([{"resources": ["configmaps"], "operations": ["DELETE"]}]);
    world.put("maps", "two", only).await;
    sleep(Duration::from_secs(5)).await;
    world.write("a", "x", "2", json!({})).await;
    world.delete("a", "x").await;
    world
        .expect_events("two", &["CREATE x", "CREATE y", "DELETE x"])
        .await;
    assert_eq!(world.gate.opened(), opened);
    world
        .expect_events("one", &["CREATE x", "DELETE x", "CREATE y", "CREATE x"])
        .await;
    world.end().await;
}

/// This holds even if other rules still select the area.
#[actix::test]
async fn a_sink_keeps_the_objects_of_a_removed_rule() {
    let world = RulesFixture::start().await;
    let of = |label: &str, operations: &[&str]| {
        json!([{"resources": ["configmaps"], "operations": operations,
            "labelSelector": {"matchLabels": {"a": label}}}])
    };
    for (name, label) in [("x", "1"), ("y", "2"), ("z", "3")] {
        world.write("a", name, "1", json!({"a": label})).await;
    }
    world.put("first", "one", of("1", &[])).await;
    world.put("second", "one", of("2", &[])).await;
    let changes = ["CREATE", "UPDATE"];
    world.put("third", "one", of("3", &changes)).await;
    let mut events = vec!["CREATE x", "CREATE y", "CREATE z"];
    world.expect_events("one", &events).await;
    world.remove("first").await;
    sleep(Duration::from_secs(5)).await;
    for name in ["x", "z", "y"] {
        world.delete("a", name).await;
    }
    // No rule selects the deletion of the other two.
    events.push("DELETE y");
    world.expect_events("one", &events).await;
    let rules = world.fake_sinks["one"].received.lock().unwrap()[3]
        .rules
        .clone();
    assert_eq!(*rules, ["a/second".into()]);
    world.end().await;
}

#[actix::test]
async fn overlapping_rules_deliver_an_object_once() {
    let world = RulesFixture::start().await;
    world.write("a", "x", "1", json!({})).await;
    world.write("b", "y", "1", json!({})).await;
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world
        .put("same", "one", json!([item(&["configmaps"])]))
        .await;
    world.expect_events("one", &["CREATE x"]).await;
    let everywhere = json!({"resources": ["configmaps"], "scope": "Namespaced"});
    world.put_cluster("all", "one", everywhere).await;
    world.expect_events("one", &["CREATE x", "CREATE y"]).await;
    world.expect_watches(&[MAPS]).await;
    let rules = world.fake_sinks["one"].received.lock().unwrap()[0]
        .rules
        .to_vec();
    assert_eq!(rules, ["a/maps".into(), "a/same".into()]);
    world.write("a", "x", "2", json!({})).await;
    world
        .expect_events("one", &["CREATE x", "CREATE y", "UPDATE x"])
        .await;
    let rules = world.fake_sinks["one"].received.lock().unwrap()[2]
        .rules
        .to_vec();
    assert_eq!(rules, ["all".into(), "a/maps".into(), "a/same".into()]);
    // The namespaced area takes its objects back without resending them.
    let api: Api<ClusterWatchRule> = Api::all(world.server.client());
    api.delete("all", &DeleteParams::default()).await.unwrap();
    world.expect_watches(&[MAPS_OF_A]).await;
    world.write("b", "y", "2", json!({})).await;
    world.write("a", "x", "3", json!({})).await;
    world
        .expect_events("one", &["CREATE x", "CREATE y", "UPDATE x", "UPDATE x"])
        .await;
    world.end().await;
}

/// Each change is delivered once, as the cluster-wide permission comes and goes.
#[actix::test]
async fn a_forbidden_cluster_rule_does_not_block_namespaced_rules() {
    let world = RulesFixture::start().await;
    world.write("a", "x", "1", json!({})).await;
    world.write("b", "y", "1", json!({})).await;
    world.gate.refuse(MAPS, 403);
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    let mut events = vec!["CREATE x"];
    world.expect_events("one", &events).await;
    let everywhere = json!({"resources": ["configmaps"], "scope": "Namespaced"});
    world.put_cluster("all", "one", everywhere).await;
    world.cluster_reason_is("all", "Forbidden").await;
    for value in ["2", "3"] {
        let before = Instant::now();
        world.write("a", "x", value, json!({})).await;
        events.push("UPDATE x");
        world.expect_events("one", &events).await;
        assert!(before.elapsed() < Duration::from_secs(5));
        world.expect_watches(&[MAPS_OF_A]).await;
        world.reason_is("maps", "Watching").await;
        // Tries of the other one come and go.
        sleep(Duration::from_secs(60)).await;
    }
    world.write("a", "z", "1", json!({})).await;
    events.push("CREATE z");
    world.expect_events("one", &events).await;

    world.gate.allow();
    events.push("CREATE y");
    world.expect_events("one", &events).await;
    world.expect_watches(&[MAPS]).await;
    world.cluster_reason_is("all", "Watching").await;
    world.reason_is("maps", "Watching").await;
    world.write("a", "x", "4", json!({})).await;
    world.delete("a", "z").await;
    events.extend(["UPDATE x", "DELETE z"]);
    world.expect_events("one", &events).await;
    let rules = world.fake_sinks["one"].received.lock().unwrap()[5]
        .rules
        .to_vec();
    assert_eq!(rules, ["all".into(), "a/maps".into()]);

    // Refused again: only the other namespaces have to wait.
    world.gate.refuse(MAPS, 403);
    world
        .watches
        .send(RestartInformers {
            scope: RestartScope::Areas,
        })
        .await
        .unwrap();
    world.cluster_reason_is("all", "Forbidden").await;
    world.expect_watches(&[MAPS_OF_A]).await;
    world.write("b", "y", "2", json!({})).await;
    world.write("b", "new", "1", json!({})).await;
    world.write("a", "x", "5", json!({})).await;
    events.push("UPDATE x");
    world.expect_events("one", &events).await;
    world.delete("a", "x").await;
    events.push("DELETE x");
    world.expect_events("one", &events).await;
    world.delete("b", "y").await;
    sleep(Duration::from_secs(60)).await;
    world.expect_events("one", &events).await;
    world.gate.allow();
    events.extend(["CREATE new", "DELETE y"]);
    world.expect_events("one", &events).await;
    world.expect_watches(&[MAPS]).await;
    sleep(Duration::from_secs(60)).await;
    world.expect_events("one", &events).await;
    world.end().await;
}

#[actix::test]
async fn watches_stay_open_while_discovery_fails() {
    let world = RulesFixture::start().await;
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world.reason_is("maps", "Watching").await;
    world.gate.refuse("/apis", 503);
    world
        .put("secrets", "one", json!([item(&["secrets"])]))
        .await;
    // New rules use the last known catalog.
    world
        .expect_watches(&[MAPS_OF_A, "/api/v1/namespaces/a/secrets"])
        .await;
    sleep(Duration::from_secs(120)).await;
    let state = world.supervisor().await;
    let error = state["discovery"].as_str().unwrap();
    assert!(
        error.contains("503") || error.contains("no watch of"),
        "{error}"
    );
    world
        .expect_watches(&[MAPS_OF_A, "/api/v1/namespaces/a/secrets"])
        .await;
    world.gate.allow();
    sleep(Duration::from_secs(31)).await;
    assert!(world.supervisor().await["discovery"].is_null());
    world.end().await;
}

/// Other types are not affected.
#[actix::test]
async fn a_forbidden_type_is_reported_and_retried() {
    let world = RulesFixture::start().await;
    world.gate.refuse("/namespaces/a/secrets", 403);
    world
        .put("both", "one", json!([item(&["configmaps", "secrets"])]))
        .await;
    world.expect_watches(&[MAPS_OF_A]).await;
    let message = world.reason_is("both", "Forbidden").await;
    assert!(
        message.starts_with("secrets.v1 in a: no watch of"),
        "{message}"
    );
    world.write("a", "x", "1", json!({})).await;
    world.expect_events("one", &["CREATE x"]).await;
    world.gate.allow();
    let before = Instant::now();
    world.reason_is("both", "Watching").await;
    assert!(
        before.elapsed() < Duration::from_secs(35),
        "{:?}",
        before.elapsed()
    );
    world.end().await;
}

#[actix::test]
async fn a_rule_reports_that_it_waits_for_a_watch() {
    let world = RulesFixture::start_with(true, 1).await;
    world
        .put("first", "one", json!([item(&["configmaps"])]))
        .await;
    world.reason_is("first", "Watching").await;
    world
        .put("second", "one", json!([item(&["secrets"])]))
        .await;
    let message = world.reason_is("second", "WaitingForWatch").await;
    assert!(message.contains("all 1 watches"), "{message}");
    world.remove("first").await;
    world.reason_is("second", "Watching").await;
    world.end().await;
}

/// Types that wait do not count as watched.
#[actix::test]
async fn a_rule_names_each_type_that_waits_for_a_watch() {
    let world = RulesFixture::start_with(true, 1).await;
    world
        .put("first", "one", json!([item(&["configmaps"])]))
        .await;
    world.reason_is("first", "Watching").await;
    let three = json!([item(&["secrets", "services", "nothings"])]);
    world.put("second", "one", three).await;
    let message = world.reason_is("second", "TypeUnknown").await;
    let waiting = "secrets.v1 in a, services.v1 in a: all 1 watches of the agent \
                   (watch.max_watches) serve others";
    assert!(message.starts_with("nothings: "), "{message}");
    eventually_status(&world, |status| {
        let message = &status.conditions[0].message;
        message.ends_with(&format!("; {waiting}"))
            && status.unresolved.len() == 3
            && status.unresolved[1].reason == "WaitingForWatch"
            && status.unresolved[2].resource == "services.v1 in a"
    })
    .await;
    let state = world.supervisor().await;
    assert_eq!(
        (&state["types"], state["areas"].as_array().unwrap().len()),
        (&json!(1), 3)
    );
    world.end().await;
}

async fn eventually_status(world: &RulesFixture, expected: impl Fn(&WatchRuleStatus) -> bool) {
    status_wait(300)
        .until(|| world.status("second"), expected)
        .await;
}

#[actix::test]
async fn changing_operations_keeps_the_watches() {
    let world = RulesFixture::start().await;
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world.reason_is("maps", "Watching").await;
    let (before, opened) = (world.updates().await, world.gate.opened());
    let only = json!([{"apiGroups": [""], "resources": ["configmaps"], "operations": ["DELETE"]}]);
    world.put("maps", "one", only).await;
    sleep(Duration::from_secs(10)).await;
    world.write("a", "x", "1", json!({})).await;
    world.delete("a", "x").await;
    world.expect_events("one", &["DELETE x"]).await;
    assert_eq!(
        (world.updates().await, world.gate.opened()),
        (before, opened)
    );
    world.end().await;
}

/// Only its own rules report the failure.
#[actix::test]
async fn a_failing_sink_does_not_block_others() {
    let world = RulesFixture::start().await;
    world.fake_sinks["one"].fail_next("disk full", 3);
    world
        .put("one", "one", json!([item(&["configmaps"])]))
        .await;
    world
        .put("two", "two", json!([item(&["configmaps"])]))
        .await;
    world.expect_watches(&[MAPS_OF_A]).await;
    world.write("a", "x", "1", json!({})).await;
    world.expect_events("two", &["CREATE x"]).await;
    let message = world.reason_is("one", "SinkFailing").await;
    assert_eq!(message, "sink one: disk full");
    world.reason_is("two", "Watching").await;
    world.expect_events("one", &["CREATE x"]).await;
    world.reason_is("one", "Watching").await;
    world.end().await;
}
