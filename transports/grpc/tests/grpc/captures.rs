//! Replays the frames of OCM's programs, in `tests/wire`, against each side of muster.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::work::ManifestWork;
use muster_cloudevents::bus::PublishError;
use muster_cloudevents::extension::RESOURCE_ID;
use muster_cloudevents::resync::Resource;
use muster_cloudevents::work::{self, Form, WorkCodec};
use muster_cloudevents::{Agent, Dialect, Message, Outgoing, ToAgent, Topics};
use muster_grpc::proto::{CloudEvent, HEARTBEAT, PublishRequest, SubscriptionRequest};
use muster_registration::request::AgentRequest;
use muster_registration::{liveness, names};
use prost::Message as _;
use serde_json::{Value, json};
use tonic::Status;

use crate::scripted::{Scripted, delivery, subscribed};
use crate::site::{BOOTSTRAP, Site, create, to_event};
use crate::works::{set_spec, start_source, until};

const WORKS: &str = include_str!("../wire/works.jsonl");
const REGISTRATION: &str = include_str!("../wire/registration.jsonl");

enum Frame {
    Subscribe(SubscriptionRequest),
    Publish(CloudEvent),
    Event(CloudEvent),
    /// The server's answer to a publish that failed.
    Failure(Status),
}

fn frames(capture: &str) -> impl Iterator<Item = Frame> {
    capture.lines().filter_map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        let sent = (line["method"].as_str()?, line["from"].as_str()?);
        if let (("Publish", "server"), Some(code @ 1..)) = (sent, line["status"]["code"].as_i64()) {
            let code = i32::try_from(code).unwrap().into();
            return Some(Frame::Failure(Status::new(
                code,
                line["status"]["message"].as_str()?,
            )));
        }
        let bytes = &*STANDARD.decode(line["message"].as_str()?).unwrap();
        Some(match sent {
            ("Subscribe", "client") => {
                Frame::Subscribe(SubscriptionRequest::decode(bytes).unwrap())
            }
            ("Subscribe", _) => Frame::Event(CloudEvent::decode(bytes).unwrap()),
            (_, "client") => Frame::Publish(PublishRequest::decode(bytes).unwrap().event?),
            _ => return None,
        })
    })
}

/// Row 13. Go writes the attributes in any order.
#[test]
fn every_captured_event_is_written_back_as_it_was() {
    let sorted = |mut event: CloudEvent| {
        event.attributes.sort_by(|a, b| a.key.cmp(&b.key));
        event.encode_to_vec()
    };
    let mut events = 0;
    for frame in frames(WORKS).chain(frames(REGISTRATION)) {
        if let Frame::Publish(event) | Frame::Event(event) = frame
            && event.kind != HEARTBEAT
        {
            let again = Message::from(to_event(event.clone())).into();
            assert_eq!(sorted(again), sorted(event.clone()), "{event:?}");
            events += 1;
        }
    }
    assert!(events > 50, "{events}");
}

/// Row 28.
#[tokio::test]
async fn the_driver_understands_ocms_server() {
    let mut server = Scripted::start().await;
    let mut connection = server.open();
    let (request, stream) = server.accept(true).await;
    subscribed(&mut connection).await;
    let dialect = Dialect::SdkGo(Topics::standard(None));
    let agent = Agent::new("agent", "cluster1", dialect, WorkCodec(Form::Bundles)).unwrap();
    let (mut seen, mut failures) = (Vec::new(), Vec::new());
    for frame in frames(WORKS) {
        match frame {
            Frame::Subscribe(recorded) => assert_eq!(request, recorded),
            Frame::Event(event) if event.kind == HEARTBEAT => stream.send(Ok(event)).unwrap(),
            Frame::Event(event) => {
                stream.send(Ok(event)).unwrap();
                let mut delivery = delivery(&mut connection).await;
                let message = delivery.take();
                let Ok(ToAgent::Spec(work)) = agent.receive(&delivery.topic, message) else {
                    panic!("no spec");
                };
                seen.push((work.name_any(), work.version(), work.is_deleting()));
            }
            Frame::Failure(status) => {
                let message = crate::server::status("cluster1").into();
                let publish = connection.publisher.publish(Outgoing {
                    topic: String::new(),
                    message,
                });
                failures.push(
                    tokio::join!(publish, server.answer(Err(status)))
                        .0
                        .unwrap_err(),
                );
            }
            Frame::Publish(_) => {}
        }
    }
    seen.dedup();
    let demo = |version, is_deleting| ("demo".to_owned(), version, is_deleting);
    assert_eq!(seen, [demo(1, false), demo(2, false), demo(3, true)]);
    // The conflict on the first status of a work is routine.
    assert_eq!(failures, [PublishError::Busy]);
}

/// The test changes the work whenever OCM's server had a new state of it.
#[tokio::test]
async fn the_hub_serves_ocms_work_agent() {
    let site = Site::start().await;
    let (_source, peer) = (start_source(&site).await, site.peer("cluster1").await);
    let works = Api::<ManifestWork>::namespaced(site.hub(), "cluster1");
    let (mut events, mut uids, mut version) = (None, BTreeMap::new(), 0);
    for frame in frames(WORKS) {
        match frame {
            Frame::Subscribe(request) => events = Some(peer.request(request).await.unwrap()),
            Frame::Event(event) if event.kind != HEARTBEAT => {
                let recorded = work::decode_spec(&to_event(event)).unwrap();
                if std::mem::replace(&mut version, recorded.version()) == version {
                    continue;
                } else if version == 1 {
                    let work =
                        create(&works, &ManifestWork::new("demo", recorded.spec.clone())).await;
                    uids.insert(
                        recorded.metadata.uid.clone().unwrap(),
                        work.metadata.uid.unwrap(),
                    );
                } else {
                    let is_applied = |work: &ManifestWork| {
                        let mut conditions =
                            work.status.iter().flat_map(|status| &status.conditions);
                        conditions.any(|it| {
                            it.type_ == "Applied" && it.observed_generation == Some(version - 1)
                        })
                    };
                    until(&works, "demo", |work| work.is_some_and(is_applied)).await;
                    if recorded.is_deleting() {
                        works
                            .delete("demo", &DeleteParams::default())
                            .await
                            .unwrap();
                    } else {
                        set_spec(&works, "demo", json!(recorded.spec)).await;
                    }
                }
                let is_new = |event: &_| work::decode_spec(event).unwrap().version() == version;
                let sent =
                    work::decode_spec(&events.as_mut().unwrap().until(is_new).await).unwrap();
                // Unlike OCM's, a deletion has the last spec.
                let expected = if recorded.is_deleting() {
                    json!(works.get("demo").await.unwrap().spec)
                } else {
                    json!(recorded.spec)
                };
                assert_eq!(
                    (json!(sent.spec), sent.is_deleting()),
                    (expected, recorded.is_deleting())
                );
            }
            Frame::Publish(event) => {
                let mut event = to_event(event);
                for (recorded, own) in &uids {
                    if event.get(RESOURCE_ID).is_some() {
                        event.extensions.insert(RESOURCE_ID, own.as_str());
                    }
                    event.data = str::from_utf8(&event.data)
                        .unwrap()
                        .replace(recorded, own)
                        .into();
                }
                peer.publish(event).await.unwrap();
            }
            Frame::Event(_) | Frame::Failure(_) => {}
        }
    }
    assert_eq!(version, 3);
    until(&works, "demo", |work| work.is_none()).await;
}

#[tokio::test]
async fn the_hub_serves_ocms_registration_agent() {
    let site = Site::start().await;
    let clusters = Api::<ManagedCluster>::all(site.hub());
    let leases = Api::<Lease>::namespaced(site.hub(), "cluster1");
    create(
        &leases,
        &liveness::lease("cluster1", jiff::Timestamp::UNIX_EPOCH),
    )
    .await;
    let (mut peer, mut subscriptions) = (site.peer(BOOTSTRAP).await, Vec::new());
    for frame in frames(REGISTRATION) {
        match frame {
            Frame::Subscribe(request) => {
                // The first two are those of the bootstrap.
                if subscriptions.len() == 2 {
                    peer = site.peer("cluster1").await;
                }
                subscriptions.push((
                    request.data_type.clone(),
                    peer.request(request).await.unwrap(),
                ));
            }
            Frame::Publish(event) => {
                let mut event = to_event(event);
                let mut object: Value = serde_json::from_slice(&event.data).unwrap();
                let current = match object["kind"].as_str() {
                    _ if !event.kind.ends_with("update_request") => None,
                    Some("Lease") => Some(leases.get(names::LEASE).await.unwrap().metadata),
                    _ => Some(clusters.get("cluster1").await.unwrap().metadata),
                };
                if let Some(current) = current {
                    object["metadata"] = json!(current);
                    event.data = object.to_string().into();
                }
                peer.publish(event).await.unwrap();
            }
            Frame::Event(_) | Frame::Failure(_) => {}
        }
    }
    let requests = Api::<CertificateSigningRequest>::all(site.hub())
        .list(&ListParams::default())
        .await;
    let request = AgentRequest::read(&requests.unwrap().items[0]).unwrap();
    assert_eq!(
        (&*request.requester, &*request.cluster),
        (BOOTSTRAP, "cluster1")
    );
    let renewed = leases
        .get(names::LEASE)
        .await
        .unwrap()
        .spec
        .unwrap()
        .renew_time
        .unwrap();
    assert!(renewed.0 > jiff::Timestamp::UNIX_EPOCH);
    for (data_type, events) in &mut subscriptions[2..] {
        let expected = match data_type.rsplit('.').next().unwrap() {
            "managedclusters" => "ManagedClusterConditionAvailable",
            "certificatesigningrequests" => r#""kind":"CertificateSigningRequest""#,
            "leases" => r#""kind":"Lease""#,
            _ => continue,
        };
        events
            .until(|event| str::from_utf8(&event.data).unwrap().contains(expected))
            .await;
    }
}
