//! A hub with up to 10,000 connected clusters: what they cost it, and how soon they are back.
//!
//! The hub is the program, with its default settings and a data directory. Stand-ins in another
//! process connect to it on loopback, each with a certificate of its own. One set selects all.
//! The baseline of a rollout is the hub's actors on a file in this process, with a fake agent for all
//! clusters, as in `scale`.

mod application;
pub(crate) mod fleet;
mod hub_process;
mod link;
mod options;
pub(crate) mod platform;
mod site;
mod stand_in;
mod statuses;
mod unread;
pub(crate) mod wire;

use std::time::Duration;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use muster_apiserver::Storage;
use muster_hub::register_cluster;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use self::fleet::Fleet;
use self::options::{Driver, Options, Part};
use self::site::Site;
use crate::support::figure::{Figure, Report};
use crate::support::hub::{Hub, cluster};
use crate::support::instant_agents::{CONCURRENCY, InstantAgents};
use crate::support::rounds::{exponent, median};
use crate::support::size::{lasting, sized};
use crate::support::{fixtures, machine, servers};
use crate::tests_support::parts::{MissingPart, Parts};
use crate::tests_support::postgres::Postgres;

/// The changes of the set whose CPU time is measured.
const ROUNDS: usize = sized(3, 1);
/// The most clusters that get a large application. The hub stores a copy for each.
const MAX_WITH_LARGE: usize = 1_000;
/// How long the smaller fleets stay connected, at most.
const SHORT_HOLD: Duration = Duration::from_secs(60);
/// The time for the hub to finish with a step.
const SETTLING: Duration = lasting(5_000, 200);

/// What a connected fleet costs its hub.
struct Cost {
    idle_cores: f64,
    /// CPU seconds, with the heartbeats meanwhile.
    rollouts: Vec<f64>,
    memory_mb: f64,
    peak_mb: f64,
    connections: f64,
}

#[allow(clippy::cast_precision_loss, reason = "no fleet has 2^52 clusters")]
const fn number(count: usize) -> f64 {
    count as f64
}

pub(crate) fn run() -> Result<()> {
    let options = Options::read()?;
    servers::block_on_for(Duration::MAX, async {
        let mut report = Report::start();
        if options.parts.contains(&Part::Fleet) {
            Box::pin(all_sizes(&mut report, &options)).await?;
        }
        for &driver in &options.drivers {
            if options.parts.contains(&Part::Real) {
                Box::pin(real_agents(&mut report, &options, driver)).await?;
            }
            if options.parts.contains(&Part::Large) {
                Box::pin(large_application(&mut report, &options, driver)).await?;
            }
            if options.parts.contains(&Part::Failover) {
                Box::pin(failover(&mut report, &options, driver)).await?;
            }
        }
        Ok(())
    })
}

async fn all_sizes(report: &mut Report, options: &Options) -> Result<()> {
    for &driver in &options.drivers {
        let mut costs = Vec::new();
        for &clusters in &options.sizes {
            let is_largest = Some(&clusters) == options.sizes.last();
            let hold = if is_largest {
                options.hold
            } else {
                options.hold.min(SHORT_HOLD)
            };
            let baseline = Box::pin(without_connections(clusters)).await?;
            let mut site = Box::pin(Site::start(&options.program, driver, None)).await?;
            let cost = Box::pin(one_size(report, &mut site, clusters, hold, &baseline)).await;
            costs.push((number(clusters), cost.with_context(|| site.logs())?));
        }
        let growth = |what: &str, of: fn(&Cost) -> f64| {
            let points: Vec<_> = costs.iter().map(|(size, cost)| (*size, of(cost))).collect();
            let name = format!("growth of {what} over {driver}");
            // A few clusters can take less CPU than the clock shows.
            let value = Some(exponent(&points)).filter(|it| it.is_finite());
            value.map(|it| Figure::new(name, it, "exponent").params(json!({"by_clusters": points})))
        };
        let memory = growth("the memory", |cost| cost.memory_mb);
        let idle = growth("the idle CPU", |cost| cost.idle_cores);
        let rollout = growth("the CPU of a rollout", |cost| median(&cost.rollouts));
        for figure in [memory, idle, rollout].into_iter().flatten() {
            report.add(figure);
        }
    }
    Ok(())
}

/// Returns the CPU seconds of each change of the set.
async fn without_connections(clusters: usize) -> Result<Vec<f64>> {
    let dir = tempfile::tempdir()?;
    let hub = Hub::on(servers::hub_api_in(Storage::Redb(dir.path().join("hub.redb"))).await?);
    let (client, labels) = (&hub.client, &[].into());
    let status = |generation| json!({"status": fixtures::event_status(generation)});
    let agents = InstantAgents::start(client.clone(), status);
    let register = |index| async move { register_cluster(client, &cluster(index), labels).await };
    let registered = stream::iter(0..clusters).map(register);
    registered
        .buffer_unordered(CONCURRENCY)
        .try_collect::<()>()
        .await?;
    site::roll_out(client, 0).await?;
    let mut rounds = Vec::new();
    for round in 1..=ROUNDS {
        let before = machine::process_cpu();
        site::roll_out(client, round).await?;
        rounds.push(machine::process_cpu().saturating_sub(before).as_secs_f64());
    }
    drop(agents);
    hub.stop().await?;
    Ok(rounds)
}

/// Rolls the set out, lets the fleet idle, and then changes the set. Returns after `hold`.
async fn measure(site: &Site, hold: Duration) -> Result<Cost> {
    let (hub, end) = (&site.hubs[0], Instant::now() + hold);
    site.roll_out(0).await?;
    sleep(SETTLING).await;
    let (began, before) = (Instant::now(), hub.cpu()?);
    sleep(hold * 3 / 4).await;
    let idle_cores = hub
        .cpu()?
        .saturating_sub(before)
        .div_duration_f64(began.elapsed());
    let mut rollouts = Vec::new();
    for round in 1..=ROUNDS {
        let before = hub.cpu()?;
        site.roll_out(round).await?;
        rollouts.push(hub.cpu()?.saturating_sub(before).as_secs_f64());
    }
    sleep_until(end).await;
    Ok(Cost {
        idle_cores,
        rollouts,
        memory_mb: hub.memory("VmRSS")?,
        peak_mb: hub.memory("VmHWM")?,
        connections: hub.connections().await?,
    })
}

async fn one_size(
    report: &mut Report,
    site: &mut Site,
    clusters: usize,
    hold: Duration,
    baseline: &[f64],
) -> Result<Cost> {
    let fleet_name = format!("{clusters} clusters over {}", site.driver);
    let figure =
        |what: &str, value, unit| Figure::new(format!("{what}, {fleet_name}"), value, unit);
    let mut fleet = Box::pin(Fleet::start(site, clusters)).await?;
    fleet.reset().await?;
    let (began, since) = (Instant::now(), Timestamp::now());
    let cost = Box::pin(measure(site, hold)).await?;
    let stayed = clusters - fleet.tally().await?.cut_off[0];
    let stayed = stayed.min(site.available_since(since).await?);
    let details = json!({"seconds": began.elapsed().as_secs(), "connections": cost.connections});
    report.add(figure("clusters that stay connected", number(stayed), "").params(details));
    report.add(figure("memory", cost.memory_mb, "MB").params(json!({"peak_mb": cost.peak_mb})));
    report.add(figure("idle CPU", cost.idle_cores, "cores"));
    let rollout = Figure::of_rounds(
        format!("CPU of a rollout, {fleet_name}"),
        &cost.rollouts,
        "s",
    );
    report.add(rollout.below_rounds(baseline, "without connections"));

    fleet.reset().await?;
    let (killed, since) = (Instant::now(), Timestamp::now());
    site.hubs[0].kill().await?;
    site.hubs[0].start().await?;
    let ready = killed.elapsed().as_secs_f64();
    fleet.until_up(clusters).await?;
    let back = killed.elapsed().as_secs_f64();
    let cpu = site.hubs[0].cpu()?.as_secs_f64();
    let params = json!({"ready_s": ready, "cpu_s": cpu, "peak_mb": site.hubs[0].memory("VmHWM")?});
    report.add(figure("from a kill until all are back", back, "s").params(params));
    sleep(SETTLING).await;
    if site.driver == Driver::Grpc {
        report.add(figure(
            "works sent again after it",
            number(fleet.tally().await?.specs),
            "",
        ));
    }
    // This shows that they are really back.
    site.roll_out(ROUNDS + 1).await?;
    let offline = clusters - site.available_since(since).await?;
    report.add(figure("clusters marked offline by it", number(offline), ""));
    fleet.stop().await?;
    Ok(cost)
}

/// Compares what real agents and stand-ins cost a hub.
async fn real_agents(report: &mut Report, options: &Options, driver: Driver) -> Result<()> {
    let (clusters, hold) = (options.sizes[0], options.hold.min(SHORT_HOLD));
    let site = Box::pin(Site::start(&options.program, driver, None)).await?;
    let fleet = Box::pin(Fleet::start(&site, clusters)).await?;
    let stand_ins = Box::pin(measure(&site, hold)).await?;
    fleet.stop().await?;
    drop(site);
    let site = Box::pin(Site::start(&options.program, driver, None)).await?;
    let _agents = site.join(clusters).await.with_context(|| site.logs())?;
    let real = Box::pin(measure(&site, hold)).await?;
    let mut add = |what: &str, unit, of: fn(&Cost) -> f64| {
        let name = format!("{what} with {clusters} real agents over {driver}");
        report.add(Figure::new(name, of(&real), unit).below(of(&stand_ins), "stand-ins"));
    };
    add("connections", "", |cost| cost.connections);
    add("memory", "MB", |cost| cost.memory_mb);
    add("idle CPU", "cores", |cost| cost.idle_cores);
    add("CPU of a rollout", "s", |cost| median(&cost.rollouts));
    Ok(())
}

/// Compares what a new image tag of a large application and a change of the small set cost a hub.
async fn large_application(report: &mut Report, options: &Options, driver: Driver) -> Result<()> {
    let clusters = MAX_WITH_LARGE.min(*options.sizes.last().context("no size")?);
    let site = Box::pin(Site::start(&options.program, driver, None)).await?;
    let fleet = Box::pin(Fleet::start(&site, clusters)).await?;
    let mut seconds = Vec::new();
    for round in 0..2 * (1 + ROUNDS) {
        let before = site.hubs[0].cpu()?;
        let rolled_out = if round <= ROUNDS {
            site.roll_out(round).await
        } else {
            site.roll_out_large(round).await
        };
        rolled_out.with_context(|| site.logs())?;
        seconds.push(site.hubs[0].cpu()?.saturating_sub(before).as_secs_f64());
    }
    // The first round of each is an install.
    let (small, large) = seconds.split_at(1 + ROUNDS);
    let name = format!("CPU of a new image tag in 450 KB, to {clusters} clusters over {driver}");
    let figure = Figure::of_rounds(name, &large[1..], "s");
    report.add(figure.below_rounds(&small[1..], "the small set"));
    fleet.stop().await
}

/// Starts a database, or says that this machine has none.
async fn postgres() -> Result<Option<Postgres>> {
    match Box::pin(Postgres::start(&Parts::find()?, true)).await {
        Err(error) if error.is::<MissingPart>() => {
            eprintln!("skipped PostgreSQL: {error}");
            Ok(None)
        }
        database => database.map(Some),
    }
}

/// Kills the leader of two hubs on PostgreSQL, which have half of the stand-ins each.
async fn failover(report: &mut Report, options: &Options, driver: Driver) -> Result<()> {
    let Some(database) = postgres().await? else {
        return Ok(());
    };
    let clusters = *options.sizes.last().context("no size")?;
    let mut site = Box::pin(Site::start(&options.program, driver, Some(&database))).await?;
    let killed = Box::pin(kill_leader(report, &mut site, clusters)).await;
    killed.with_context(|| site.logs())
}

async fn kill_leader(report: &mut Report, site: &mut Site, clusters: usize) -> Result<()> {
    let fleet_name = format!("{clusters} clusters over {} at two hubs", site.driver);
    let figure =
        |what: &str, value, unit| Figure::new(format!("{what}, {fleet_name}"), value, unit);
    let mut fleet = Box::pin(Fleet::start(site, clusters)).await?;
    site.roll_out(0).await?;
    sleep(SETTLING).await;
    anyhow::ensure!(
        site.hubs[0].is_leading().await?,
        "the first hub does not lead"
    );
    fleet.reset().await?;
    let (killed, since) = (Instant::now(), Timestamp::now());
    site.hubs[0].kill().await?;
    fleet.until_up(clusters.div_ceil(2)).await?;
    let back = killed.elapsed().as_secs_f64();
    site.roll_out(1).await?;
    let params = json!({"rolled_out_s": killed.elapsed().as_secs_f64()});
    report.add(figure("from a kill of the leader until all are back", back, "s").params(params));
    let cut_off = number(fleet.tally().await?.cut_off[1]);
    report.add(figure(
        "agents of the other hub that are cut off",
        cut_off,
        "",
    ));
    let offline = clusters - site.available_since(since).await?;
    report.add(figure("clusters marked offline", number(offline), ""));
    fleet.stop().await
}
