//! The MQTT driver against a broker with unannounced limits.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use mqtt5_protocol::packet::connack::ConnAckPacket;
use mqtt5_protocol::packet::disconnect::DisconnectPacket;
use mqtt5_protocol::packet::puback::PubAckPacket;
use mqtt5_protocol::packet::publish::PublishPacket;
use mqtt5_protocol::packet::suback::{SubAckPacket, SubAckReasonCode};
use mqtt5_protocol::packet::{FixedHeader, MqttPacket, Packet};
use mqtt5_protocol::{QoS, ReasonCode};
use muster_cloudevents::bus::{
    Bus, BusEvent, Connection, Mqtt, MqttOptions, PublishError, Session,
};
use muster_cloudevents::{Message, Outgoing};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(45);

/// A broker that announces no limits in its CONNACK, but disconnects on oversized messages.
struct Broker {
    address: String,
    connections: Arc<AtomicUsize>,
    /// Number of oversized messages received.
    large: Arc<AtomicUsize>,
}

/// How the broker ends a connection on an oversized message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Close {
    WithReason,
    Silently,
}

/// Starts a broker that sends `sends` messages to each subscriber, ignoring Receive Maximum.
async fn broker(limit: usize, sends: usize, close: Close) -> Broker {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let broker = Broker {
        address: listener.local_addr().unwrap().to_string(),
        connections: Arc::default(),
        large: Arc::default(),
    };
    let (connections, large) = (Arc::clone(&broker.connections), Arc::clone(&broker.large));
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            connections.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(serve(stream, limit, sends, close, Arc::clone(&large)));
        }
    });
    broker
}

async fn serve(
    mut stream: TcpStream,
    limit: usize,
    sends: usize,
    close: Close,
    large: Arc<AtomicUsize>,
) {
    let mut buffer = BytesMut::new();
    loop {
        let Some((bytes, packet)) = take(&mut buffer) else {
            if stream.read_buf(&mut buffer).await.unwrap_or(0) == 0 {
                return;
            }
            continue;
        };
        let mut out = BytesMut::new();
        match packet {
            Packet::Connect(_) => ConnAckPacket::new(false, ReasonCode::Success)
                .encode(&mut out)
                .unwrap(),
            Packet::Subscribe(subscribe) => {
                let mut ack = SubAckPacket::new(subscribe.packet_id);
                ack.reason_codes = vec![SubAckReasonCode::GrantedQoS1];
                ack.encode(&mut out).unwrap();
                for id in 1..=sends {
                    let mut message =
                        PublishPacket::new("things", id.to_string().into_bytes(), QoS::AtLeastOnce);
                    message.packet_id = Some(u16::try_from(id).unwrap());
                    message.encode(&mut out).unwrap();
                }
            }
            Packet::Publish(_) if bytes > limit => {
                large.fetch_add(1, Ordering::SeqCst);
                if close == Close::Silently {
                    return;
                }
                DisconnectPacket::new(ReasonCode::PacketTooLarge)
                    .encode(&mut out)
                    .unwrap();
                let _ = stream.write_all(&out).await;
                return;
            }
            Packet::Publish(publish) => PubAckPacket::new(publish.packet_id.unwrap())
                .encode(&mut out)
                .unwrap(),
            _ => {}
        }
        if stream.write_all(&out).await.is_err() {
            return;
        }
    }
}

fn take(buffer: &mut BytesMut) -> Option<(usize, Packet)> {
    let mut cursor = buffer.clone().freeze();
    let before = cursor.remaining();
    let header = FixedHeader::decode(&mut cursor).ok()?;
    let rest = usize::try_from(header.remaining_length).unwrap();
    if cursor.remaining() < rest {
        return None;
    }
    let whole = before - cursor.remaining() + rest;
    let mut body = cursor.split_to(rest);
    buffer.advance(whole);
    let packet = Packet::decode_from_body(header.packet_type, &header, &mut body);
    Some((whole, packet.unwrap()))
}

fn open(broker: &Broker, filters: &[&str]) -> Connection {
    let mut options = MqttOptions::new(broker.address.clone(), "me");
    options.initial_backoff = Duration::from_millis(20);
    options.ack_timeout = Duration::from_secs(20);
    Mqtt::new(options).unwrap().open(Session {
        filters: filters.iter().map(|filter| (*filter).to_owned()).collect(),
        will: None,
    })
}

fn message(bytes: usize) -> Outgoing {
    Outgoing {
        topic: "things".to_owned(),
        message: Message {
            payload: vec![b'x'; bytes].into(),
            ..Message::default()
        },
    }
}

async fn subscribed(connection: &mut Connection) {
    loop {
        let event = timeout(TIMEOUT, connection.events.recv()).await.unwrap();
        if matches!(event.unwrap(), BusEvent::Subscribed) {
            return;
        }
    }
}

#[tokio::test]
async fn a_message_that_ends_its_connection_is_refused_and_not_sent_again() {
    let broker = broker(10_000, 0, Close::WithReason).await;
    let mut connection = open(&broker, &[]);
    subscribed(&mut connection).await;
    let publisher = connection.publisher.clone();
    let small: Vec<_> = (0..20)
        .map(|_| {
            let publisher = publisher.clone();
            // In-flight messages are lost with the connection, so their publishers retry.
            tokio::spawn(async move {
                while let Err(error) = publisher.publish(message(100)).await {
                    assert!(error.is_connection_error(), "{error}");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            })
        })
        .collect();
    let refused = publisher.publish(message(20_000)).await.unwrap_err();
    let PublishError::TooLarge { bytes, .. } = refused else {
        panic!("{refused}");
    };
    assert!((20_000..20_100).contains(&bytes), "{bytes}");
    assert_eq!(refused.retry(), muster_workqueue::Retry::Never);
    for small in small {
        timeout(TIMEOUT, small).await.unwrap().unwrap();
    }
    subscribed(&mut connection).await;
    // The driver now knows the limit.
    for bytes in [20_000, 50_000] {
        let refused = publisher.publish(message(bytes)).await.unwrap_err();
        assert!(
            matches!(refused, PublishError::TooLarge { .. }),
            "{refused}"
        );
    }
    publisher.publish(message(9_000)).await.unwrap();
    assert_eq!(broker.large.load(Ordering::SeqCst), 1);
    assert_eq!(broker.connections.load(Ordering::SeqCst), 2);
}

/// The broker exceeds the client's Receive Maximum.
#[tokio::test]
async fn acknowledgements_do_not_wait_behind_unhandled_messages() {
    let broker = broker(10_000, 1_000, Close::WithReason).await;
    let mut connection = open(&broker, &["things"]);
    subscribed(&mut connection).await;
    for _ in 0..300 {
        connection.publisher.publish(message(100)).await.unwrap();
    }
    for id in 1..=1_000 {
        let event = timeout(TIMEOUT, connection.events.recv()).await.unwrap();
        let Some(BusEvent::Message(delivery)) = event else {
            panic!("{event:?}");
        };
        assert_eq!(delivery.message.payload, id.to_string());
    }
    assert_eq!(broker.connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_large_message_is_refused_after_five_silent_closes() {
    let broker = broker(10_000, 0, Close::Silently).await;
    let mut connection = open(&broker, &[]);
    let publisher = connection.publisher.clone();
    for _ in 0..4 {
        subscribed(&mut connection).await;
        assert_eq!(
            publisher.publish(message(20_000)).await,
            Err(PublishError::Lost)
        );
    }
    // The fifth close is blamed on the size, so the sixth attempt never reaches the broker.
    for _ in 0..2 {
        subscribed(&mut connection).await;
        let refused = publisher.publish(message(20_000)).await.unwrap_err();
        assert!(
            matches!(refused, PublishError::TooLarge { .. }),
            "{refused}"
        );
    }
    publisher.publish(message(9_000)).await.unwrap();
    assert_eq!(broker.large.load(Ordering::SeqCst), 5);
    assert_eq!(broker.connections.load(Ordering::SeqCst), 6);
}
