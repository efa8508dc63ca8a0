//! CloudEvents in both dialects, over MQTT and gRPC.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_cloudevents::work::{Form, WorkCodec};
use muster_cloudevents::{Action, Agent, Dialect, Message, Source, ToAgent, Topics};
use muster_fuzz::Corpus;
use muster_grpc::codec::Received;
use muster_grpc::proto::{CloudEvent, PublishRequest};
use prost::Message as _;
use serde_json::{Value, json};

use crate::corpora::files;

/// A source and an agent for each form.
struct Receivers(Vec<(Source<WorkCodec>, Agent<WorkCodec>)>);

impl Receivers {
    fn new(source: &str, cluster: &str) -> Self {
        let dialects = [
            (
                Form::Bundles,
                Dialect::SdkGo(Topics::standard(Some(source))),
            ),
            (Form::Bundle, Dialect::Enhancement),
            (Form::Manifest, Dialect::Enhancement),
        ];
        let pairs = dialects.map(|(form, dialect)| {
            let source = Source::new(source, dialect.clone(), WorkCodec(form)).unwrap();
            (
                source,
                Agent::new("agent", cluster, dialect, WorkCodec(form)).unwrap(),
            )
        });
        Self(pairs.into())
    }

    /// Returns whether anyone took the message. An agent also answers the works that it takes.
    fn receive(&self, message: &Message) -> bool {
        let mut is_taken = false;
        for (source, agent) in &self.0 {
            is_taken |= source.receive("", message.clone()).is_ok();
            if let Ok(ToAgent::Spec(work)) = agent.receive("", message.clone()) {
                let _ = agent.send(Action::UpdateRequest, "1", &work);
                is_taken = true;
            }
        }
        is_taken
    }
}

/// Returns a message as a document, so that its payload is mutated as JSON.
fn document(message: Message) -> Value {
    let properties: serde_json::Map<_, _> = message
        .properties
        .into_iter()
        .map(|(k, v)| (k, v.into()))
        .collect();
    let data = serde_json::from_slice::<Value>(&message.payload).ok();
    json!({"type": message.content_type, "properties": properties, "data": data})
}

fn message(document: &Value) -> Option<Message> {
    let properties = document.get("properties")?.as_object()?.iter();
    let data = document.get("data").filter(|data| !data.is_null());
    Some(Message {
        content_type: document.get("type")?.as_str().map(str::to_owned),
        properties: properties
            .filter_map(|(k, v)| Some((k.clone(), v.as_str()?.to_owned())))
            .collect(),
        payload: data.map(Value::to_string).unwrap_or_default().into(),
    })
}

#[test]
fn fuzz_work_events() {
    let (receivers, mut messages) = (Receivers::new("hub-one", "edge-a"), Vec::new());
    for capture in files("transports/cloudevents/tests/wire", "json") {
        let capture: Value = serde_json::from_str(&capture).unwrap();
        let properties = capture["mqtt"]["user_properties_in_order"].clone();
        let Ok(properties) = serde_json::from_value(properties) else {
            continue;
        };
        let message = Message {
            content_type: capture["mqtt"]["content_type"].as_str().map(str::to_owned),
            payload: capture["payload_raw"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
                .into(),
            properties,
        };
        // The enhancement proposal has no captures.
        if let Ok(ToAgent::Spec(work)) = receivers.0[0].1.receive("", message.clone()) {
            let sources = receivers.0[1..].iter().map(|(source, _)| source);
            messages.extend(
                sources.filter_map(|it| Some(it.send(Action::UpdateRequest, &work).ok()?.message)),
            );
        }
        messages.push(message);
    }
    let mut taken = 0;
    Corpus::json(messages.into_iter().map(document)).fuzz_json(|document| {
        taken += usize::from(message(&document).is_some_and(|it| receivers.receive(&it)));
    });
    assert!(taken > 100, "{taken}");
}

#[test]
fn fuzz_protobuf_events() {
    let (receivers, captures) = (
        Receivers::new("kube", "cluster1"),
        files("transports/grpc/tests/wire", "jsonl").concat(),
    );
    let frames = captures
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let frames = frames.filter_map(|frame| STANDARD.decode(frame["message"].as_str()?).ok());
    Corpus::text(frames).fuzz(|input| {
        let published = PublishRequest::decode(input).ok().and_then(|it| it.event);
        let counts = [
            PublishRequest::attributes(input),
            CloudEvent::attributes(input),
        ];
        for (event, count) in [published, CloudEvent::decode(input).ok()]
            .into_iter()
            .zip(counts)
        {
            let Some(event) = event else { continue };
            // The limit on attributes relies on this count.
            assert_eq!(count, Ok(event.attributes.len()));
            let _ = Message::try_from(event).map(|message| receivers.receive(&message));
        }
    });
}
