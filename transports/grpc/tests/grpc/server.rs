//! Calls and streams of the server, with a test in place of the hub's source.

use std::time::Duration;

use muster_cloudevents::bus::{Bus, BusEvent, Connection, PublishError, Session};
use muster_cloudevents::extension::{RESOURCE_ID, RESOURCE_VERSION, SEQUENCE_ID};
use muster_cloudevents::presence::Presence;
use muster_cloudevents::{Event, Message, Outgoing};
use muster_grpc::client::GrpcOptions;
use muster_grpc::codec::MAX_ATTRIBUTES;
use muster_grpc::proto::{
    Attribute, AttributeValue, CloudEvent, HEARTBEAT, PublishRequest, Value, header,
};
use muster_grpc::server::ServerOptions;
use prost::Message as _;
use serde_json::json;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::site::{BUNDLES, Peer, Site, event, fails, fails_with, request};
use crate::soon;

pub(crate) struct Source(pub(crate) Connection);

impl Source {
    pub(crate) fn open(site: &Site) -> Self {
        Self(site.agents.open(Session::default()))
    }

    pub(crate) async fn send(
        &self,
        cluster: &str,
        id: &str,
        bytes: usize,
    ) -> Result<(), PublishError> {
        let spec = event(&format!("{BUNDLES}.spec.update_request"), cluster).with(RESOURCE_ID, id);
        let message = spec.with_json(vec![b'1'; bytes]).into();
        soon(self.0.publisher.publish(Outgoing {
            topic: String::new(),
            message,
        }))
        .await
    }

    pub(crate) async fn next(&mut self) -> Event {
        loop {
            if let BusEvent::Message(mut delivery) = soon(self.0.events.recv()).await.unwrap() {
                return delivery.take().try_into().unwrap();
            }
        }
    }

    async fn sees(&mut self, cluster: &str, connected: bool) {
        let expected = Presence {
            cluster: cluster.into(),
            connected,
        };
        assert_eq!(Presence::read(&self.next().await).unwrap(), Some(expected));
    }

    /// Sends until the queue of a cluster is full.
    async fn fill(&self, cluster: &str) {
        for _ in 0..100 {
            match self.send(cluster, "filler", 1 << 20).await {
                Ok(()) => {}
                result => return assert_eq!(result, Err(PublishError::Busy)),
            }
        }
        panic!("the queue has no limit");
    }
}

pub(crate) fn status(cluster: &str) -> Event {
    let status = event(&format!("{BUNDLES}.status.update_request"), cluster);
    status
        .with(RESOURCE_ID, "one")
        .with(RESOURCE_VERSION, "3")
        .with(SEQUENCE_ID, "7")
}

fn text(key: &str, text: &str) -> Attribute {
    let value = Some(Value::Text(text.to_owned()));
    Attribute {
        key: key.to_owned(),
        value: Some(AttributeValue { value }),
    }
}

/// Rows 1 and 8.
#[tokio::test]
async fn a_subscription_gets_its_id_at_once_and_then_heartbeats() {
    let heartbeat = Some(Duration::from_millis(50));
    let site = Site::with(ServerOptions {
        heartbeat,
        ..ServerOptions::default()
    })
    .await;
    let (_source, peer) = (Source::open(&site), site.peer("edge-a").await);
    let response = soon(peer.0.subscribe(request(BUNDLES, "edge-a")))
        .await
        .unwrap();
    let ids: Vec<_> = response
        .metadata()
        .get_all(header::SUBSCRIPTION_ID)
        .iter()
        .collect();
    assert!(matches!(ids[..], [id] if id.len() == 36), "{ids:?}");
    let mut stream = response.into_inner();
    let mut next = async || soon(stream.message()).await.unwrap().unwrap();
    let (first, second) = (next().await, next().await);
    assert_ne!(first.id, second.id);
    let expected = CloudEvent {
        id: first.id.clone(),
        spec_version: "1.0".to_owned(),
        kind: HEARTBEAT.to_owned(),
        ..CloudEvent::default()
    };
    assert_eq!(first, expected);
}

/// Rows 2 and 3.
#[tokio::test]
async fn invalid_subscriptions_are_refused() {
    let site = Site::start().await;
    let peer = site.peer("edge-a").await;
    for (data_type, cluster, text) in [
        (
            BUNDLES,
            "",
            "invalid subscription request: missing cluster name",
        ),
        (
            "a.b",
            "edge-a",
            "invalid subscription request: invalid data type",
        ),
        ("a.b.c", "edge-a", "unsupported event type"),
        (
            BUNDLES,
            "edge-a/../b",
            "the cluster name is not a DNS label",
        ),
        (
            BUNDLES.trim_end_matches('s'),
            "edge-a",
            "in another dialect",
        ),
    ] {
        fails(
            peer.subscribe(data_type, cluster).await,
            Code::PermissionDenied,
            text,
        );
    }
}

/// Rows 12, 27 and 40.
#[tokio::test]
async fn invalid_events_are_refused() {
    let site = Site::with(ServerOptions {
        max_bytes: 10_000,
        ..ServerOptions::default()
    })
    .await;
    let peer = site.peer("edge-a").await;
    fails(
        soon(peer.0.publish(PublishRequest::default())).await,
        Code::InvalidArgument,
        "has no event",
    );
    let valid = CloudEvent::from(Message::from(status("edge-a")));
    for (attributes, text) in [
        (Vec::new(), "the event has no attributes"),
        (vec![Attribute::default()], "unsupported attribute type"),
        (
            vec![text("a", ""); MAX_ATTRIBUTES + 1],
            "more than 64 attributes",
        ),
    ] {
        fails(
            peer.send(CloudEvent {
                attributes,
                ..valid.clone()
            })
            .await,
            Code::InvalidArgument,
            text,
        );
    }
    let untyped = CloudEvent {
        kind: "status".to_owned(),
        ..valid
    };
    fails(
        peer.send(untyped).await,
        Code::InvalidArgument,
        "failed to parse cloud event type",
    );
    let large = status("edge-a").with_json(vec![b'1'; 10_000]);
    fails(
        peer.publish(large).await,
        Code::OutOfRange,
        "the limit is: 10000",
    );
    let mut unordered = status("edge-a");
    unordered.extensions.remove(SEQUENCE_ID);
    fails_with(
        peer.publish(unordered).await,
        400,
        "no extension sequenceid",
    );
}

/// Rows 14 and 16.
#[tokio::test]
async fn text_versions_and_structured_events_reach_the_source() {
    let site = Site::start().await;
    let (mut source, peer) = (Source::open(&site), site.peer("edge-a").await);
    let mut versioned = CloudEvent::from(Message::from(status("edge-a")));
    versioned.attributes.push(text("ce-resourceversion", "4"));
    let document = json!({"specversion": "1.0", "id": "1", "source": "agent", "type": versioned.kind,
        "clustername": "edge-a", "resourceid": "one", "resourceversion": 4, "sequenceid": "7"});
    let structured = CloudEvent {
        attributes: vec![text("contenttype", "application/cloudevents+json")],
        binary_data: document.to_string().into(),
        ..versioned.clone()
    };
    for event in [versioned, structured] {
        let (result, received) = tokio::join!(peer.send(event), source.next());
        result.unwrap();
        assert_eq!(received.require_integer(RESOURCE_VERSION), Ok(4));
    }
}

/// Row 15.
#[test]
fn text_data_is_no_data() {
    let mut encoded = CloudEvent::from(Message::from(status("edge-a"))).encode_to_vec();
    encoded.extend([7 << 3 | 2, 2, b'{', b'}']);
    let message = Message::try_from(CloudEvent::decode(&*encoded).unwrap()).unwrap();
    assert!(message.payload.is_empty());
}

/// Row 17.
#[tokio::test]
async fn every_agent_of_a_cluster_gets_its_events_and_the_last_one_ends_its_presence() {
    let site = Site::start().await;
    let mut source = Source::open(&site);
    let mut agents = Vec::new();
    for _ in 0..2 {
        agents.push(
            site.peer("edge-a")
                .await
                .subscribe(BUNDLES, "edge-a")
                .await
                .unwrap(),
        );
        source.sees("edge-a", true).await;
    }
    source.send("edge-b", "elsewhere", 1).await.unwrap();
    source.send("edge-a", "one", 1).await.unwrap();
    while let Some(mut agent) = agents.pop() {
        assert_eq!(agent.next().await.get(RESOURCE_ID), Some("one"));
        drop(agent);
        source.sees("edge-a", !agents.is_empty()).await;
    }
}

#[tokio::test]
async fn a_fifth_subscription_of_a_user_replaces_the_first() {
    let site = Site::start().await;
    let (source, peer) = (Source::open(&site), site.peer("edge-a").await);
    let mut agents = Vec::new();
    for _ in 0..5 {
        agents.push(peer.subscribe(BUNDLES, "edge-a").await.unwrap());
    }
    source.send("edge-a", "one", 1).await.unwrap();
    agents[0].ends(Code::Unavailable, "was replaced").await;
    agents[1].next().await;
}

/// Row 23.
#[tokio::test]
async fn nothing_is_answered_before_the_source_has_its_works() {
    let site = Site::start().await;
    let peer = site.peer("edge-a").await;
    let (resync, subscription) = tokio::join!(
        peer.resync(BUNDLES, "edge-a", &[("one", 1)]),
        peer.subscribe(BUNDLES, "edge-a")
    );
    fails(resync, Code::Unavailable, "has not listed its works");
    fails(subscription, Code::Unavailable, "has not listed its works");
}

/// Row 37.
#[tokio::test]
async fn an_event_over_the_limit_of_the_agent_is_reported_to_the_source() {
    let site = Site::start().await;
    let source = Source::open(&site);
    let peer = Peer::connect(GrpcOptions {
        max_bytes: 4 << 20,
        ..site.options("edge-a")
    })
    .await;
    let mut agent = peer.subscribe(BUNDLES, "edge-a").await.unwrap();
    let error = source.send("edge-a", "large", 5 << 20).await.unwrap_err();
    assert!(
        matches!(
            error,
            PublishError::TooLarge {
                limit: 4_194_304,
                ..
            }
        ),
        "{error}"
    );
    source.send("edge-a", "small", 1).await.unwrap();
    assert_eq!(agent.next().await.get(RESOURCE_ID), Some("small"));
}

/// Row 38.
#[tokio::test]
async fn an_agent_that_does_not_read_holds_back_nobody() {
    let site = Site::start().await;
    let mut source = Source::open(&site);
    let subscribe = async |cluster| {
        site.peer(cluster)
            .await
            .subscribe(BUNDLES, cluster)
            .await
            .unwrap()
    };
    let (stuck, mut other) = (site.peer("edge-a").await, subscribe("edge-b").await);
    let mut unread = stuck.subscribe(BUNDLES, "edge-a").await.unwrap();
    source.fill("edge-a").await;
    source.send("edge-b", "other", 1).await.unwrap();
    assert_eq!(other.next().await.get(RESOURCE_ID), Some("other"));
    let taken = async { while source.next().await.get(RESOURCE_ID) != Some("one") {} };
    tokio::join!(stuck.publish(status("edge-a")), taken)
        .0
        .unwrap();

    // Its successor does not wait for it either.
    let mut successor = subscribe("edge-a").await;
    for _ in 0..8 {
        source.send("edge-a", "next", 1 << 20).await.unwrap();
        assert_eq!(successor.next().await.get(RESOURCE_ID), Some("next"));
    }
    let end = loop {
        if let Err(status) = soon(unread.0.message()).await {
            break status;
        }
    };
    assert!(end.message().contains("fell behind"), "{end:?}");
}

/// Rows 7 and 39.
#[tokio::test]
async fn a_stop_ends_subscriptions_and_does_not_wait_for_a_stuck_one() {
    let mut site = Site::start().await;
    let source = Source::open(&site);
    let mut agent = site
        .peer("edge-a")
        .await
        .subscribe(BUNDLES, "edge-a")
        .await
        .unwrap();
    let _stuck = site
        .peer("edge-b")
        .await
        .subscribe(BUNDLES, "edge-b")
        .await
        .unwrap();
    source.fill("edge-b").await;
    site.server.stop();
    agent.ends(Code::Unavailable, "the hub is stopping").await;
    soon(&mut site.serving).await.unwrap();
}

#[tokio::test]
async fn subscriptions_end_with_their_source() {
    let site = Site::start().await;
    let source = Source::open(&site);
    let mut agent = site
        .peer("edge-a")
        .await
        .subscribe(BUNDLES, "edge-a")
        .await
        .unwrap();
    drop(source);
    agent.ends(Code::Unavailable, "subscribe again").await;
}

async fn health(options: GrpcOptions) -> ServingStatus {
    let origin = format!("https://{}", options.url).parse().unwrap();
    let mut client = HealthClient::with_origin(Peer::connect(options).await.0, origin);
    soon(client.check(HealthCheckRequest::default()))
        .await
        .unwrap()
        .into_inner()
        .status()
}

#[tokio::test]
async fn a_hub_on_standby_relays_to_the_leader() {
    let site = Site::start().await;
    assert_eq!(health(site.anonymous()).await, ServingStatus::NotServing);
    let (source, (standby, address)) = (Source::open(&site), site.standby().await);
    let at_standby = |options| GrpcOptions {
        url: address.to_string(),
        ..options
    };
    let identity = muster_cloudevents::bus::tls::Pem::Data(site.certificate("edge-a", 600));
    let subscribe = async || {
        let peer = Peer::connect(at_standby(site.with_identity(identity.clone()))).await;
        peer.subscribe(BUNDLES, "edge-a").await
    };
    assert_eq!(
        health(at_standby(site.anonymous())).await,
        ServingStatus::NotServing
    );
    fails(subscribe().await, Code::Unavailable, "knows no leader");

    standby.follow(Some(site.address));
    assert_eq!(
        health(at_standby(site.anonymous())).await,
        ServingStatus::Serving
    );
    let mut agent = subscribe().await.unwrap();
    source.send("edge-a", "one", 1).await.unwrap();
    agent.next().await;
    standby.set_leading(true);
    assert!(soon(agent.0.message()).await.is_err());
}
