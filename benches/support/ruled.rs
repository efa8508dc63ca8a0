//! Fixtures for watch rules: a cluster with custom types, an agent, and a recording sink.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use anyhow::{Context, Result, ensure};
use futures::FutureExt;
use futures::future::BoxFuture;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client};
use muster_agent::{AgentDeps, AgentSettings, ClusterAgent};
use muster_api::rules::WatchRule;
use muster_apiserver::{ApiServer, Storage};
use muster_hub::register_cluster;
use muster_rules::sinks::{Sink, SinkError};
use muster_rules::{RuleSettings, RulesDeps, SinkFactory};
use muster_runtime::supervision::{Health, Io, Registry, stop};
use muster_watchrules::rule_events::{Event, QueueCapacity};
use muster_watchrules::watch_plan::WatchLimits;
use muster_watchrules::watch_rules::Exclusions;
use serde_json::json;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::fixtures::CLUSTER;
use super::servers;

/// Name of the sink that the rules of benches name.
pub const SINK: &str = "sink";
/// Namespace of all rules, and of what they watch.
pub const NAMESPACE: &str = "default";

const GROUP: &str = "bench.example.com";
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The poll interval for detecting opened and closed watches.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Plural of the `number`th type.
pub fn plural(number: usize) -> String {
    format!("things{number:02}")
}

/// The `number`th type, as the server counts its requests.
pub fn counted(number: usize) -> String {
    format!("{}.{GROUP}", plural(number))
}

fn kind(number: usize) -> String {
    format!("Thing{number:02}")
}

/// Objects of the `number`th type.
pub fn things(client: &Client, number: usize) -> Api<DynamicObject> {
    let gvk = GroupVersionKind::gvk(GROUP, "v1", &kind(number));
    let resource = ApiResource::from_gvk_with_plural(&gvk, &plural(number));
    Api::namespaced_with(client.clone(), NAMESPACE, &resource)
}

/// A cluster that knows rules and this many types, with this many objects of each.
pub async fn cluster(types: usize, objects: usize) -> Result<ApiServer> {
    let mut builder = ApiServer::builder().storage(Storage::Memory);
    for crd in [muster_api::crds::spoke(), muster_api::crds::rules()].concat() {
        builder = builder.crd(crd);
    }
    for number in 0..types {
        let (plural, kind) = (plural(number), kind(number));
        let crd = json!({"metadata": {"name": counted(number)},
            "spec": {"group": GROUP, "scope": "Namespaced",
                "names": {"plural": plural, "singular": kind.to_lowercase(), "kind": kind},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema":
                    {"openAPIV3Schema": {"type": "object",
                        "x-kubernetes-preserve-unknown-fields": true}}}]}});
        builder = builder.crd(serde_json::from_value(crd)?);
    }
    let api = builder.build().await?;
    for number in 0..types {
        let things = things(&api.client(), number);
        for object in 0..objects {
            let object = json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind(number),
                "metadata": {"name": format!("thing-{object:03}")},
                "data": {"key": "value".repeat(20)}});
            let object: DynamicObject = serde_json::from_value(object)?;
            things.create(&PostParams::default(), &object).await?;
        }
    }
    Ok(api)
}

fn rules(client: &Client) -> Api<WatchRule> {
    Api::namespaced(client.clone(), NAMESPACE)
}

/// A rule for these resources, of whichever group has them.
pub fn rule(name: &str, resources: &[String]) -> Result<WatchRule> {
    Ok(serde_json::from_value(json!({
        "apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule",
        "metadata": {"namespace": NAMESPACE, "name": name},
        "spec": {"destination": SINK, "rules": [{"resources": resources}]}}))?)
}

/// Creates the rule, or replaces what it selects.
pub async fn put_rule(client: &Client, name: &str, resources: &[String]) -> Result<()> {
    let mut rule = serde_json::to_value(rule(name, resources)?)?;
    if let Some(rule) = rule.as_object_mut() {
        rule.remove("status");
    }
    let params = PatchParams::apply("bench").force();
    rules(client)
        .patch(name, &params, &Patch::Apply(&rule))
        .await?;
    Ok(())
}

/// Deletes it.
pub async fn delete_rule(client: &Client, name: &str) -> Result<()> {
    rules(client).delete(name, &DeleteParams::default()).await?;
    Ok(())
}

/// Polls the server until the condition holds.
pub async fn until(api: &ApiServer, what: &str, so: impl Fn(&ApiServer) -> bool) -> Result<()> {
    let passes = async {
        while !so(api) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let waited = tokio::time::timeout(WAIT_TIMEOUT, passes).await;
    waited.with_context(|| format!("waited {WAIT_TIMEOUT:?} for {what}"))
}

/// How often each of these types has been watched so far.
pub fn watched(api: &ApiServer, types: impl Iterator<Item = usize>) -> Vec<u64> {
    let stats = api.stats();
    types
        .map(|number| stats.count("watch", &counted(number)))
        .collect()
}

/// Rules with the settings of muster's defaults, but for the debounce, and their sink.
pub fn rules_of(debounce: Duration, sink: Arc<dyn SinkFactory>) -> RulesDeps {
    RulesDeps {
        settings: RuleSettings {
            debounce,
            debounce_max: debounce * 3 / 2,
            heartbeat: Duration::from_secs(30),
            wholesale: true,
            room: QueueCapacity::default(),
            never_watch: Exclusions::default(),
            data_dir: None,
            discovery_limit: Duration::from_secs(15),
        },
        sinks: BTreeMap::from([(SINK.to_owned(), sink)]),
    }
}

/// A sink that forwards its events to a channel.
#[derive(Debug, Clone)]
struct ChannelSink(UnboundedSender<Event>);

impl SinkFactory for ChannelSink {
    fn create(&self, _: &str, _: bool) -> Box<dyn Sink> {
        Box::new(self.clone())
    }
}

impl Sink for ChannelSink {
    fn deliver<'a>(&'a mut self, events: &'a [Event]) -> BoxFuture<'a, Result<(), SinkError>> {
        for event in events {
            let _ = self.0.send(event.clone()); // nobody listens: the bench is over
        }
        std::future::ready(Ok(())).boxed()
    }
}

/// An agent with rules, in this process.
pub struct RuleAgent {
    /// Its cluster.
    pub api: ApiServer,
    /// A client of it.
    pub client: Client,
    /// The events that its sink received.
    pub delivered: UnboundedReceiver<Event>,
    agent: Addr<ClusterAgent>,
    registry: Registry,
    _hub: ApiServer,
}

impl RuleAgent {
    /// Starts it on this cluster, with this many watches at most.
    pub async fn start(api: ApiServer, debounce: Duration, max_watches: usize) -> Result<Self> {
        let hub = servers::hub_api().await?;
        register_cluster(&hub.client(), CLUSTER, &[].into()).await?;
        let (client, registry) = (api.client(), Registry::new());
        let (ear, delivered) = unbounded_channel();
        let agent = muster_agent::start(AgentDeps {
            unthrottled: None,
            cluster: CLUSTER.into(),
            hub: hub.client(),
            hub_link: None,
            hub_id: "loopback".to_owned(),
            agent_id: None,
            rules: Some(rules_of(debounce, Arc::new(ChannelSink(ear)))),
            spoke: client.clone(),
            settings: AgentSettings {
                watch: WatchLimits {
                    max_watches,
                    ..WatchLimits::default()
                },
                ..AgentSettings::default()
            },
            io: Io::current(),
            registry: registry.clone(),
            health: Health::new(),
        });
        Ok(Self {
            api,
            client,
            delivered,
            agent,
            registry,
            _hub: hub,
        })
    }

    /// Polls its cluster until the condition holds.
    pub async fn until(&self, what: &str, so: impl Fn(&ApiServer) -> bool) -> Result<()> {
        until(&self.api, what, so).await
    }

    /// Stops it.
    pub async fn end(self) -> Result<()> {
        let ended = stop(&self.agent, Duration::from_secs(20)).await;
        ensure!(ended, "the agent does not end");
        let ended = self.registry.ended(Duration::from_secs(5)).await;
        ended.map_err(|left| anyhow::anyhow!("still there: {left:?}"))
    }
}
