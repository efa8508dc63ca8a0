//! What protobuf adds to putting a work into an event and taking it out.

use std::hint::black_box;

use anyhow::{Result, ensure};
use bytes::Bytes;
use muster_cloudevents::{Action, Agent, Message, Source};
use muster_grpc::proto::CloudEvent;
use prost::Message as _;

use crate::support::events::{CODEC, SOURCE, agent_of, dialect};
use crate::support::figure::{Figure, Report};
use crate::support::fixtures;
use crate::support::machine::cpu_each;
use crate::support::rounds::{Ratio, median};
use crate::support::size::sized;

const ROUNDS: usize = sized(15, 2);
const TIMES: usize = sized(1_000, 20);
const CLUSTER: &str = "edge-a";

pub(super) fn measure(report: &mut Report) -> Result<()> {
    let work = fixtures::event_work("uid", "web", CLUSTER)?;
    let source = Source::new(SOURCE, dialect(), CODEC)?;
    let agent = Agent::new(agent_of(CLUSTER), CLUSTER, dialect(), CODEC)?;
    let there_and_back = |through_protobuf: bool| -> Result<()> {
        let mut message = source.send(Action::UpdateRequest, &work)?.message;
        if through_protobuf {
            let encoded = Bytes::from(CloudEvent::from(message).encode_to_vec());
            message = Message::try_from(CloudEvent::decode(encoded)?)?;
        }
        black_box(agent.receive(CLUSTER, message)?);
        Ok(())
    };
    let (mut with, mut without, mut failed) = (Vec::new(), Vec::new(), false);
    for _ in 0..ROUNDS {
        with.push(cpu_each(TIMES, || failed |= there_and_back(true).is_err()));
        without.push(cpu_each(TIMES, || failed |= there_and_back(false).is_err()));
    }
    ensure!(!failed, "a work did not survive its event");
    let name = "encode and decode a work's spec event, with protobuf";
    report.add(Figure::new("GRPC", name, median(&with), "µs").in_rounds(
        median(&without),
        "the same as an MQTT message, without its packet",
        Ratio::of(&without, &with),
    ));
    Ok(())
}
