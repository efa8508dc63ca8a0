//! Like P5: works a second from the hub's source to 100 agents, in one process.

use std::hint::black_box;

use anyhow::Result;
use muster_cloudevents::Message;

use super::bare::Bare;
use super::port::Port;
use crate::event_throughput::{AGENTS, Fleet, ROUNDS, WORKS, message};
use crate::support::bare_codec::parse_spec;
use crate::support::events::broker;
use crate::support::figure::{Figure, Report};
use crate::support::fixtures;
use crate::support::rounds::{Ratio, median};

/// The goal, as a fraction of the bare stream's throughput.
const MIN_RATIO: f64 = 0.8;

#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
pub(super) async fn measure(report: &mut Report) -> Result<()> {
    let (port, broker) = (Port::start(false).await?, broker(0).await?);
    let mut over_grpc = Fleet::on(&port.agents, |cluster| port.access.bus(cluster)).await?;
    let mut over_mqtt = Fleet::start(&broker.address().to_string()).await?;
    let discarding = Bare::start(AGENTS, drop).await?;
    let parsing = Bare::start(AGENTS, |event| {
        Message::try_from(event).iter().for_each(parse_spec);
    })
    .await?;
    let (message, _) = message()?;
    let work = fixtures::event_work("uid", "web", "c0")?;
    let encode = || {
        drop(black_box(serde_json::to_vec(&work.metadata)));
        message.clone()
    };
    let rate = |seconds: f64| WORKS as f64 / seconds;
    let [mut grpc, mut mqtt, mut bare, mut ceiling] = [const { Vec::new() }; 4];
    for _ in 0..ROUNDS {
        grpc.push(rate(over_grpc.round().await?));
        mqtt.push(rate(over_mqtt.round().await?));
        bare.push(rate(discarding.send(|| message.clone(), WORKS).await?));
        ceiling.push(rate(parsing.send(encode, WORKS).await?));
    }
    let name = format!("works to {AGENTS} agents over gRPC");
    let figure = |name: String| Figure::new("GRPC", name, median(&grpc), "works/s");
    let ratio = Ratio::of(&grpc, &bare);
    let is = "the same streams, with the metadata written and the JSON read by serde_json";
    report.add(
        figure(name.clone())
            .in_rounds(
                median(&bare),
                "bare tonic streams of the same events, alternating",
                ratio,
            )
            .floor(MIN_RATIO * median(&bare), median(&ceiling), is)
            .met_in_full(ratio.median >= MIN_RATIO),
    );
    report.add(figure(format!("{name}, beside MQTT")).in_rounds(
        median(&mqtt),
        "the same works over muster's broker, alternating",
        Ratio::of(&grpc, &mqtt),
    ));
    drop(over_mqtt);
    broker.stop().await;
    Ok(())
}
