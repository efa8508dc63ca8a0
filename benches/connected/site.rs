//! The hubs of one store, and what an administrator does there.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{ListParams, PostParams};
use kube::{Api, Client, Config};
use muster_api::cluster::ManagedCluster;
use muster_api::conditions::{self, TRUE};
use muster_api::constants::{
    MANAGED_CLUSTER_CONDITION_AVAILABLE, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED,
    MANAGED_CLUSTER_FINALIZER,
};
use muster_kubeclient::list_each;
use muster_registration::names;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::application::Shape;
use super::hub_process::{HubProcess, logged};
use super::options::Driver;
use crate::support::fixtures;
use crate::support::hub::{self, SET, cluster};
use crate::support::instant_agents::CONCURRENCY;
use crate::tests_support::postgres::Postgres;

/// No step takes longer.
pub(super) const LIMIT: Duration = Duration::from_secs(600);

pub(super) struct Site {
    pub(super) driver: Driver,
    /// The first one leads.
    pub(super) hubs: Vec<HubProcess>,
    /// The administrator's client of the last hub.
    pub(super) admin: Client,
    program: PathBuf,
    dir: TempDir,
}

/// Returns the settings of a client without credentials.
pub(super) fn client_config(server: &str, ca: &str) -> Result<Config> {
    let cas = muster_net::pem::certificates(ca.as_bytes())?;
    let mut config = Config::new(server.parse()?);
    config.root_cert = Some(cas.iter().map(|it| it.to_vec()).collect());
    Ok(config)
}

/// Returns the administrator's client of the hub with this identity.
pub(super) fn admin_client(identity_dir: &Path, port: u16) -> Result<Client> {
    let read = |name| fs::read_to_string(identity_dir.join(name));
    let mut config = client_config(&format!("https://127.0.0.1:{port}"), &read("ca.crt")?)?;
    config.auth_info.token = Some(read("token")?.into());
    Ok(muster_kubeclient::multiplexed_client(config)?)
}

/// Creates the set in the first round, and changes it in the others. Waits until it has rolled out.
pub(super) async fn roll_out(admin: &Client, round: usize) -> Result<()> {
    let template = fixtures::with_tag(fixtures::work_spec_of("web", "default", 1), round);
    roll_out_template(admin, round, &template).await
}

async fn roll_out_template(admin: &Client, round: usize, template: &Value) -> Result<()> {
    if round == 0 {
        hub::create_set(admin, template).await?;
    } else {
        hub::change_template(admin, SET, template).await?;
    }
    let generation = Some(i64::try_from(round)? + 1);
    let rolled_out = hub::until_set(admin, SET, |set| {
        set.metadata.generation == generation && hub::is_rolled_out(set)
    });
    let result = timeout(LIMIT, Box::pin(rolled_out)).await;
    result.context("the set has not rolled out")?
}

impl Site {
    /// Starts one hub on a file, or two on PostgreSQL.
    pub(super) async fn start(
        program: &Path,
        driver: Driver,
        database: Option<&Postgres>,
    ) -> Result<Self> {
        Box::pin(Self::start_hubs(
            program,
            driver,
            database,
            database.is_some(),
        ))
        .await
    }

    /// Starts one hub on either store.
    pub(super) async fn start_one(
        program: &Path,
        driver: Driver,
        database: Option<&Postgres>,
    ) -> Result<Self> {
        Box::pin(Self::start_hubs(program, driver, database, false)).await
    }

    async fn start_hubs(
        program: &Path,
        driver: Driver,
        database: Option<&Postgres>,
        has_standby: bool,
    ) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let data = dir.path().join("data");
        let mut settings = format!("hub.data_dir = '{}'\n", data.display());
        if let Some(database) = database {
            writeln!(
                settings,
                "hub.store = 'postgres://muster@{}/muster'\npostgres.password_file = '{}'",
                database.address(),
                database.password_file().display()
            )?;
        }
        if has_standby {
            // The times that docs/scaling.md recommends for a fast failover.
            settings.push_str(
                "hub.lease_duration = '15s'\nhub.lease_renew_deadline = '10s'
                 hub.lease_retry_period = '2s'",
            );
        }
        let mut hubs = Vec::new();
        for number in 0..=usize::from(has_standby) {
            let config = dir.path().join(format!("hub-{number}.toml"));
            let mut hub = HubProcess::new(program, config, driver, &settings)?;
            hub.start().await.with_context(|| hub.log_tail())?;
            hubs.push(hub);
        }
        let port = hubs.last().context("no hub")?.api_port;
        Ok(Self {
            driver,
            hubs,
            admin: admin_client(&muster::daemon::identity_dir(&data), port)?,
            program: program.to_owned(),
            dir,
        })
    }

    /// Returns the folder with the settings `hub-0.toml` and the data directory `data`.
    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn identity_dir(&self) -> PathBuf {
        muster::daemon::identity_dir(&self.dir.path().join("data"))
    }

    pub(super) fn agent_urls(&self) -> Vec<String> {
        let url = |hub: &HubProcess| format!("https://127.0.0.1:{}", hub.agent_port);
        self.hubs.iter().map(url).collect()
    }

    /// Returns the ends of the hubs' logs, for an error.
    pub(super) fn logs(&self) -> String {
        let logs: Vec<_> = self.hubs.iter().map(HubProcess::log_tail).collect();
        logs.join("\n\n")
    }

    pub(super) async fn roll_out(&self, round: usize) -> Result<()> {
        roll_out(&self.admin, round).await
    }

    /// Like [`Self::roll_out`], with an application of Argo CD's size that gets a new image tag.
    pub(super) async fn roll_out_large(&self, round: usize) -> Result<()> {
        let manifests = Shape::ARGO_CD.objects("default", round);
        let template = json!({"workload": {"manifests": manifests}});
        roll_out_template(&self.admin, round, &template).await
    }

    /// Creates accepted clusters, which the hub treats like those that have joined.
    pub(super) async fn register(&self, clusters: usize) -> Result<()> {
        let api = &Api::<ManagedCluster>::all(self.admin.clone());
        let create = |index| async move {
            let new = serde_json::from_value(json!({
                "metadata": {"name": cluster(index), "finalizers": [MANAGED_CLUSTER_FINALIZER]},
                "spec": {"hubAcceptsClient": true, "leaseDurationSeconds": 10}}))?;
            api.create(&PostParams::default(), &new).await?;
            Ok(())
        };
        let created = stream::iter(0..clusters).map(create);
        created.buffer_unordered(CONCURRENCY).try_collect().await
    }

    /// Joins real agents with simulated clusters, each in a process of its own.
    pub(super) async fn join(&self, clusters: usize) -> Result<Vec<Child>> {
        let mut create = Command::new(&self.program);
        create.args(["token", "create", "--auto-accept", "--config"]);
        let created = create.arg(&self.hubs[0].config).output().await?;
        ensure!(created.status.success(), "{created:?}");
        let line = String::from_utf8(created.stdout)?;
        let join = |name: String| {
            let mut command = logged(&self.program, &self.dir.path().join("agents.log"))?;
            command.args(line.split_whitespace().skip(1));
            command.args(["--simulated", "--set", "telemetry.listen=127.0.0.1:0"]);
            command.args(["--name", &name, "--dir"]);
            Ok(command.arg(self.dir.path().join(&name)).spawn()?)
        };
        let agents = (0..clusters)
            .map(cluster)
            .map(join)
            .collect::<Result<_>>()?;
        self.until_available(clusters).await?;
        Ok(agents)
    }

    /// Waits until the hub has granted all clusters their rights. The lease comes last.
    pub(super) async fn until_accepted(&self, clusters: usize) -> Result<()> {
        let leases = Api::<Lease>::all(self.admin.clone());
        let own = ListParams::default().fields(&format!("metadata.name={}", names::LEASE));
        until_count("accepted", clusters, async || {
            Ok(leases.list_metadata(&own).await?.items.len())
        })
        .await
    }

    /// Waits until the hub has nothing left to do for new clusters. Until then, a placement would
    /// select only some of them.
    pub(super) async fn until_available(&self, clusters: usize) -> Result<()> {
        let is_ready = |cluster: &ManagedCluster| {
            let all = muster_registration::cluster::conditions(cluster);
            cluster.spec.taints.is_empty()
                && conditions::is_true(all, MANAGED_CLUSTER_CONDITION_AVAILABLE)
                && conditions::is_true(all, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED)
        };
        until_count("available", clusters, async || self.count(is_ready).await).await
    }

    /// Counts the clusters that have been available without a break since this second.
    pub(super) async fn available_since(&self, time: Timestamp) -> Result<usize> {
        self.count(|cluster| {
            let all = muster_registration::cluster::conditions(cluster);
            let found = conditions::find(all, MANAGED_CLUSTER_CONDITION_AVAILABLE);
            found.is_some_and(|it| {
                it.status == TRUE && it.last_transition_time.0.as_second() <= time.as_second()
            })
        })
        .await
    }

    async fn count(&self, test: impl Fn(&ManagedCluster) -> bool + Sync) -> Result<usize> {
        let (api, mut count) = (Api::<ManagedCluster>::all(self.admin.clone()), 0);
        let add = |cluster: ManagedCluster| count += usize::from(test(&cluster));
        Box::pin(list_each(&api, &ListParams::default(), add)).await?;
        Ok(count)
    }
}

/// Polls seldom in a large fleet, because each poll lists it.
async fn until_count(
    what: &str,
    wanted: usize,
    count: impl AsyncFn() -> Result<usize>,
) -> Result<()> {
    let began = Instant::now();
    loop {
        let count = Box::pin(count()).await?;
        if count == wanted {
            return Ok(());
        }
        ensure!(began.elapsed() < LIMIT, "{count} of {wanted} are {what}");
        sleep(Duration::from_millis(wanted.max(1_000).try_into()?)).await;
    }
}
