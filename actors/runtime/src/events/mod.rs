//! Records Kubernetes Events, which `kubectl describe` lists for an object.
//!
//! ```text
//! Recorder::record ► queue ──► series: repeated Events aggregate ──► API
//!                (bounded)     rate limits: per object and in total
//! ```
//!
//! Events are best effort: they are written once and nothing waits for them. Those over the limits
//! are dropped and counted. They use `core/v1`, which `kubectl describe` reads on every server.

mod expiry;
mod metrics;
mod series;

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, ObjectReference};
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::ObjectMeta;
use kube::{Api, Client, ResourceExt};
use muster_contract::event_draft::EventDraft;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, warn};

pub use expiry::expire;
pub use metrics::METRICS;
use series::{Series, Step, is_work};

use crate::supervision::{Io, Running};

/// The reporting component of an agent's Events.
pub const AGENT_COMPONENT: &str = "muster-agent";
/// Capacity of the queue. It fits a burst from a set with a few hundred clusters, which is about
/// what the rate limits admit.
const QUEUE_CAPACITY: usize = 256;
/// Slots of the queue that Events of works may not take.
const RESERVED: usize = 64;
/// How often the counts of repeated Events are written.
const FLUSH_INTERVAL: Duration = Duration::from_secs(10);

/// Records Events. Cheap to clone; stops when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Recorder(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    sender: mpsc::Sender<(ObjectReference, EventDraft)>,
    _task: Running<()>,
    _expiry: Option<Running<()>>,
}

/// The configuration of a [`Recorder`].
#[derive(Debug, Clone)]
pub struct Reporter {
    /// The reporting component, such as `muster-hub`.
    pub component: &'static str,
    /// Whether to delete Events older than an hour, for API servers that do not.
    pub prunes: bool,
}

impl Recorder {
    /// Starts a recorder on the workers.
    pub fn start(io: &Io, client: Client, reporter: Reporter) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let expiry = (reporter.prunes).then(|| io.run(expire(client.clone(), reporter.component)));
        let task = io.run(run(client, reporter, receiver));
        Self(Arc::new(Inner {
            sender,
            _task: task,
            _expiry: expiry,
        }))
    }

    /// Queues an Event for an object.
    pub fn record(&self, about: ObjectReference, draft: EventDraft) {
        let crowded = is_work(&about) && self.0.sender.capacity() <= RESERVED;
        if crowded || self.0.sender.try_send((about, draft)).is_err() {
            metrics::recorded("dropped");
        }
    }
}

/// Writes Events to the API server.
struct Writer {
    client: Client,
    reporter: Reporter,
    /// The last write error. Repeats are not logged as warnings.
    refused: Option<String>,
}

async fn run(
    client: Client,
    reporter: Reporter,
    mut receiver: mpsc::Receiver<(ObjectReference, EventDraft)>,
) {
    let mut series = Series::new();
    let mut flush = interval(FLUSH_INTERVAL);
    flush.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut writer = Writer {
        client,
        reporter,
        refused: None,
    };
    loop {
        tokio::select! {
            recorded = receiver.recv() => {
                let Some((about, draft)) = recorded else { return };
                match series.add(&about, draft, Timestamp::now()) {
                    Step::Create(event) => {
                        let created = writer.create(*event).await;
                        metrics::recorded(if created { "created" } else { "error" });
                    }
                    Step::Count => metrics::recorded("repeated"),
                    Step::Drop => metrics::recorded("dropped"),
                }
            }
            _ = flush.tick() => {
                for event in series.due() {
                    writer.update(event).await;
                }
            }
        }
    }
}

impl Writer {
    fn api(&self, event: &Event) -> Api<Event> {
        let namespace = event.metadata.namespace.as_deref().unwrap_or("default");
        Api::namespaced(self.client.clone(), namespace)
    }

    async fn create(&mut self, mut event: Event) -> bool {
        let component = self.reporter.component;
        event.reporting_component = Some(component.to_owned());
        event.source = Some(k8s_openapi::api::core::v1::EventSource {
            component: Some(component.to_owned()),
            host: None,
        });
        let result = self
            .api(&event)
            .create(&PostParams::default(), &event)
            .await;
        self.handle_response(result.map(|_| ()))
    }

    /// Writes a new count, and recreates the Event if it has expired.
    async fn update(&mut self, event: Event) {
        let patch = json!({"count": event.count, "lastTimestamp": event.last_timestamp,
            "message": event.message});
        let api = self.api(&event);
        let (name, patch) = (event.name_any(), Patch::Merge(patch));
        match api.patch(&name, &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => {
                self.create(event).await;
            }
            result => {
                self.handle_response(result.map(|_| ()));
            }
        }
    }

    fn handle_response(&mut self, result: kube::Result<()>) -> bool {
        match result {
            Ok(()) => {
                self.refused = None;
                true
            }
            Err(error) => {
                let text = muster_kubeclient::api_text::text(&error);
                if self.refused.as_ref() == Some(&text) {
                    debug!(error = text, "another Event write failed");
                } else {
                    warn!(error = text, "failed to write an Event");
                }
                self.refused = Some(text);
                false
            }
        }
    }
}

/// Returns the object reference for an Event.
pub fn reference(api_version: &str, kind: &str, meta: &ObjectMeta) -> ObjectReference {
    ObjectReference {
        api_version: Some(api_version.to_owned()),
        kind: Some(kind.to_owned()),
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        resource_version: None,
        field_path: None,
    }
}
