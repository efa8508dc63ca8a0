//! The least that a peer does with an event, as a baseline.

use std::hint::black_box;

use anyhow::{Context, Result};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::work::{Manifest, ManifestCondition, ManifestConfigOption, ManifestWork};
use muster_cloudevents::{Action, Agent, Message, Outgoing, Source, ToAgent};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::events::{CODEC, SOURCE, agent_of, dialect};
use super::fixtures;

const CLUSTER: &str = "edge-a";
const UID: &str = "feff1176-ace6-586b-a395-3f189c8ed350";

/// The data of a spec event.
#[derive(Deserialize)]
#[allow(dead_code, reason = "it is only decoded")]
#[serde(rename_all = "camelCase")]
struct SpecData {
    manifests: Vec<Manifest>,
    manifest_configs: Vec<ManifestConfigOption>,
}

/// The data of a status event.
#[derive(Deserialize)]
#[allow(dead_code, reason = "it is only decoded")]
#[serde(rename_all = "camelCase")]
struct StatusData {
    conditions: Vec<Condition>,
    resource_status: Vec<ManifestCondition>,
}

fn parse<T: DeserializeOwned>(message: &Message) -> Result<(T, ObjectMeta)> {
    let mut properties = message.properties.iter();
    let (_, metadata) = properties
        .find(|(name, _)| name == "ce-metadata")
        .context("no metadata")?;
    let data = serde_json::from_str(str::from_utf8(&message.payload)?)?;
    Ok((data, serde_json::from_str(metadata)?))
}

/// The least that an agent does with a spec event.
pub(crate) fn parse_spec(message: &Message) {
    drop(black_box(parse::<SpecData>(message)));
}

/// The least that a source does with a status event.
pub(crate) fn parse_status(message: &Message) {
    drop(black_box(parse::<StatusData>(message)));
}

/// Returns a work as its agent has it, with a status, and the event of that status.
pub(crate) fn reported_work() -> Result<(ManifestWork, Outgoing)> {
    let source = Source::new(SOURCE, dialect(), CODEC)?;
    let agent = Agent::new(agent_of(CLUSTER), CLUSTER, dialect(), CODEC)?;
    let work = fixtures::event_work(UID, "web", CLUSTER)?;
    let spec = source.send(Action::UpdateRequest, &work)?;
    let ToAgent::Spec(mut received) = agent.receive(&spec.topic, spec.message)? else {
        anyhow::bail!("the agent did not receive a spec");
    };
    received.status = work.status;
    let status = agent.send(Action::UpdateRequest, &agent.next_sequence_id(), &received)?;
    Ok((*received, status))
}
