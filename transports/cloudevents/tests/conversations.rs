//! Replays sdk-go exchanges with muster on either side, and compares the responses.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

use std::collections::BTreeMap;

use muster_api::work::{ManifestWork, ManifestWorkStatus};
use muster_cloudevents::protocol::Codec;
use muster_cloudevents::resync::{
    SpecAnswer, StatusHash, StatusHashes, answer_specs, answer_statuses,
};
use muster_cloudevents::sequence::Sequence;
use muster_cloudevents::work::{self, Form, WorkCodec};
use muster_cloudevents::{
    Action, Agent, Dropped, Event, Message, Outgoing, Source, ToAgent, ToSource, extension,
};

mod support;

use support::{capture, dialect};

const CODEC: WorkCodec = WorkCodec(Form::Bundles);

fn source() -> Source<WorkCodec> {
    Source::new("hub-one", dialect(), CODEC).unwrap()
}

fn agent() -> Agent<WorkCodec> {
    Agent::new("edge-a-work-agent", "edge-a", dialect(), CODEC).unwrap()
}

fn event(name: &str) -> Event {
    Event::try_from(capture(name.to_owned()).message).unwrap()
}

fn message(name: &str) -> Message {
    capture(name.to_owned()).message
}

/// Returns the source's work at the time of a capture.
fn work_of_source(name: &str) -> ManifestWork {
    let event = event(name);
    let mut work = work::decode_spec(&event).unwrap();
    work.metadata = serde_json::from_str(event.get(extension::METADATA).unwrap()).unwrap();
    work
}

/// Returns the agent's work at the time of a capture.
fn work_of_agent(name: &str) -> ManifestWork {
    let event = event(name);
    let mut work = work::decode_status(&event).unwrap();
    work.metadata = serde_json::from_str(event.get(extension::METADATA).unwrap()).unwrap();
    work
}

/// Properties that differ on every run.
const VOLATILE: [&str; 4] = ["ce-id", "ce-time", "ce-sequenceid", "ce-deletiontimestamp"];

/// Asserts that the messages match the captures, ignoring volatile values.
fn assert_matches_captures(answers: &[Outgoing], captures: &[&str]) {
    assert_eq!(answers.len(), captures.len(), "{answers:?}");
    for (answer, name) in answers.iter().zip(captures) {
        let expected = capture((*name).to_owned());
        assert_eq!(answer.topic, expected.topic, "{name}");
        assert_eq!(answer.message.content_type, expected.message.content_type);
        assert_eq!(answer.message.payload, expected.message.payload, "{name}");
        let fields = |message: &Message| -> BTreeMap<String, String> {
            let properties = message.properties.iter().cloned();
            properties
                .map(|(name, value)| {
                    let volatile = VOLATILE.contains(&name.as_str());
                    (name, if volatile { String::new() } else { value })
                })
                .collect()
        };
        assert_eq!(fields(&answer.message), fields(&expected.message), "{name}");
    }
}

/// Returns the responses of a source that has these works.
fn source_answers(request: &str, own: &[ManifestWork], complete: bool) -> Vec<Outgoing> {
    let (source, request) = (source(), capture(request.to_owned()));
    let received = source.receive(&request.topic, request.message).unwrap();
    let ToSource::ResyncRequest { cluster, reported } = received else {
        panic!("{received:?}");
    };
    assert_eq!(cluster, "edge-a");
    let answers = answer_specs(own, &reported, complete).into_iter();
    let sent = answers.map(|answer| match answer {
        SpecAnswer::Send(work) => source.send(Action::ResyncResponse, work).unwrap(),
        SpecAnswer::Forget(orphan) => source.forget(&cluster, orphan).unwrap(),
        SpecAnswer::Rewind(ahead) => panic!("the agent is ahead: {ahead:?}"),
    });
    sent.collect()
}

/// Returns the responses of an agent that has these works.
fn agent_answers(request: &str, own: &[ManifestWork]) -> Vec<Outgoing> {
    let (agent, request) = (agent(), capture(request.to_owned()));
    let received = agent.receive(&request.topic, request.message).unwrap();
    let ToAgent::ResyncRequest { known, .. } = received else {
        panic!("{received:?}");
    };
    let answers = answer_statuses(own, &known, |work| CODEC.status_hash(work)).into_iter();
    let sent = answers.map(|work| {
        let action = Action::ResyncResponse;
        agent.send(action, &agent.next_sequence_id(), work).unwrap()
    });
    sent.collect()
}

#[test]
fn a_source_answers_agents_as_sdk_go_does() {
    let current = || work_of_source("specresync-response.json");
    for (request, own, complete, expected) in [
        ("specresync-request-empty.json", vec![], false, vec![]),
        (
            "specresync-request-empty.json",
            vec![current()],
            true,
            vec!["specresync-response.json"],
        ),
        (
            "specresync-request-current.json",
            vec![current()],
            true,
            vec![],
        ),
        (
            "specresync-request.json",
            vec![work_of_source("specresync-response-newer.json")],
            true,
            vec![
                "specresync-response-newer.json",
                "specresync-response-orphan-delete.json",
            ],
        ),
        (
            "specresync-request-unversioned.json",
            vec![work_of_source("specresync-response-unversioned.json")],
            true,
            vec!["specresync-response-unversioned.json"],
        ),
        // The store may still be loading, so nothing is deleted.
        ("specresync-request-lost.json", vec![], false, vec![]),
    ] {
        assert_matches_captures(&source_answers(request, &own, complete), &expected);
    }
}

#[test]
fn an_agent_answers_sources_as_sdk_go_does() {
    for (request, own, expected) in [
        (
            "statusresync-request-broadcast-empty.json",
            vec![work_of_agent("statusresync-response-broadcast.json")],
            vec!["statusresync-response-broadcast.json"],
        ),
        (
            "statusresync-request-broadcast.json",
            vec![work_of_agent("statusresync-response-broadcast.json")],
            vec!["statusresync-response-broadcast.json"],
        ),
        (
            "statusresync-request-targeted.json",
            vec![work_of_agent("statusresync-response.json")],
            vec!["statusresync-response.json"],
        ),
        (
            "statusresync-request-targeted-no-answer.json",
            vec![work_of_agent("status-update-second.json")],
            vec![],
        ),
    ] {
        assert_matches_captures(&agent_answers(request, &own), &expected);
    }
}

#[test]
fn resync_requests_match_sdk_go() {
    for name in [
        "specresync-request-empty.json",
        "specresync-request-current.json",
        "specresync-request.json",
        "specresync-request-unversioned.json",
        "specresync-request-lost.json",
    ] {
        let ToSource::ResyncRequest { reported, .. } = source()
            .receive("clusters/edge-a/agentbroadcast", message(name))
            .unwrap()
        else {
            panic!("{name} is a request");
        };
        assert_matches_captures(&agent().resync_requests(&reported).unwrap(), &[name]);
    }
    assert_matches_captures(
        &source()
            .resync_requests("", StatusHashes::default())
            .unwrap(),
        &["statusresync-request-broadcast-empty.json"],
    );
    let mut without_status = work_of_source("specresync-response-newer.json");
    without_status.status = Some(ManifestWorkStatus::default());
    let hash = StatusHash {
        id: without_status.metadata.uid.clone().unwrap().into(),
        hash: CODEC.status_hash(&without_status),
    };
    let hashes = vec![hash];
    assert_matches_captures(
        &source()
            .resync_requests("", StatusHashes { hashes })
            .unwrap(),
        &["statusresync-request-broadcast.json"],
    );
}

#[test]
fn invalid_messages_are_dropped_with_a_reason() {
    let change = |name: &str, property: &str, value: Option<&str>| {
        let mut message = message(name);
        message.properties.retain(|(known, _)| known != property);
        let value = value.map(|value| (property.to_owned(), value.to_owned()));
        message.properties.extend(value);
        message
    };
    let topic = "sources/hub-one/clusters/edge-a/sourceevents";
    let dropped = |message: Message| match agent().receive(topic, message) {
        Err(dropped) => dropped,
        Ok(received) => panic!("{received:?}"),
    };
    let create = "spec-create.json";
    let kind = "io.open-cluster-management.works.v1alpha1.manifestbundles";
    for (message, reason) in [
        (Message::default(), "no_event"),
        (change(create, "ce-type", Some("x")), "type"),
        (
            change(create, "ce-type", Some("a.v1.b.spec.create_request")),
            "type",
        ),
        (
            change(
                create,
                "ce-type",
                Some(&format!("{kind}.status.update_request")),
            ),
            "type",
        ),
        (
            change(create, "ce-clustername", Some("edge-b")),
            "elsewhere",
        ),
        (change(create, "ce-resourceid", None), "payload"),
        (change(create, "ce-resourceversion", Some("x")), "payload"),
        (change(create, "ce-metadata", Some("{")), "payload"),
        (
            Message {
                payload: bytes::Bytes::from_static(b"no json"),
                ..message(create)
            },
            "payload",
        ),
        (
            Message {
                payload: bytes::Bytes::from_static(b"{\"manifests\":[]}"),
                ..message(create)
            },
            "payload",
        ),
        (
            Message {
                payload: bytes::Bytes::from_static(b"7"),
                ..message("statusresync-request-broadcast.json")
            },
            "request",
        ),
    ] {
        assert_eq!(dropped(message).reason(), reason);
    }
    let back = "sources/hub-one/clusters/edge-a/agentevents";
    let other = change("status-update.json", "ce-originalsource", Some("hub-two"));
    let dropped = source().receive(back, other).unwrap_err();
    assert!(matches!(dropped, Dropped::WrongRecipient(recipient) if recipient == "hub-two"));
}

/// A client that is limited to its own topic must not be able to impersonate others.
#[test]
fn the_sender_of_an_event_must_match_its_topic() {
    let status = message("status-update.json");
    let topic = "sources/hub-one/clusters/edge-b/agentevents";
    let dropped = source().receive(topic, status).unwrap_err();
    let reason = "the event claims to be from \"edge-a\" but arrived on the topic of \"edge-b\"";
    assert_eq!(dropped.to_string(), reason);
    let request = message("specresync-request.json");
    let topic = "clusters/edge-b/agentbroadcast";
    let dropped = source().receive(topic, request).unwrap_err();
    assert_eq!(dropped.reason(), "imposter");
    for (name, topic) in [
        (
            "spec-create.json",
            "sources/hub-two/clusters/edge-a/sourceevents",
        ),
        (
            "statusresync-request-broadcast.json",
            "sources/hub-two/sourcebroadcast",
        ),
    ] {
        let dropped = agent().receive(topic, message(name)).unwrap_err();
        assert_eq!(dropped.reason(), "imposter");
    }
}

#[test]
fn a_work_and_its_status_round_trip() {
    let (source, agent) = (source(), agent());
    let work = work_of_source("spec-create.json");
    let sent = source.send(Action::CreateRequest, &work).unwrap();
    let Ok(ToAgent::Spec(mut arrived)) = agent.receive(&sent.topic, sent.message) else {
        panic!("no work");
    };
    arrived.status = work_of_agent("status-update.json").status;
    let id = agent.next_sequence_id();
    let sent = agent.send(Action::UpdateRequest, &id, &arrived).unwrap();
    let received = source.receive(&sent.topic, sent.message).unwrap();
    let ToSource::Status {
        resource,
        status_meta,
    } = received
    else {
        panic!("{received:?}");
    };
    assert_eq!(resource.metadata.uid, work.metadata.uid);
    assert_eq!(resource.status, arrived.status);
    assert_eq!(status_meta.sequence_id, Some(id));
    assert_eq!(status_meta.hash, Some(CODEC.status_hash(&arrived)));
}

/// Statuses of a restarted agent must not look stale if its clock was set back.
#[test]
fn sequence_ids_increase_across_agent_restarts() {
    let ahead = Sequence::new().next(3_000_000_000_000);
    let agent = agent();
    agent.begin_after(&ahead);
    let next = agent.next_sequence_id();
    assert_eq!(
        muster_cloudevents::sequence::is_newer(&ahead, &next),
        Ok(true)
    );
}

/// Covers specs and statuses in both dialects.
#[test]
fn trace_context_is_propagated() {
    let mut work = work_of_source("spec-create.json");
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let annotations = work.metadata.annotations.get_or_insert_default();
    annotations.insert("muster.dev/traceparent".to_owned(), trace.to_owned());
    for form in [Form::Bundles, Form::Bundle] {
        let codec = WorkCodec(form);
        let stamp = muster_cloudevents::Stamp::now;
        let event = codec.encode_spec(stamp(), "hub-one", Action::CreateRequest, &work);
        let event = event.unwrap();
        assert_eq!(event.get(extension::TRACE_PARENT), Some(trace));
        assert_eq!(event.get(extension::TRACE_STATE), None);
        let arrived = codec.decode_spec(&event).unwrap();
        let event = codec.encode_status(stamp(), "a", Action::UpdateRequest, "1", &arrived);
        assert_eq!(event.unwrap().get(extension::TRACE_PARENT), Some(trace));
    }
}

#[test]
fn a_status_is_hashed_only_if_its_store_has_not() {
    let (codec, stamp) = (WorkCodec(Form::Bundles), muster_cloudevents::Stamp::now);
    let work = work_of_source("spec-create.json");
    let event = codec.encode_spec(stamp(), "hub-one", Action::CreateRequest, &work);
    let work = codec.decode_spec(&event.unwrap()).unwrap();
    let sent = |hash: Option<&str>| {
        let (action, hash) = (Action::UpdateRequest, hash.map(str::to_owned));
        let event = codec.encode_hashed_status(stamp(), "a", action, "1", &work, hash);
        let event = event.unwrap();
        event.get(extension::STATUS_HASH).unwrap().to_owned()
    };
    assert_eq!(sent(None), codec.status_hash(&work));
    assert_eq!(sent(Some("known")), "known");
}
