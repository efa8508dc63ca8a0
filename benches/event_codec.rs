//! P6: what it costs to put a work into an event, and to take it out.
//!
//! A pure library bench. Subject: `Source` and `Agent` make MQTT messages of a work with one
//! Deployment, and read them, with topic, attributes, extensions, hash and data; packets are not part
//! of it. Peer: sdk-go's codec, as recorded. Floor, in the same rounds: what the wire format
//! demands of `serde_json` and SHA-256, without topics, validation or the forms of other senders.

use std::hint::black_box;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::work::{Manifest, ManifestCondition, ManifestConfigOption, ManifestWork};
use muster_cloudevents::work::WorkCodec;
use muster_cloudevents::{Action, Agent, Message, Outgoing, Source, ToAgent, ToSource};
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::support::events::{CODEC, SOURCE, agent_of, bytes_of, dialect};
use crate::support::figure::{Figure, Report};
use crate::support::fixtures;
use crate::support::machine::{Calibration, cpu_each};
use crate::support::rounds::{Ratio, median};
use crate::support::size::sized;
use crate::support::slow;

const ROUNDS: usize = sized(15, 2);
const TIMES: usize = sized(1_000, 100);
const NS_PER_US: f64 = 1_000.0;
const CLUSTER: &str = "edge-a";
const UID: &str = "feff1176-ace6-586b-a395-3f189c8ed350";
const DECODING_FLOOR: &str = "serde_json decoding its data and metadata, and freeing the message";

/// One of the four operations: encoding or decoding a spec or a status.
struct Way {
    name: &'static str,
    /// sdk-go's CPU time in µs.
    peer: f64,
    /// The goal: at most this many µs, and at least this many times less than the peer.
    goal: Option<(f64, f64)>,
    floor_is: &'static str,
    ours: Vec<f64>,
    floor: Vec<f64>,
}

impl Way {
    fn new(name: &'static str, peer: f64, goal: Option<(f64, f64)>, decodes: bool) -> Self {
        let floor_is = if decodes {
            DECODING_FLOOR
        } else {
            "serde_json writing its data and metadata, and for a status the hashed text and its SHA-256"
        };
        Self {
            name,
            peer,
            goal,
            floor_is,
            ours: Vec::new(),
            floor: Vec::new(),
        }
    }

    fn command(&self, report: &mut Report, calibration: Calibration, params: &Value) {
        let ours = median(&self.ours);
        let peer = calibration.scaled(self.peer);
        let name = format!("{} of a work's event", self.name);
        let mut figure = Figure::new("P6", &*name, ours * NS_PER_US, "ns")
            .below(
                peer * NS_PER_US,
                "sdk-go's codec, recorded, scaled by calibration",
            )
            .params(params.clone())
            .params(calibration.params());
        if let Some((most, least_ratio)) = self.goal {
            figure = figure
                .met(ours <= most && peer / ours >= least_ratio)
                .floor(
                    most * NS_PER_US,
                    median(&self.floor) * NS_PER_US,
                    self.floor_is,
                );
        }
        report.add(figure);
        let ratio = Ratio::of(&self.floor, &self.ours);
        report.add(
            Figure::new(
                "P6",
                format!("{name}, beside plain JSON"),
                ours * NS_PER_US,
                "ns",
            )
            .in_rounds(median(&self.floor) * NS_PER_US, self.floor_is, ratio)
            .params(params.clone()),
        );
    }
}

/// The injected slowdown: more than sdk-go takes.
const SLOWDOWN: Duration = Duration::from_micros(200);

fn encode_each(mut encode: impl FnMut() -> Result<Outgoing>) -> Result<f64> {
    let mut failed = None;
    let each = cpu_each(TIMES, || {
        slow::spin(SLOWDOWN);
        match encode() {
            Ok(outgoing) => drop(black_box(outgoing)),
            Err(error) => failed = Some(error),
        }
    });
    failed.map_or(Ok(each), Err)
}

/// Decodes prepared messages, because a receiver does not copy them.
fn decode_each(outgoing: &Outgoing, mut decode: impl FnMut(&str, Message) -> bool) -> Result<f64> {
    let messages = vec![outgoing.message.clone(); TIMES];
    let mut messages = messages.into_iter();
    let mut read = 0;
    let each = cpu_each(TIMES, || {
        if let Some(message) = messages.next() {
            read += usize::from(decode(&outgoing.topic, message));
        }
    });
    ensure!(read == TIMES, "{read} of {TIMES} messages read");
    Ok(each)
}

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

fn parse_each<T: DeserializeOwned>(outgoing: &Outgoing) -> Result<f64> {
    decode_each(outgoing, |_, message| {
        black_box(parse::<T>(&message)).is_ok()
    })
}

/// Writes JSON into a buffer that is already there. sdk-go hashes a status in another shape and key
/// order than it sends it, so that takes a second text.
fn write_each(message: &Message, hashed: bool) -> Result<f64> {
    let ((data, metadata), mut json) = (parse::<Value>(message)?, Vec::new());
    Ok(cpu_each(TIMES, || {
        json.clear();
        if hashed {
            drop(serde_json::to_writer(&mut json, black_box(&data)));
            black_box(digest(&SHA256, &json));
        }
        drop(serde_json::to_writer(
            &mut json,
            black_box(&(&data, &metadata)),
        ));
    }))
}

/// Reports how fast a work with a large manifest is decoded.
#[allow(clippy::cast_precision_loss, reason = "50 KB")]
fn large_work(
    report: &mut Report,
    source: &Source<WorkCodec>,
    agent: &Agent<WorkCodec>,
) -> Result<()> {
    const MIN_GB_PER_S: f64 = 1.0;
    let mut work = fixtures::event_work(UID, "web", CLUSTER)?;
    let mut manifest = fixtures::config_map("web", "default");
    let settings = (0..500).map(|number| (format!("setting-{number}"), "value ".repeat(14)));
    manifest["data"] = settings.collect();
    work.spec.workload.manifests = vec![manifest.try_into()?];
    let spec = source.send(Action::UpdateRequest, &work)?;
    let decode = |topic: &str, message| {
        slow::spin(SLOWDOWN);
        black_box(agent.receive(topic, message)).is_ok()
    };
    let (mut ours, mut floor) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        ours.push(decode_each(&spec, decode)?);
        floor.push(parse_each::<SpecData>(&spec)?);
    }
    let [rate, floor] =
        [ours, floor].map(|us| spec.message.payload.len() as f64 / median(&us) / NS_PER_US);
    report.add(
        Figure::new("P6", "decoding a spec of 50 KB", rate, "GB/s")
            .met(rate >= MIN_GB_PER_S)
            .floor(MIN_GB_PER_S, floor, DECODING_FLOOR),
    );
    Ok(())
}

pub(crate) fn run() -> Result<()> {
    let mut report = Report::start();
    let calibration = Calibration::measure();
    let source = Source::new(SOURCE, dialect(), CODEC)?;
    let agent = Agent::new(agent_of(CLUSTER), CLUSTER, dialect(), CODEC)?;
    let work = fixtures::event_work(UID, "web", CLUSTER)?;
    let spec = source.send(Action::UpdateRequest, &work)?;
    let (there, status) = reported_work()?;
    let status_of = |work: &ManifestWork| {
        let sequence_id = agent.next_sequence_id();
        agent.send(Action::UpdateRequest, &sequence_id, work)
    };
    let ToSource::Status { resource, .. } =
        source.receive(&status.topic, status.message.clone())?
    else {
        anyhow::bail!("a source does not read a status");
    };
    ensure!(
        there.spec == work.spec && resource.status == work.status && work.status.is_some(),
        "a work comes out other than it went in"
    );

    // The codec would reuse the payload of a repeated spec.
    let mut other = work.clone();
    other.spec.manifest_configs[0].resource_identifier.name = "app".into();
    let mut works = [&work, &other];

    let mut ways = [
        Way::new("encoding the spec", 11.3, None, false),
        Way::new("decoding the spec", 46.3, Some((1.8, 25.0)), true),
        Way::new("encoding the status", 115.6, Some((3.0, 38.0)), false),
        Way::new("decoding the status", 21.3, Some((2.2, 9.0)), true),
    ];
    for _ in 0..ROUNDS {
        let floors = [
            write_each(&spec.message, false)?,
            parse_each::<SpecData>(&spec)?,
            write_each(&status.message, true)?,
            parse_each::<StatusData>(&status)?,
        ];
        let ours = [
            encode_each(|| {
                works.reverse();
                Ok(source.send(Action::UpdateRequest, black_box(works[0]))?)
            })?,
            decode_each(&spec, |topic, message| {
                slow::spin(SLOWDOWN);
                matches!(
                    black_box(agent.receive(topic, message)),
                    Ok(ToAgent::Spec(_))
                )
            })?,
            encode_each(|| Ok(status_of(black_box(&there))?))?,
            decode_each(&status, |topic, message| {
                slow::spin(SLOWDOWN);
                let read = black_box(source.receive(topic, message));
                matches!(read, Ok(ToSource::Status { .. }))
            })?,
        ];
        for (way, (ours, floor)) in ways.iter_mut().zip(ours.into_iter().zip(floors)) {
            way.ours.push(ours);
            way.floor.push(floor);
        }
    }
    let manifest = work.spec.workload.manifests.first();
    let manifest = serde_json::to_vec(manifest.context("the work has a manifest")?)?;
    for (way, message) in ways.iter().zip([&spec, &spec, &status, &status]) {
        let params = json!({"times": TIMES, "manifest_bytes": manifest.len(),
            "data_bytes": message.message.payload.len(),
            "message_bytes": bytes_of(&message.topic, &message.message)});
        way.command(&mut report, calibration, &params);
    }
    large_work(&mut report, &source, &agent)
}
