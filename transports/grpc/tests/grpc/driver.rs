//! The driver against servers other than muster's.

use std::time::Duration;

use muster_cloudevents::bus::{Connection, PublishError};
use muster_cloudevents::extension::{DELETION_TIMESTAMP, RESOURCE_VERSION};
use muster_cloudevents::{Event, Message, Outgoing};
use muster_grpc::client::{Grpc, GrpcOptions};
use muster_grpc::proto::CloudEvent;
use muster_workqueue::Retry;
use tonic::Status;

use crate::scripted::{Scripted, delivery, lost, open};
use crate::site::{BUNDLES, event};
use crate::soon;

fn spec() -> Event {
    event(&format!("{BUNDLES}.spec.update_request"), "cluster1")
}

fn wire(event: Event) -> CloudEvent {
    Message::from(event).into()
}

async fn publish(connection: &Connection, event: Event) -> Result<(), PublishError> {
    let outgoing = Outgoing {
        topic: "hub".to_owned(),
        message: event.into(),
    };
    soon(connection.publisher.publish(outgoing)).await
}

/// Row 4.
#[tokio::test]
async fn a_subscription_without_an_id_is_given_up() {
    let mut server = Scripted::start().await;
    let mut connection = server.open();
    let _silent = server.accept(false).await;
    lost(&mut connection, "no subscription-id in header").await;
    let (_, stream) = server.accept(false).await;
    stream
        .send(Err(Status::internal("the true cause")))
        .unwrap();
    lost(&mut connection, "the true cause").await;
}

/// Rows 5, 30 and 31.
#[tokio::test]
async fn a_rejection_is_shown_and_retried_with_backoff() {
    let mut server = Scripted::start().await;
    let (mut connection, mut pauses) = (server.open(), Vec::new());
    for _ in 0..4 {
        server
            .reject(Status::permission_denied("not accepted"))
            .await;
        pauses.push(
            lost(
                &mut connection,
                "failed to subscribe: PermissionDenied: not accepted",
            )
            .await,
        );
    }
    assert!(pauses[3] > 2 * pauses[0], "{pauses:?}");
    assert_eq!(
        publish(&connection, spec()).await,
        Err(PublishError::NotConnected)
    );
    server.subscribed(&mut connection).await;
    let mut nowhere = open(GrpcOptions::new("127.0.0.1:1"), "cluster1");
    lost(&mut nowhere, "failed to connect to 127.0.0.1:1").await;
}

/// Row 6.
#[tokio::test]
async fn any_end_of_the_stream_leads_to_a_new_subscription() {
    let mut server = Scripted::start().await;
    let mut connection = server.open();
    drop(server.subscribed(&mut connection).await);
    lost(&mut connection, "the server ended the subscription").await;
    for status in [
        Status::unavailable("stopping"),
        Status::cancelled("stopping"),
    ] {
        server
            .subscribed(&mut connection)
            .await
            .send(Err(status))
            .unwrap();
        lost(&mut connection, "stopping").await;
    }
    server.subscribed(&mut connection).await;
}

/// Rows 9 and 22.
#[tokio::test]
async fn heartbeats_unversioned_deletions_and_malformed_events_are_not_delivered() {
    let mut server = Scripted::start().await;
    let mut connection = server.open();
    let stream = server.subscribed(&mut connection).await;
    let deletion = spec().with(DELETION_TIMESTAMP, "2026-01-02T03:04:05Z");
    let versioned = deletion.clone().with(RESOURCE_VERSION, "3");
    let malformed = CloudEvent {
        attributes: Vec::new(),
        ..wire(spec())
    };
    for event in [
        CloudEvent::heartbeat(),
        wire(deletion),
        malformed,
        wire(versioned.clone()),
    ] {
        stream.send(Ok(event)).unwrap();
    }
    assert_eq!(
        Event::try_from(delivery(&mut connection).await.take()),
        Ok(versioned)
    );
}

/// Rows 9 and 10.
#[tokio::test]
async fn only_heartbeats_keep_a_stream_alive() {
    let mut server = Scripted::start().await;
    let limit = Duration::from_secs(2);
    server.options.heartbeat_timeout = Some(limit);
    let mut connection = server.open();
    let stream = server.subscribed(&mut connection).await;
    let mut ticks = tokio::time::interval(limit / 20);
    for _ in 0..30 {
        ticks.tick().await;
        stream.send(Ok(CloudEvent::heartbeat())).unwrap();
    }
    assert!(connection.events.is_empty());
    tokio::spawn(async move {
        while stream.send(Ok(wire(spec()))).is_ok() {
            ticks.tick().await;
        }
    });
    soon(lost(
        &mut connection,
        "stream timeout: no heartbeat received for 2s",
    ))
    .await;
}

#[tokio::test]
async fn ocms_server_gets_resync_responses_as_updates_and_no_presence() {
    let mut server = Scripted::start().await;
    let mut connection = server.open();
    let _stream = server.subscribed(&mut connection).await;
    let presence = Outgoing {
        topic: String::new(),
        message: spec().into(),
    };
    soon(connection.publisher.publish_retained(presence))
        .await
        .unwrap();
    let status = event(&format!("{BUNDLES}.status.resync_response"), "cluster1");
    let (result, received) = tokio::join!(publish(&connection, status), server.answer(Ok(())));
    assert_eq!(
        (result, received.kind),
        (Ok(()), format!("{BUNDLES}.status.update_request"))
    );
}

/// Row 37.
#[tokio::test]
async fn large_events_arrive_and_a_refused_one_fails_alone() {
    let mut server = Scripted::start().await;
    let mut connection = server.open();
    let stream = server.subscribed(&mut connection).await;
    let large = spec().with_json(vec![b'1'; 5 << 20]);
    let error = publish(&connection, large.clone()).await.unwrap_err();
    assert!(matches!(error, PublishError::TooLarge { .. }), "{error}");
    for (status, retry) in [
        (
            Status::resource_exhausted("grpc: received message larger than max"),
            Retry::Never,
        ),
        (Status::invalid_argument("failed to convert"), Retry::Never),
        (Status::permission_denied("access denied"), Retry::Backoff),
        (Status::unavailable("later"), Retry::Backoff),
    ] {
        let (result, _) = tokio::join!(publish(&connection, spec()), server.answer(Err(status)));
        assert_eq!(result.unwrap_err().retry(), retry);
    }
    stream.send(Ok(wire(large))).unwrap();
    assert_eq!(
        delivery(&mut connection).await.message.payload.len(),
        5 << 20
    );
}

#[tokio::test]
async fn a_publish_without_an_answer_causes_a_reconnect() {
    let mut server = Scripted::start().await;
    let limit = Duration::from_millis(100);
    server.options.publish_timeout = limit;
    let mut connection = server.open();
    let _stream = server.subscribed(&mut connection).await;
    assert_eq!(
        publish(&connection, spec()).await,
        Err(PublishError::TimedOut(limit))
    );
    lost(&mut connection, "the server did not answer a publish").await;
    server.subscribed(&mut connection).await;
}

#[tokio::test]
async fn a_server_that_sends_no_headers_is_given_up() {
    let mut server = Scripted::start().await;
    server.options.dial_timeout = Duration::from_millis(100);
    lost(&mut server.open(), "failed to subscribe within 100ms").await;
}

#[test]
fn unusable_options_fail_at_once() {
    for (yaml, message) in [
        ("url: https://hub:8090/", "is not HOST:PORT"),
        ("url: hub", "is not HOST:PORT"),
        ("url: hub:1\ncaFile: /no/ca", "failed to read the CA /no/ca"),
        (
            "url: hub:1\ncaFile: /no/ca\ntokenFile: /no/token",
            "failed to read the token /no/token",
        ),
        (
            "url: hub:1\ncaFile: /no/ca\ntoken: \"a\\nb\"",
            "invalid characters",
        ),
    ] {
        let options = GrpcOptions::read(yaml).unwrap();
        let error = Grpc::new(options, "edge", &BUNDLES.parse().unwrap()).unwrap_err();
        assert!(error.to_string().contains(message), "{yaml}: {error}");
    }
}
