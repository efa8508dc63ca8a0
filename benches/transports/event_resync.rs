//! How long it takes until a hub and an agent with 10,000 works agree after their broker was away.
//!
//! Hub and agent run in separate processes, and the embedded broker, which is restarted, in this
//! one. The agent only writes status. Time runs from the later subscription until every work has a
//! current status on the hub. The cases are: no changes, 1% of the specs or all statuses changed
//! during the outage, and an empty agent. The baseline sends as many bare MQTT messages of the
//! same size through the same broker and driver.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use muster_broker::Broker;
use muster_cloudevents::Message;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::support::bare_mqtt::Bare;
use crate::support::event_side::{EventSide, State};
use crate::support::events::{Traffic, broker};
use crate::support::figure::{Figure, Report};
use crate::support::machine::millis;
use crate::support::rounds::{Ratio, median, percentile};
use crate::support::servers;
use crate::support::size::{lasting, sized};

const WORKS: usize = sized(10_000, 200);
const CHANGED: usize = WORKS / 100;
const ROUNDS: usize = sized(5, 1);
/// Both sides resend the last minute's events, so the unchanged case waits that long first.
const SILENCE: Duration = lasting(61_000, 1_000);
const LIMIT: Duration = Duration::from_secs(900);
/// How long one convergence may take.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// The quiet period that marks the end of a resync.
const QUIET_PERIOD: Duration = Duration::from_millis(300);
const IDLE_PINGS: usize = sized(100, 2);

/// Both sides and their broker.
struct Pair {
    broker: Option<Broker>,
    address: String,
    port: u16,
    hub: EventSide,
    agent: EventSide,
}

/// The state of both sides at one time.
#[derive(Clone, Copy)]
struct Both {
    hub: State,
    agent: State,
}

/// One convergence.
struct Converged {
    millis: f64,
    /// From the start of the broker on.
    since_broker_millis: f64,
    bare_millis: f64,
    /// The milliseconds that new specs took meanwhile.
    pings: Vec<f64>,
    before: Both,
    after: Both,
}

#[allow(clippy::cast_precision_loss, reason = "no bench takes a month")]
fn millis_between(from: u64, to: u64) -> f64 {
    to.saturating_sub(from) as f64 / 1e6
}

impl Pair {
    async fn start() -> Result<Self> {
        let broker = broker(0).await?;
        let address = broker.address().to_string();
        Ok(Self {
            port: broker.address().port(),
            broker: Some(broker),
            hub: EventSide::start(&["hub", &address, &WORKS.to_string()])?,
            agent: EventSide::start(&["agent", &address])?,
            address,
        })
    }

    async fn command(&mut self, command: &str) -> Result<Both> {
        Ok(Both {
            hub: self.hub.command(command).await?,
            agent: self.agent.command(command).await?,
        })
    }

    /// Waits until both agree, the hub in this session and the agent in that, and nothing happens.
    async fn agree(&mut self, hub: u64, agent: u64) -> Result<Both> {
        let begin = Instant::now();
        let mut last: Option<(Both, Instant)> = None;
        loop {
            let now = self.command("state").await?;
            let settled = |state: &State, sessions| {
                let traffic = state.traffic;
                traffic.sessions == sessions
                    && traffic.received == traffic.handled
                    && state.waiting == 0
                    && state.done == WORKS
            };
            let agree = settled(&now.hub, hub)
                && settled(&now.agent, agent)
                && now.hub.reported == now.agent.reported;
            let at = |both: &Both| {
                let (hub, agent) = (both.hub.traffic, both.agent.traffic);
                hub.last_nanos.max(agent.last_nanos)
            };
            match last {
                Some((before, since)) if agree && at(&before) == at(&now) => {
                    if since.elapsed() >= QUIET_PERIOD {
                        return Ok(now);
                    }
                }
                _ if agree => last = Some((now, Instant::now())),
                _ => last = None,
            }
            ensure!(
                begin.elapsed() < WAIT_TIMEOUT,
                "no agreement within {WAIT_TIMEOUT:?}: the hub has {} of {WORKS} statuses, the agent {}, \
                 {} and {} wait",
                now.hub.done,
                now.agent.done,
                now.hub.waiting,
                now.agent.waiting
            );
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Changes a work on the hub, and returns the milliseconds until the agent has it.
    async fn ping(&mut self) -> Result<f64> {
        let before = self.agent.command("state").await?;
        self.hub.command("ping").await?;
        let sent = Instant::now();
        loop {
            ensure!(sent.elapsed() < WAIT_TIMEOUT, "a new spec never arrived");
            sleep(Duration::from_millis(10)).await;
            let now = self.agent.command("state").await?;
            if now.ping.1 > before.ping.1 {
                return Ok(millis(now.ping.0));
            }
        }
    }

    async fn stop_broker(&mut self) -> Result<()> {
        let broker = self.broker.take().context("the broker runs")?;
        broker.stop().await;
        Ok(())
    }

    /// Stops the broker, runs `meanwhile`, and restarts it.
    async fn outage(&mut self, meanwhile: Meanwhile) -> Result<Converged> {
        self.stop_broker().await?;
        match meanwhile {
            Meanwhile::Changes => _ = self.hub.command(&format!("change {CHANGED}")).await?,
            Meanwhile::Statuses(number) => {
                _ = self.agent.command(&format!("report {number}")).await?;
            }
            Meanwhile::Nothing | Meanwhile::NewAgent => {}
        }
        let mut before = self.command("forget").await?;
        let started = Instant::now();
        self.broker = Some(broker(self.port).await?);
        if let Meanwhile::NewAgent = meanwhile {
            // Wait for the hub, or the agent's resync request would be lost.
            let joined = before.hub.traffic.sessions + 1;
            while self.hub.command("state").await?.traffic.sessions < joined {
                sleep(Duration::from_millis(20)).await;
            }
            let agent = EventSide::start(&["agent", &self.address])?;
            // The other ends with its process.
            drop(std::mem::replace(&mut self.agent, agent));
            before.agent.traffic = Traffic::default();
        }
        let sessions = [before.hub, before.agent].map(|side| side.traffic.sessions + 1);
        let mut pings = Vec::new();
        while let Meanwhile::Statuses(number) = meanwhile {
            let now = self.command("state").await?;
            if [now.hub, now.agent].map(|side| side.traffic.sessions) != sessions {
                sleep(Duration::from_millis(5)).await;
            } else if pings.is_empty() || now.hub.reported < number * WORKS {
                pings.push(self.ping().await?);
            } else {
                break;
            }
        }
        let after = self.agree(sessions[0], sessions[1]).await?;
        let since_broker_millis = started.elapsed().as_secs_f64() * 1e3;
        let (hub, agent) = (after.hub.traffic, after.agent.traffic);
        let subscribed = hub.subscribed_nanos.max(agent.subscribed_nanos);
        let last = hub.last_nanos.max(agent.last_nanos);
        Ok(Converged {
            millis: millis_between(subscribed, last),
            since_broker_millis,
            bare_millis: self.bare(&before, &after).await?,
            pings,
            before,
            after,
        })
    }

    /// Sends as much as both sides did.
    async fn bare(&self, before: &Both, after: &Both) -> Result<f64> {
        let bare = Bare::start(&self.address, 1).await?;
        let mut millis = 0.0;
        for (before, after) in [(before.hub, after.hub), (before.agent, after.agent)] {
            let (count, bytes) = sent(&before, &after);
            if let Some(bytes) = bytes.checked_div(count) {
                let message = message_of(bytes)?;
                millis += bare.send(&message, usize::try_from(count)?).await? * 1e3;
            }
        }
        Ok(millis)
    }
}

fn message_of(bytes: u64) -> Result<Message> {
    Ok(Message {
        payload: Bytes::from(vec![b'x'; usize::try_from(bytes)?]),
        ..Message::default()
    })
}

#[derive(Clone, Copy)]
enum Meanwhile {
    Nothing,
    Changes,
    /// Every status gets this number.
    Statuses(usize),
    NewAgent,
}

/// Messages and bytes that a side has sent meanwhile.
fn sent(before: &State, after: &State) -> (u64, u64) {
    let (before, after) = (before.traffic, after.traffic);
    (
        after.sent - before.sent,
        after.sent_bytes - before.sent_bytes,
    )
}

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let mut report = Report::start();
        let mut pair = Pair::start().await?;
        pair.agree(1, 1).await?;
        // The resyncs that follow a burst are over by then.
        sleep(SILENCE / 10).await;
        let mut idle = Vec::new();
        for _ in 0..IDLE_PINGS {
            idle.push(pair.ping().await?);
        }
        sleep(SILENCE).await;
        let mut rounds = async |meanwhile: fn(usize) -> Meanwhile| {
            let mut rounds = Vec::new();
            for round in 1..=ROUNDS {
                rounds.push(pair.outage(meanwhile(round)).await?);
            }
            anyhow::Ok(rounds)
        };
        let unchanged = rounds(|_| Meanwhile::Nothing).await?;
        let specs = rounds(|_| Meanwhile::Changes).await?;
        let statuses = rounds(Meanwhile::Statuses).await?;
        let empty = rounds(|_| Meanwhile::NewAgent).await?;

        add_case(&mut report, "nothing changed", &unchanged);
        add_case(&mut report, "1 % of the specs changed", &specs);
        add_case(&mut report, "all statuses changed", &statuses);
        add_case(&mut report, "the agent has nothing", &empty);
        report_delay(&mut report, &statuses, &idle);
        let all: Vec<_> = [unchanged, specs, statuses, empty]
            .into_iter()
            .flatten()
            .collect();
        report_memory(&mut report, &all);
        Ok(())
    })
}

fn report_delay(report: &mut Report, rounds: &[Converged], idle: &[f64]) {
    let busy: Vec<_> = rounds.iter().flat_map(|it| it.pings.clone()).collect();
    let name = "delay of a new spec while all statuses resync, p99";
    let figure = Figure::new(name, percentile(&busy, 0.99), "ms");
    report.add(
        figure
            .below(percentile(idle, 0.99), "the same while idle")
            .params(
                json!({"p50_ms": median(&busy), "idle_p50_ms": median(idle), "specs": busy.len()}),
            ),
    );
}

#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
fn add_case(report: &mut Report, case: &str, rounds: &[Converged]) {
    let of = |value: fn(&Converged) -> f64| rounds.iter().map(value).collect::<Vec<f64>>();
    let (ours, bare) = (of(|it| it.millis), of(|it| it.bare_millis));
    let by_hub = |it: &Converged| sent(&it.before.hub, &it.after.hub);
    let by_agent = |it: &Converged| sent(&it.before.agent, &it.after.agent);
    let sent = |side: &dyn Fn(&Converged) -> (u64, u64)| {
        let messages: Vec<f64> = rounds.iter().map(|it| side(it).0 as f64).collect();
        let bytes: Vec<f64> = rounds.iter().map(|it| side(it).1 as f64).collect();
        json!({"messages": median(&messages), "bytes": median(&bytes)})
    };
    // What the earlier side sends before the other has subscribed is lost, and sent again.
    let hub_ahead = of(|it| {
        let [hub, agent] = [it.after.hub, it.after.agent].map(|it| it.traffic.subscribed_nanos);
        (millis_between(hub, agent) - millis_between(agent, hub)).round()
    });
    let messages: Vec<_> = rounds
        .iter()
        .map(|it| [by_hub(it).0, by_agent(it).0])
        .collect();
    let params = json!({"works": WORKS, "sent_by_hub": sent(&by_hub),
        "sent_by_agent": sent(&by_agent), "ms_of_rounds": ours,
        "hub_ahead_ms_of_rounds": hub_ahead, "messages_of_rounds": messages,
        "ms_from_broker_start": median(&of(|it| it.since_broker_millis))});
    let name = format!("resync of {WORKS} works, {case}");
    let figure = Figure::of_rounds(name, &ours, "ms").in_rounds(
        median(&bare),
        "as many bare MQTT messages of the same bytes, same broker and driver, after each",
        Ratio::of(&bare, &ours),
    );
    report.add(figure.params(params));
    for (side, sent) in [("hub", &by_hub as &dyn Fn(&_) -> _), ("agent", &by_agent)] {
        let bytes: Vec<f64> = rounds.iter().map(|it| sent(it).1 as f64).collect();
        let name = format!("bytes that the {side} sends, {case}");
        let figure = Figure::new(name, median(&bytes) / 1e3, "KB");
        report.add(figure.params(json!({"works": WORKS})));
    }
}

#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
fn report_memory(report: &mut Report, rounds: &[Converged]) {
    const KIB_IN_MIB: f64 = 1024.0;
    for (side, of) in [
        ("hub", (|both| both.hub) as fn(&Both) -> State),
        ("agent", |both| both.agent),
    ] {
        let greatest = |value: &dyn Fn(&Converged) -> u64| {
            rounds.iter().map(value).max().unwrap_or_default() as f64 / KIB_IN_MIB
        };
        let peak = greatest(&|it| of(&it.after).peak_kib);
        let steady: Vec<f64> = rounds
            .iter()
            .map(|it| of(&it.before).resident_kib as f64 / KIB_IN_MIB)
            .collect();
        let steady = median(&steady);
        let name = format!("peak memory of the {side} over all resyncs of {WORKS} works");
        report.add(
            Figure::new(name, peak, "MiB")
                .below(steady, "its resident memory before, median")
                .params(json!({"works": WORKS, "allocator": "mimalloc"})),
        );
    }
}
