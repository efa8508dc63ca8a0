//! The agent against an embedded hub and an embedded cluster, on a paused clock.
//!
//! Many of these tests mirror OCM's integration tests for the work lifecycle, status feedback,
//! update strategies and eviction.
//!
//! Two upstream tests compare wall-clock timestamps to the second, which a paused clock does not
//! advance. `muster-work` tests that logic (`conditions`, `feedback`). `tests/stories` repeats the
//! upstream scenarios, and adds those that depend on an API server's own rules (executors,
//! server-side apply).

mod actors;
mod apply;
mod backoff;
mod condition_rules;
mod deep_nesting;
mod deletion;
mod eviction;
mod executor;
mod failures;
mod feedback;
mod immutable;
mod interrupted;
mod jobs;
mod keeping;
mod large_statuses;
mod new_works;
mod other_writers;
mod parts;
mod polling;
mod protection;
mod server_side;
mod watching;
mod withdrawn;

use std::future::Future;
use std::time::Duration;

use actix::Addr;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use muster_api::conditions::status as status_of;
use muster_api::constants::{
    MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY, WORK_APPLIED, WORK_AVAILABLE,
};
use muster_api::work::{
    AppliedManifestResourceMeta, AppliedManifestWork, FeedbackValue, ManifestWork,
    ManifestWorkStatus,
};
use muster_apiserver::{ApiServer, ApiServerBuilder, Authorization, GarbageCollection};
use muster_contract::applied_work::{applied_work_name, hub_hash};
use muster_runtime::supervision::stop;
use muster_testing::{Fault, Gate, Wait, World};
use muster_workclient::events::{ConnectionState, HubLink, Lag};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{AgentDeps, AgentSettings, ClusterAgent, start};
use crate::client::spoke::{Detail, Target};
use crate::gate::writer::Writer;

const CLUSTER: &str = "cluster1";
const HUB_ID: &str = "https://hub:6443";

/// The timeout that upstream's tests use.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The poll interval that upstream's tests use.
const POLL: Duration = Duration::from_secs(3);

/// An interval for tests that must see no poll. The first poll falls at a random time in the
/// interval, so an hour would put it into some runs.
const NO_POLL: Duration = Duration::from_secs(365 * 24 * 3_600);

/// A hub, a cluster, and the agent between them.
struct AgentFixture {
    /// The spoke, where the agent runs.
    spoke_world: World,
    hub: kube::Client,
    /// Stores works unchecked, as the receiver of events does.
    hub_mirror: muster_apiserver::Mirror,
    /// The proxy between the agent and the hub.
    hub_gate: Gate,
    /// The proxy between the agent and the cluster.
    spoke_gate: Gate,
    /// The test's own cluster client, which bypasses the gate.
    spoke: Writer,
    deps: AgentDeps,
    agent: Addr<ClusterAgent>,
}

impl AgentFixture {
    /// Labels a work, because one whose objects do not change is not polled.
    async fn cause_pass(&self, name: &str) {
        let patch = Patch::Merge(json!({"metadata": {"labels": {"pass": "again"}}}));
        self.works()
            .patch(name, &PatchParams::default(), &patch)
            .await
            .unwrap();
    }

    async fn start() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(adjust: impl FnOnce(&mut AgentSettings)) -> Self {
        Self::build(adjust, muster_api::crds::hub(), None).await
    }

    /// Starts with a cluster that collects garbage and finalizes namespaces and claims.
    async fn with_garbage_collector() -> Self {
        let spoke = ApiServer::builder().garbage_collection(GarbageCollection::default());
        Self::build_on(spoke, |_| {}, muster_api::crds::hub(), None).await
    }

    /// Starts an agent that behaves as if its works arrived over a bus.
    async fn linked(adjust: impl FnOnce(&mut AgentSettings), link: HubLink) -> Self {
        Self::build(adjust, muster_api::crds::hub(), Some(link)).await
    }

    /// Starts with a hub that accepts any work, as a broken transport or an older CRD would.
    async fn lenient() -> Self {
        let mut crds = muster_api::crds::hub();
        for version in crds.iter_mut().flat_map(|crd| &mut crd.spec.versions) {
            version.schema = parse(
                r#"{"openAPIV3Schema": {
                    "type": "object", "x-kubernetes-preserve-unknown-fields": true
                }}"#,
            );
        }
        Self::build(|_| {}, crds, None).await
    }

    async fn build(
        adjust: impl FnOnce(&mut AgentSettings),
        hub_crds: Vec<CustomResourceDefinition>,
        hub_link: Option<HubLink>,
    ) -> Self {
        Self::build_on(ApiServer::builder(), adjust, hub_crds, hub_link).await
    }

    async fn build_on(
        spoke: ApiServerBuilder,
        adjust: impl FnOnce(&mut AgentSettings),
        hub_crds: Vec<CustomResourceDefinition>,
        hub_link: Option<HubLink>,
    ) -> Self {
        tokio::time::pause();
        let hub = start_cluster(ApiServer::builder(), hub_crds).await;
        let spoke = start_cluster(spoke, muster_api::crds::spoke()).await;
        let mut settings = AgentSettings {
            poll_interval: POLL,
            ..AgentSettings::default()
        };
        adjust(&mut settings);
        let deps = AgentDeps {
            unthrottled: None,
            cluster: CLUSTER.into(),
            hub: hub.gated_client(),
            hub_link,
            hub_id: HUB_ID.to_owned(),
            agent_id: None,
            rules: None,
            spoke: spoke.gated_client(),
            settings,
            io: spoke.io.clone(),
            registry: spoke.registry.clone(),
            health: spoke.health.clone(),
        };
        hub.create_namespaces(&[CLUSTER]).await;
        spoke.create_namespaces(&["ns1"]).await;
        Self {
            hub: hub.server.client(),
            hub_mirror: hub.server.mirror::<ManifestWork>().unwrap(),
            hub_gate: hub.gate,
            spoke_gate: spoke.gate.clone(),
            spoke: Writer::of(spoke.server.client()),
            spoke_world: spoke,
            agent: start(deps.clone()),
            deps,
        }
    }

    /// Stops the agent, and checks for leaked actors and unexpected panics.
    async fn end(self) {
        assert!(stop(&self.agent, Duration::from_secs(10)).await);
        self.spoke_world.assert_quiet(Duration::from_secs(1)).await;
    }

    /// Replaces the agent with a new one.
    async fn restart(&mut self) {
        assert!(stop(&self.agent, Duration::from_secs(10)).await);
        self.agent = start(self.deps.clone());
    }

    fn works(&self) -> Api<ManifestWork> {
        Api::namespaced(self.hub.clone(), CLUSTER)
    }

    async fn create_work(&self, name: &str, spec: Value) -> ManifestWork {
        let labels = json!({"test-label": "a", "test-label-2": "b"});
        self.create_labelled(name, labels, spec).await
    }

    /// Creates a work of a set in the namespace `default`.
    async fn create_in_set(&self, set: &str, name: &str, spec: Value) -> ManifestWork {
        let label = MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        let labels = json!({label: format!("default.{set}")});
        self.create_labelled(name, labels, spec).await
    }

    async fn create_labelled(&self, name: &str, labels: Value, spec: Value) -> ManifestWork {
        let work: ManifestWork = serde_json::from_str(
            &json!({
                "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
                "metadata": {"name": name, "labels": labels},
                "spec": spec,
            })
            .to_string(),
        )
        .unwrap();
        self.works()
            .create(&PostParams::default(), &work)
            .await
            .unwrap()
    }

    /// Replaces the whole spec.
    async fn edit_work(&self, name: &str, spec: Value) -> ManifestWork {
        // A merge patch keeps the fields that it omits.
        let mut patch = json!({"spec": {"deleteOption": null, "manifestConfigs": null}});
        for (key, value) in spec.as_object().unwrap() {
            patch["spec"][key] = value.clone();
        }
        self.patch_work(name, patch).await
    }

    async fn patch_work(&self, name: &str, patch: Value) -> ManifestWork {
        let params = PatchParams::default();
        self.works()
            .patch(name, &params, &Patch::Merge(&patch))
            .await
            .unwrap()
    }

    async fn patch_work_status(&self, name: &str, status: Value) {
        let patch = json!({ "status": status });
        let params = PatchParams::default();
        self.works()
            .patch_status(name, &params, &Patch::Merge(&patch))
            .await
            .unwrap();
    }

    /// Returns a work as JSON, even if it is malformed.
    async fn raw_work(&self, name: &str) -> Value {
        let client = Writer::of(self.hub.clone());
        client.get(work_target(name)).await.unwrap().unwrap()
    }

    async fn patch_raw_work(&self, name: &str, patch: Value) {
        let client = Writer::of(self.hub.clone());
        let _: Value = client.merge(work_target(name), &patch).await.unwrap();
    }

    async fn delete_work(&self, name: &str) {
        self.works()
            .delete(name, &DeleteParams::default())
            .await
            .unwrap();
    }

    /// Waits until the work satisfies `accept`, and returns it.
    async fn work(&self, name: &str, accept: impl Fn(&ManifestWork) -> bool) -> ManifestWork {
        self.work_within(TIMEOUT, name, accept).await
    }

    async fn work_within(
        &self,
        limit: Duration,
        name: &str,
        accept: impl Fn(&ManifestWork) -> bool,
    ) -> ManifestWork {
        eventually_within(
            limit,
            || async { self.works().get_opt(name).await.unwrap() },
            |work| work.as_ref().is_some_and(&accept),
        )
        .await
        .unwrap()
    }

    /// Waits until every manifest of the newest generation is applied and available.
    async fn settled(&self, name: &str) -> ManifestWork {
        self.work(name, |work| {
            has_condition(work, WORK_APPLIED, "True") && has_condition(work, WORK_AVAILABLE, "True")
        })
        .await
    }

    async fn work_gone(&self, name: &str) {
        self.work_gone_within(TIMEOUT, name).await;
    }

    async fn work_gone_within(&self, limit: Duration, name: &str) {
        eventually_within(
            limit,
            || async { self.works().get_opt(name).await.unwrap() },
            Option::is_none,
        )
        .await;
    }

    fn record_name(name: &str) -> String {
        applied_work_name(&hub_hash(HUB_ID), name)
    }

    /// Returns the record of a work.
    async fn record(&self, name: &str) -> Option<AppliedManifestWork> {
        let name = Self::record_name(name);
        crate::client::applied_work::get(&self.spoke, &name)
            .await
            .unwrap()
    }

    /// Returns the recorded objects as `resource/name`, in order.
    async fn recorded(&self, name: &str) -> Vec<String> {
        let record = self.record(name).await;
        let resources: Vec<AppliedManifestResourceMeta> = record
            .and_then(|record| record.status)
            .map(|status| status.applied_resources)
            .unwrap_or_default();
        resources
            .iter()
            .map(|resource| format!("{}/{}", resource.resource, resource.name))
            .collect()
    }

    async fn get(&self, target: Target<'_>) -> Option<Value> {
        self.spoke.get(target).await.unwrap()
    }

    /// Waits until an object on the cluster satisfies `accept`.
    async fn object(
        &self,
        target: Target<'_>,
        accept: impl Fn(Option<&Value>) -> bool,
    ) -> Option<Value> {
        eventually(|| self.get(target), |object| accept(object.as_ref())).await
    }

    async fn object_within(
        &self,
        limit: Duration,
        target: Target<'_>,
        accept: impl Fn(Option<&Value>) -> bool,
    ) -> Option<Value> {
        eventually_within(limit, || self.get(target), |object| accept(object.as_ref())).await
    }

    async fn merge(&self, target: Target<'_>, patch: Value) -> Value {
        self.spoke.merge(target, &patch).await.unwrap()
    }

    async fn set_status(&self, target: Target<'_>, status: Value) {
        let patch = json!({ "status": status });
        let _: Value = self.spoke.merge_status(target, &patch).await.unwrap();
    }

    /// Waits for an Event on the cluster.
    async fn event(&self, reason: &str, text: &str) {
        let events = Target {
            namespace: "",
            ..target("", "events", "")
        };
        let list = || async {
            self.spoke
                .list::<Value>(events, Detail::Full)
                .await
                .unwrap()
        };
        let is_it = |it: &Value| it["reason"] == reason && it["message"].to_string().contains(text);
        eventually(list, |all| all.iter().any(is_it)).await;
    }

    /// Sleeps long enough for at least `count` polls.
    async fn polls(&self, count: u32) {
        tokio::time::sleep(POLL * 2 * count).await;
    }
}

async fn start_cluster(builder: ApiServerBuilder, crds: Vec<CustomResourceDefinition>) -> World {
    let builder = builder.authorization(Authorization::Rbac);
    let world = World::start_with(builder, crds).await;
    // Lets other tasks run during each request, as on a real connection.
    world.gate.set_latency(Duration::ZERO);
    world
}

/// Polls until `probe` returns an accepted state. Panics with the last state on timeout.
async fn eventually<T, F>(probe: impl FnMut() -> F, accept: impl Fn(&T) -> bool) -> T
where
    T: std::fmt::Debug,
    F: Future<Output = T>,
{
    eventually_within(TIMEOUT, probe, accept).await
}

async fn eventually_within<T, F>(
    limit: Duration,
    probe: impl FnMut() -> F,
    accept: impl Fn(&T) -> bool,
) -> T
where
    T: std::fmt::Debug,
    F: Future<Output = T>,
{
    Wait::new(limit, Duration::from_millis(20))
        .until(probe, accept)
        .await
}

/// Returns whether a work's condition has this status for the newest generation.
fn has_condition(work: &ManifestWork, type_: &str, status: &str) -> bool {
    let Some(conditions) = work.status.as_ref().map(|status| &status.conditions) else {
        return false;
    };
    muster_api::conditions::find(conditions, type_).is_some_and(|condition| {
        condition.status == status && condition.observed_generation == work.metadata.generation
    })
}

fn status(work: &ManifestWork) -> &ManifestWorkStatus {
    work.status.as_ref().unwrap()
}

/// Returns the status of a condition of each manifest, in spec order.
fn manifest_statuses<'a>(work: &'a ManifestWork, type_: &str) -> Vec<&'a str> {
    let manifests = work
        .status
        .as_ref()
        .map(|status| &status.resource_status.manifests);
    manifests
        .into_iter()
        .flatten()
        .map(|manifest| status_of(&manifest.conditions, type_))
        .collect()
}

/// Returns the message of a manifest's condition.
fn message<'a>(work: &'a ManifestWork, ordinal: usize, type_: &str) -> &'a str {
    let manifest = &status(work).resource_status.manifests[ordinal];
    muster_api::conditions::find(&manifest.conditions, type_)
        .map(|condition| condition.message.as_str())
        .unwrap_or_default()
}

/// Returns the message of a work's condition, or an empty text.
fn work_message(work: &ManifestWork, type_: &str) -> String {
    let conditions = work.status.as_ref().map(|status| &status.conditions);
    let found = conditions.and_then(|all| muster_api::conditions::find(all, type_));
    found.map(|it| it.message.clone()).unwrap_or_default()
}

/// Gives all manifests of a spec an update strategy, as a set does.
fn with_default(mut spec: Value, strategy: &str) -> Value {
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {"group": "*", "resource": "*", "namespace": "*", "name": "*"},
        "updateStrategy": {"type": strategy, "serverSideApply": {"force": true}},
    }]);
    spec
}

/// Returns the feedback values of a manifest.
fn values(work: &ManifestWork, ordinal: usize) -> Vec<(&str, Value)> {
    let value = |value: &FeedbackValue| {
        let field = &value.value;
        let integer = field.integer.map(Value::from);
        let string = field.string.clone().map(Value::from);
        let boolean = field.boolean.map(Value::from);
        let raw = field.json_raw.as_deref().map(parse::<Value>);
        integer.or(string).or(boolean).or(raw).unwrap_or_default()
    };
    status(work)
        .resource_status
        .manifests
        .get(ordinal)
        .into_iter()
        .flat_map(|manifest| &manifest.status_feedback.values)
        .map(|feedback| (feedback.name.as_str(), value(feedback)))
        .collect()
}

fn parse<T: DeserializeOwned>(json: &str) -> T {
    serde_json::from_str(json).unwrap()
}

fn workload(manifests: impl Into<Vec<Value>>) -> Value {
    json!({"workload": {"manifests": manifests.into()}})
}

fn config_map(name: &str, data: Value) -> Value {
    let mut object = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "ns1", "name": name},
    });
    object["data"] = data;
    object
}

fn deployment(name: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"namespace": "ns1", "name": name},
        "spec": {
            "replicas": 1,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "c", "image": "example/web:1"}]},
            },
        },
    })
}

fn target<'a>(group: &'a str, resource: &'a str, name: &'a str) -> Target<'a> {
    Target {
        group,
        version: "v1",
        resource,
        namespace: "ns1",
        name,
    }
}

fn work_target(name: &str) -> Target<'_> {
    Target {
        namespace: CLUSTER,
        ..target("work.open-cluster-management.io", "manifestworks", name)
    }
}

fn cm(name: &str) -> Target<'_> {
    target("", "configmaps", name)
}

fn deploy(name: &str) -> Target<'_> {
    target("apps", "deployments", name)
}
