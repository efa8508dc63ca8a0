//! The sink `mqtt`: a CloudEvent for each event, in binary mode, with QoS 1.
//!
//! | Attribute | Value |
//! |---|---|
//! | `type` | `dev.muster.rules.v1alpha1.create`, `….update`, `….delete` |
//! | `source` | `muster/clusters/<cluster>` |
//! | `subject` | `apps/v1/deployments ns1/web` |
//! | `id` | unique per `source`; unchanged on a retry |
//! | `sequence` | the CloudEvents extension; increases within one run of the agent |
//! | `clustername`, `resourceid`, `resourceversion` | cluster, uid, resource version |
//!
//! The data is the `log` sink's line without time, sequence and cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use muster_api::ClusterName;
use muster_cloudevents::bus::{Bus, Connection, PublishError, Publisher, Session};
use muster_cloudevents::{Extensions, Message, Outgoing};
use muster_metrics::Metric;
use muster_watchrules::rule_events::{Event, Operation};
use muster_workqueue::Retry;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::body::Body;
use super::secrets::refused_in_plain;
use super::sink::{Sink, SinkError, SinkFactory};

pub(super) const SKIPPED: Metric = Metric::counter(
    "muster_rule_mqtt_left_out_total",
    "Events that an mqtt sink skipped because the broker would never take them.",
);

/// Maximum number of unacknowledged messages.
const IN_FLIGHT: usize = 64;

/// Publishes the events of one cluster.
struct MqttSink {
    cluster: ClusterName,
    /// Keeps event IDs unique across restarts.
    run_id: uuid::Uuid,
    topic: String,
    /// `None` if the cluster has no broker. Every delivery then fails.
    bus: Option<Arc<dyn Bus>>,
    open: Option<OpenConnection>,
}

/// Creates `mqtt` sinks.
pub struct MqttSinks {
    topic: String,
    /// One bus per cluster, because client IDs must be unique at a broker.
    buses: BTreeMap<String, Arc<dyn Bus>>,
    plain_secrets: bool,
}

impl MqttSinks {
    /// Creates a factory. Each sink replaces `{cluster}` in `topic` and uses its cluster's bus.
    pub fn new(topic: impl Into<String>, buses: BTreeMap<String, Arc<dyn Bus>>) -> Self {
        let topic = topic.into();
        Self {
            topic,
            buses,
            plain_secrets: false,
        }
    }

    /// Sets whether Secrets are published unencrypted instead of being refused.
    #[must_use]
    pub fn plain_secrets(self, plain_secrets: bool) -> Self {
        Self {
            plain_secrets,
            ..self
        }
    }
}

impl std::fmt::Debug for MqttSinks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MqttSinks")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl SinkFactory for MqttSinks {
    fn create(&self, cluster: &str, _: bool) -> Box<dyn Sink> {
        let bus = self.buses.get(cluster).cloned();
        Box::new(MqttSink::new(cluster, &self.topic, bus))
    }

    fn refuses(&self) -> Vec<((&str, &str), &str)> {
        refused_in_plain(self.plain_secrets)
    }
}

/// A connection to the broker that reconnects by itself.
struct OpenConnection {
    publisher: Publisher,
    /// Drains the connection's events, which the sink does not need.
    _events: AbortOnDropHandle<()>,
}

impl std::fmt::Debug for MqttSink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MqttSink")
            .field("cluster", &self.cluster)
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl MqttSink {
    /// Creates a sink. It connects on the first delivery.
    fn new(cluster: impl Into<ClusterName>, topic: &str, bus: Option<Arc<dyn Bus>>) -> Self {
        let cluster = cluster.into();
        Self {
            topic: topic.replace("{cluster}", &cluster),
            cluster,
            run_id: uuid::Uuid::new_v4(),
            bus,
            open: None,
        }
    }

    fn publisher(&mut self) -> Result<Publisher, SinkError> {
        if let Some(open) = &self.open {
            return Ok(open.publisher.clone());
        }
        let bus = self.bus.as_ref();
        let bus = bus.ok_or_else(|| SinkError::new(format!("no broker for {}", self.cluster)))?;
        let Connection {
            publisher,
            mut events,
        } = bus.open(Session::default());
        let drained = tokio::spawn(async move { while events.recv().await.is_some() {} });
        self.open = Some(OpenConnection {
            publisher: publisher.clone(),
            _events: AbortOnDropHandle::new(drained),
        });
        Ok(publisher)
    }

    fn outgoing(&self, event: &Event) -> serde_json::Result<Outgoing> {
        let stamp = muster_cloudevents::Stamp {
            id: format!("{}-{}", self.run_id, event.sequence),
            time: event.seen,
        };
        let operation = match event.operation {
            Operation::Create => "create",
            Operation::Update => "update",
            Operation::Delete => "delete",
        };
        let mut cloud_event = muster_cloudevents::Event {
            id: stamp.id,
            source: format!("muster/clusters/{}", self.cluster),
            kind: format!("dev.muster.rules.v1alpha1.{operation}"),
            time: Some(stamp.time.to_string()),
            content_type: None,
            extensions: Extensions::default(),
            data: bytes::Bytes::new(),
        }
        .with("subject", event.key.to_string())
        // The extension requires lexicographic order.
        .with("sequence", format!("{:020}", event.sequence))
        .with("clustername", &*self.cluster)
        .with_json(serde_json::to_vec(&Body::of(event)?)?);
        if event.version > 0 {
            cloud_event = cloud_event
                .with("resourceid", &*event.uid)
                .with("resourceversion", event.version.to_string());
        }
        Ok(Outgoing {
            topic: self.topic.clone(),
            message: Message::from(&cloud_event),
        })
    }
}

/// Skips an event that the broker would never take, because retrying it would block the others.
async fn publish(to: &Publisher, outgoing: Outgoing, event: &Event) -> Result<(), PublishError> {
    match to.publish(outgoing).await {
        Err(error) if error.retry() == Retry::Never => {
            warn!(object = %event.key, %error, "event not published");
            metrics::counter!(SKIPPED.name).increment(1);
            Ok(())
        }
        result => result,
    }
}

impl Sink for MqttSink {
    fn deliver<'a>(&'a mut self, events: &'a [Event]) -> BoxFuture<'a, Result<(), SinkError>> {
        async move {
            let publisher = self.publisher()?;
            let outgoing: Result<Vec<Outgoing>, _> =
                events.iter().map(|event| self.outgoing(event)).collect();
            let outgoing = outgoing
                .map_err(|error| SinkError::new(format!("failed to encode event: {error}")))?;
            stream::iter(outgoing.into_iter().enumerate())
                .map(|(index, outgoing)| publish(&publisher, outgoing, &events[index]))
                .buffered(IN_FLIGHT)
                .try_for_each(|()| async { Ok(()) })
                .await
                .map_err(|error| SinkError::new(error.to_string()))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use muster_cloudevents::bus::{BusEvent, Loopback, Publish};
    use serde_json::{Value, json};

    use super::super::body;
    use super::*;

    fn event(sequence: u64, operation: Operation) -> Event {
        let object = (operation != Operation::Delete).then_some(r#"{"a":1}"#);
        Event {
            sequence,
            ..body::tests::event(operation, object)
        }
    }

    /// A broker that takes payloads of up to 1,000 bytes, and counts them.
    struct Small(Arc<AtomicUsize>);

    impl Publish for Small {
        fn publish(&self, it: Outgoing, _: bool) -> BoxFuture<'_, Result<(), PublishError>> {
            let (topic, bytes, limit) = (it.topic, it.message.payload.len(), 1_000);
            self.0
                .fetch_add(usize::from(bytes <= limit), Ordering::Relaxed);
            let error = (bytes > limit).then_some(PublishError::TooLarge {
                topic,
                bytes,
                limit,
            });
            std::future::ready(error.map_or(Ok(()), Err)).boxed()
        }
    }

    #[tokio::test]
    async fn an_event_that_is_too_large_blocks_no_other() {
        let (mut sink, taken) = (MqttSink::new("c1", "rules", None), Arc::default());
        sink.open = Some(OpenConnection {
            publisher: Publisher::new(Small(Arc::clone(&taken))),
            _events: AbortOnDropHandle::new(tokio::spawn(async {})),
        });
        let large = json!({"a": "x".repeat(1_000)}).to_string();
        let mut events = vec![body::tests::event(Operation::Update, Some(&large))];
        events.extend((1..=100).map(|number| event(number, Operation::Update)));
        sink.deliver(&events).await.unwrap();
        assert_eq!(taken.load(Ordering::Relaxed), 100);
    }

    #[tokio::test]
    async fn each_event_is_a_cloud_event_in_order() {
        let bus = Arc::new(Loopback::new());
        let mut subscriber = bus.open(Session {
            filters: vec!["rules/+".to_owned()],
            will: None,
        });
        let mut sink = MqttSink::new("c1", "rules/{cluster}", Some(bus));
        let events = [event(1, Operation::Update), event(2, Operation::Delete)];
        sink.deliver(&events).await.unwrap();
        sink.deliver(&events[..1]).await.unwrap();
        let mut received = Vec::new();
        while received.len() < 3 {
            match subscriber.events.recv().await.unwrap() {
                BusEvent::Message(delivery) => {
                    assert_eq!(delivery.topic, "rules/c1");
                    let event = muster_cloudevents::Event::try_from(delivery.message.clone());
                    received.push(event.unwrap());
                }
                BusEvent::Subscribed => {}
                BusEvent::Lost { reason, .. } => panic!("{reason}"),
            }
        }
        let update = &received[0];
        assert_eq!(update.kind, "dev.muster.rules.v1alpha1.update");
        assert_eq!(update.source, "muster/clusters/c1");
        assert_eq!(update.time.as_deref(), Some("1970-01-01T00:00:00Z"));
        for (name, value) in [
            ("subject", "apps/v1/deployments ns1/web"),
            ("sequence", "00000000000000000001"),
            ("clustername", "c1"),
            ("resourceid", "u-1"),
            ("resourceversion", "41"),
        ] {
            assert_eq!(update.get(name), Some(value), "{name}");
        }
        let data = |event: &muster_cloudevents::Event| -> Value {
            serde_json::from_slice(&event.data).unwrap()
        };
        let common = json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "resource": "deployments", "namespace": "ns1", "name": "web", "rules": ["ns1/all"]});
        let with = |more: Value| {
            let mut all = common.clone();
            let more = more.as_object().unwrap().clone();
            all.as_object_mut().unwrap().extend(more);
            all
        };
        let object = json!({"a": 1});
        let expected = with(
            json!({"operation": "UPDATE", "object": object, "uid": "u-1",
            "resourceVersion": "41"}),
        );
        assert_eq!(data(update), expected);
        assert_eq!(data(&received[1]), with(json!({"operation": "DELETE"})));
        assert_eq!(received[1].get("resourceid"), None);
        // A retried event keeps its ID.
        assert_eq!(received[2].id, update.id);
        assert_ne!(received[1].id, update.id);
    }
}
