//! The process of the stand-ins.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use muster_pki::{Authority, Key, SigningRequest};
use muster_registration::names;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};

use super::link::Link;
use super::options::Driver;
use super::site::{LIMIT, Site, admin_client, client_config};
use super::stand_in;
use super::statuses::Statuses;
use crate::support::hub::cluster;
use crate::support::process::{Process, commands};
use crate::support::servers;

/// The program's argument that makes it the stand-ins.
pub(crate) const STAND_INS: &str = "stand-ins";

/// The stand-ins start over the time of one heartbeat, or faster if they are few.
const MAX_START_TIME: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Plan {
    clusters: usize,
    driver: Driver,
    /// Stand-ins take turns in which of these they begin with.
    servers: Vec<String>,
    /// The hub's CA and its key.
    identity_dir: PathBuf,
    /// The port of the hub's API, if one reader gets the specs there for all stand-ins.
    api_port: Option<u16>,
}

/// The state of the stand-ins. The counts of events are since the last [`Fleet::reset`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Tally {
    /// Those that follow their works and renew their lease.
    pub(super) up: usize,
    /// Those that were cut off, by the hub that they began with.
    pub(super) cut_off: Vec<usize>,
    /// The specs that have arrived as events.
    pub(super) specs: usize,
}

/// A handle to the process.
pub(super) struct Fleet {
    process: Process,
    clusters: usize,
}

impl Fleet {
    /// Registers the clusters, and returns once all their stand-ins are up.
    pub(super) async fn start(site: &Site, clusters: usize) -> Result<Self> {
        Box::pin(Self::start_with(site, clusters, None)).await
    }

    /// The same for large applications: the stand-ins read no spec, and report on every manifest.
    pub(super) async fn start_frugal(site: &Site, clusters: usize) -> Result<Self> {
        Box::pin(Self::start_with(
            site,
            clusters,
            Some(site.hubs[0].api_port),
        ))
        .await
    }

    async fn start_with(site: &Site, clusters: usize, api_port: Option<u16>) -> Result<Self> {
        site.register(clusters).await?;
        let plan = Plan {
            clusters,
            driver: site.driver,
            servers: site.agent_urls(),
            identity_dir: site.identity_dir(),
            api_port,
        };
        let mut process = Process::start(&[STAND_INS, &serde_json::to_string(&plan)?])?;
        site.until_accepted(clusters).await?;
        process.command::<Tally>("start").await?;
        let mut fleet = Self { process, clusters };
        fleet.until_up(0).await?;
        site.until_available(clusters).await?;
        Ok(fleet)
    }

    pub(super) async fn tally(&mut self) -> Result<Tally> {
        self.process.command("tally").await
    }

    pub(super) async fn reset(&mut self) -> Result<()> {
        self.process.command::<Tally>("reset").await.map(drop)
    }

    /// Waits until at least so many have been cut off, and all are up.
    pub(super) async fn until_up(&mut self, cut_off: usize) -> Result<()> {
        let began = Instant::now();
        loop {
            let tally = self.tally().await?;
            if tally.up == self.clusters && tally.cut_off.iter().sum::<usize>() >= cut_off {
                return Ok(());
            }
            ensure!(began.elapsed() < LIMIT, "not all are up: {tally:?}");
            sleep(Duration::from_millis(100)).await;
        }
    }

    pub(super) async fn stop(self) -> Result<()> {
        self.process.kill().await
    }
}

/// Returns a client for each hub, with a certificate like the one that a cluster gets by joining.
fn clients(plan: &Plan, ca: &Authority, index: usize) -> Result<Arc<[Client]>> {
    let (key, now) = (Key::generate()?, Timestamp::now());
    let subject = names::agent_subject(&cluster(index), "bench");
    let request = SigningRequest::parse(SigningRequest::create(&subject, &key)?.as_bytes())?;
    let certificate = ca.issue(&request, now..now + SignedDuration::from_hours(24))?;
    let (certificate, key) = (STANDARD.encode(certificate), STANDARD.encode(key.to_pem()));
    let servers = plan.servers.iter().cycle().skip(index % plan.servers.len());
    let client = |server: &String| {
        let mut config = client_config(server, ca.pem())?;
        config.auth_info.client_certificate_data = Some(certificate.clone());
        config.auth_info.client_key_data = Some(key.clone().into());
        Ok(muster_kubeclient::multiplexed_client(config)?)
    };
    servers.take(plan.servers.len()).map(client).collect()
}

/// Runs `stand-ins PLAN`, and answers each command with a [`Tally`].
pub(crate) fn run() -> Result<()> {
    muster_settings::machine::raise_open_file_limit();
    let plan: Plan = serde_json::from_str(&std::env::args().nth(2).context("no plan")?)?;
    servers::block_on_for(Duration::MAX, async {
        let read = |name| std::fs::read_to_string(plan.identity_dir.join(name));
        let ca = Authority::new(read("ca.crt")?, Key::parse(&read("ca.key")?)?)?;
        let admin = plan.api_port.map(|it| admin_client(&plan.identity_dir, it));
        let statuses = Statuses::new(admin.transpose()?);
        let (mut waiting, mut links) = (Vec::new(), Vec::new());
        for index in 0..plan.clusters {
            let link = Arc::<Link>::default();
            waiting.push(link.client(clients(&plan, &ca, index)?));
            links.push(link);
        }
        let pause = MAX_START_TIME / u32::try_from(plan.clusters.max(100))?;
        let mut commands = commands();
        while let Some(command) = commands.recv().await {
            let mut due = Instant::now();
            for (index, hub) in waiting.drain(..).enumerate() {
                stand_in::start(&cluster(index), plan.driver, &hub, &links[index], &statuses)?;
                due += pause;
                sleep_until(due).await;
            }
            let mut tally = Tally::default();
            tally.cut_off.resize(plan.servers.len(), 0);
            for (link, hub) in links.iter().zip((0..plan.servers.len()).cycle()) {
                if command == "reset" {
                    link.was_cut_off.store(false, SeqCst);
                    link.specs.store(0, SeqCst);
                }
                tally.up += usize::from(link.is_up());
                tally.cut_off[hub] += usize::from(link.was_cut_off.load(SeqCst));
                tally.specs += link.specs.load(SeqCst);
            }
            println!("{}", serde_json::to_string(&tally)?);
        }
        Ok(())
    })
}
