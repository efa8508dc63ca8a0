//! P10: how long it takes until a hub and an agent with 10,000 works agree after their broker was away.
//!
//! Hub and agent run in separate processes, and the embedded broker, which is restarted, in this
//! one. The agent only writes status. Time runs from the later subscription until every work has a
//! current status on the hub. The cases are: no changes, 1% of the specs or all statuses changed
//! during the outage, and an empty agent. The baseline sends as many bare MQTT messages of the same size through the
//! same broker and driver. The floor of changed statuses also encodes and decodes them, and writes
//! them to a hub's API that is being watched. That of an empty agent encodes and decodes the specs
//! and the statuses, and stores nothing.

use std::hint::black_box;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kube::Client;
use muster_broker::Broker;
use muster_cloudevents::{Action, Message, Source};
use ring::digest::{SHA256, digest};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::support::bare_codec::{parse_spec, parse_status, reported_work};
use crate::support::bare_mqtt::Bare;
use crate::support::event_side::{CLUSTER, EventSide, State, hub_with_works, write_statuses};
use crate::support::events::{CODEC, SOURCE, Traffic, broker, dialect};
use crate::support::figure::{Figure, Report};
use crate::support::machine::millis;
use crate::support::rounds::{Ratio, median, percentile};
use crate::support::size::{lasting, sized};
use crate::support::{fixtures, servers};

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
/// The goals: ms when nothing has changed, and memory of either side compared with that of before.
const MAX_UNCHANGED_MILLIS: f64 = 50.0;
const MAX_MEMORY: f64 = 2.0;
/// With an empty agent, and with all statuses changed; the latter also beside the bare messages.
const MAX_EMPTY_MILLIS: f64 = 3_000.0;
const MAX_CHANGED_MILLIS: f64 = 1_000.0;
const MAX_OF_MESSAGES: f64 = 3.0;
/// How many times as long as usual a new spec may take meanwhile.
const MAX_DELAY: f64 = 5.0;
const CHANGED_FLOOR: &str = "for each status: JSON and its hash, a message with its attributes, a bare patch and a watch event";
const EMPTY_FLOOR: &str = "for each spec and each status: JSON and a bare message";
const IDLE_PINGS: usize = sized(100, 2);
/// What sdk-go takes for this many statuses: it sends 50 a second after the first 100.
#[allow(clippy::cast_precision_loss, reason = "10,000")]
const OCM_MILLIS: f64 = (WORKS - 100) as f64 / 50.0 * 1e3;

/// Both sides and their broker.
struct Pair {
    broker: Option<Broker>,
    address: String,
    port: u16,
    hub: EventSide,
    agent: EventSide,
    /// An API like the hub's, for the floor.
    bare_hub: Client,
}

/// The state of both sides at one time.
#[derive(Clone, Copy)]
struct Both {
    hub: State,
    agent: State,
}

/// The milliseconds that a new spec took, and a bare message beside it if that has arrived.
#[derive(Clone, Copy)]
struct Ping {
    spec: f64,
    bare: Option<f64>,
}

/// One convergence.
struct Converged {
    millis: f64,
    /// From the start of the broker on.
    since_broker_millis: f64,
    bare_millis: f64,
    /// The milliseconds of the floor, and what it does.
    floor: Option<(f64, &'static str)>,
    pings: Vec<Ping>,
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
            bare_hub: hub_with_works(WORKS).await?,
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

    /// Changes a work on the hub, and waits until the agent has it.
    async fn ping(&mut self) -> Result<Ping> {
        let before = self.agent.command("state").await?;
        self.hub.command("ping").await?;
        let sent = Instant::now();
        loop {
            ensure!(sent.elapsed() < WAIT_TIMEOUT, "a new spec never arrived");
            sleep(Duration::from_millis(10)).await;
            let now = self.agent.command("state").await?;
            let arrived = |(delay, count), (_, before)| (count > before).then(|| millis(delay));
            if let Some(spec) = arrived(now.ping, before.ping) {
                let bare = arrived(now.bare_ping, before.bare_ping);
                // Not to wait would leave out exactly the slowest bare messages.
                if bare.is_some() || sent.elapsed() > QUIET_PERIOD {
                    return Ok(Ping { spec, bare });
                }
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
        let floor = match meanwhile {
            Meanwhile::Statuses(number) => {
                let writes = write_statuses(&self.bare_hub, WORKS, number);
                Some((self.statuses_beside(writes).await?, CHANGED_FLOOR))
            }
            Meanwhile::NewAgent => Some((self.empty_agent_floor().await?, EMPTY_FLOOR)),
            Meanwhile::Nothing | Meanwhile::Changes => None,
        };
        Ok(Converged {
            floor,
            millis: millis_between(subscribed, last),
            since_broker_millis,
            bare_millis: self.bare(&before, &after).await?,
            pings,
            before,
            after,
        })
    }

    /// Returns the milliseconds that libraries need for all specs and all statuses.
    async fn empty_agent_floor(&self) -> Result<f64> {
        let bare = Bare::start(&self.address, 1).await?;
        let work = fixtures::event_work("uid", "web", CLUSTER)?;
        let source = Source::new(SOURCE, dialect(), CODEC)?;
        let message = source.send(Action::UpdateRequest, &work)?.message;
        let encode = || {
            drop(black_box(serde_json::to_vec(&(&work.metadata, &work.spec))));
            message.clone()
        };
        self.statuses_beside(bare.exchange(encode, Some(parse_spec), WORKS))
            .await
    }

    /// Returns the milliseconds that libraries need for all statuses, and for `other`. They work
    /// side by side in one process, and no step waits for another.
    async fn statuses_beside<T>(&self, other: impl Future<Output = Result<T>>) -> Result<f64> {
        let bare = Bare::start(&self.address, 1).await?;
        let (work, event) = reported_work()?;
        // The wire format has attributes, and hashes a status in another shape than it sends it.
        let encode = || {
            let hashed = serde_json::to_vec(&work.status).unwrap_or_default();
            black_box(digest(&SHA256, &hashed));
            drop(black_box(serde_json::to_vec(&(
                &work.metadata,
                &work.status,
            ))));
            event.message.clone()
        };
        let started = Instant::now();
        tokio::try_join!(bare.exchange(encode, Some(parse_status), WORKS), other)?;
        Ok(millis(started.elapsed()))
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

        add_case(
            &mut report,
            "nothing changed",
            &unchanged,
            Some(&|_| MAX_UNCHANGED_MILLIS),
        );
        add_case(&mut report, "1 % of the specs changed", &specs, None);
        let most = |bare: f64| MAX_CHANGED_MILLIS.min(MAX_OF_MESSAGES * bare);
        add_case(&mut report, "all statuses changed", &statuses, Some(&most));
        add_case(
            &mut report,
            "the agent has nothing",
            &empty,
            Some(&|_| MAX_EMPTY_MILLIS),
        );
        report_delay(&mut report, &statuses, &idle);
        let all: Vec<_> = [unchanged, specs, statuses, empty]
            .into_iter()
            .flatten()
            .collect();
        report_memory(&mut report, &all);
        Ok(())
    })
}

fn report_delay(report: &mut Report, rounds: &[Converged], idle: &[Ping]) {
    let busy: &Vec<_> = &rounds
        .iter()
        .flat_map(|round| round.pings.clone())
        .collect();
    // The first specs of a round meet the resync requests.
    let first: Vec<Vec<_>> = rounds
        .iter()
        .map(|round| round.pings.iter().take(5).map(|ping| ping.spec).collect())
        .collect();
    let specs = |pings: &[Ping]| pings.iter().map(|ping| ping.spec).collect::<Vec<_>>();
    let bare: Vec<_> = busy.iter().filter_map(|ping| ping.bare).collect();
    let all = [specs(busy), specs(idle), bare];
    let [busy, idle, bare] = all.each_ref().map(|delays| percentile(delays, 0.99));
    let name = "delay of a new spec while all statuses resync, p99";
    let floor = "a bare patch, its watch event and a bare message to the agent, meanwhile";
    report.add(
        Figure::new("P10", name, busy, "ms")
            .below(idle, "the same while idle")
            .met_in_full(busy <= MAX_DELAY * idle)
            .floor(MAX_DELAY * idle, bare, floor)
            .params(json!({"p50_ms": median(&all[0]), "idle_p50_ms": median(&all[1]),
                "p90_ms": percentile(&all[0], 0.9), "specs": all[0].len(), "first_ms_of_rounds": first})),
    );
}

/// `goal` returns the most milliseconds, given those of the bare messages.
#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
fn add_case(
    report: &mut Report,
    case: &str,
    rounds: &[Converged],
    goal: Option<&dyn Fn(f64) -> f64>,
) {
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
    let mut figure = Figure::new("P10", &*name, median(&ours), "ms").in_rounds(
        median(&bare),
        "as many bare MQTT messages of the same bytes, same broker and driver, after each",
        Ratio::of(&bare, &ours),
    );
    if let Some(most) = goal {
        let most = most(median(&bare));
        figure = figure.met_in_full(median(&ours) <= most);
        let (floors, names): (Vec<_>, Vec<_>) = rounds.iter().filter_map(|it| it.floor).unzip();
        if let Some(is) = names.first() {
            figure = figure.floor(most, median(&floors), is);
        }
    }
    report.add(figure.params(params.clone()));
    report.add(
        Figure::new("P10", format!("{name}, beside OCM"), median(&ours), "ms")
            .below(
                OCM_MILLIS,
                "sdk-go at its limit of 50 events/s, one each work, computed",
            )
            .params(params),
    );
    for (side, sent) in [("hub", &by_hub as &dyn Fn(&_) -> _), ("agent", &by_agent)] {
        let bytes: Vec<f64> = rounds.iter().map(|it| sent(it).1 as f64).collect();
        let name = format!("bytes that the {side} sends, {case}");
        // 2,497 and 2,337 bytes a work, without what MQTT adds in front.
        let all = WORKS as f64 * if side == "hub" { 2_497.0 } else { 2_337.0 };
        report.add(
            Figure::new("P10", name, median(&bytes) / 1e3, "KB")
                .below(
                    all / 1e3,
                    "each work once as sdk-go sends it, recorded packets",
                )
                .params(json!({"works": WORKS})),
        );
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
            Figure::new("P10", name, peak, "MiB")
                .below(steady, "its resident memory before, median")
                .met_in_full(peak <= MAX_MEMORY * steady)
                .params(json!({"works": WORKS, "allocator": "mimalloc"})),
        );
    }
}
