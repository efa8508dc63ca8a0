//! Stores that are lost, empty or restored take nothing off a cluster with real controllers.

mod identities;

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use kube::Client;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::stories::rollouts::rollout::placement;
use crate::support::bed::{Bed, EDGE, HubKind, Setup};
use crate::support::live::{LIMIT, Live, state};
use crate::support::muster::{Muster, run_to_end};
use crate::support::parts::Part;
use crate::support::postgres::Postgres;
use crate::support::{Driver, Rest, Servers, Story, config_without_retries, eventually};

pub(crate) fn stories() -> Vec<Story> {
    let mut stories = on_each_driver![
        a_restore_changes_no_cluster_until_a_user_decides,
        a_restored_hub_writes_past_an_offline_cluster_and_changes_nothing,
        a_cluster_is_refused_under_a_second_name,
        a_restored_etcd_deletes_nothing_and_hides_no_edit,
        a_new_epoch_tells_an_agent_of_a_restore_that_it_has_missed,
        a_dropped_database_is_left_alone_until_it_is_restored_or_confirmed,
    ];
    // With the `kube` driver, an agent has no disk, and does not trust a hub that has lost its own.
    let over_events =
        on_each_driver![a_hub_without_its_volume_serves_no_agent_until_it_is_back_or_confirmed];
    let with_disks = on_each_bed![an_agent_on_an_old_disk_changes_nothing];
    let all = over_events.into_iter().chain(with_disks);
    stories.extend(all.filter(|it| !it.runs_with(Driver::Kube)));
    stories.extend(identities::stories());
    stories
}

const SETS: &str =
    "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";

/// A bed whose sets deliver ConfigMaps to one namespace.
struct Site {
    bed: Bed,
    namespace: String,
}

impl Site {
    async fn start(servers: &Servers, setup: Setup<'_>) -> Result<Self> {
        let bed = Bed::start(servers, setup).await?;
        let placements =
            "/apis/cluster.open-cluster-management.io/v1beta1/namespaces/default/placements";
        let hub = bed.hub_rest().await?;
        hub.post(placements, &placement()).await?.created()?;
        let namespace = bed.cluster().namespace().await?;
        Ok(Self { bed, namespace })
    }

    /// Stories share the cluster and its records, so the names of sets are unique.
    async fn set(&self, name: &str) -> Result<Live> {
        let name = format!("{name}-{}", self.namespace);
        Ok(Live::new(self.bed.hub_rest().await?, SETS, &name))
    }

    /// Writes a set with these ConfigMaps. The first gives it its name.
    async fn write(&self, maps: &[&str], text: &str) -> Result<()> {
        let map = |name| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"text": text},
                "metadata": {"namespace": self.namespace, "name": name}})
        };
        let set = json!({"apiVersion": "work.open-cluster-management.io/v1alpha1",
            "kind": "ManifestWorkReplicaSet",
            "metadata": {"name": format!("{}-{}", maps[0], self.namespace)},
            "spec": {"placementRefs": [{"name": "all"}], "manifestWorkTemplate":
                {"workload": {"manifests": maps.iter().map(map).collect::<Value>()}}}});
        let live = self.set(maps[0]).await?;
        match live.find().await? {
            Some(_) => live.merge(set).await.map(drop),
            None => live.create(&set).await.map(drop),
        }
    }

    /// Waits until a set is ready with this text on the cluster.
    async fn is_ready(&self, name: &str, text: &str) -> Result<()> {
        self.map(name).has_data(json!({"text": text})).await?;
        let is_ready = |set: &Value| {
            set["status"]["phase"] == "Ready"
                && set["status"]["observedGeneration"] == set["metadata"]["generation"]
        };
        self.set(name)
            .await?
            .is("be ready", is_ready)
            .await
            .map(drop)
    }

    async fn roll_out(&self, maps: &[&str], text: &str) -> Result<()> {
        self.write(maps, text).await?;
        self.is_ready(maps[0], text).await
    }

    /// Returns the list of the cluster's works on the hub.
    async fn works(&self) -> Result<Live> {
        let namespace = format!("/apis/work.open-cluster-management.io/v1/namespaces/{EDGE}");
        Ok(Live::new(
            self.bed.hub_rest().await?,
            &namespace,
            "manifestworks",
        ))
    }

    /// Has the hub write its only work again with the same manifests, until that looks newer than the
    /// one that the agent has.
    async fn pass_the_lost_generation(&self) -> Result<()> {
        let works = self.works().await?;
        let work = works.get().await?["items"][0]["metadata"]["name"].take();
        let name = work.as_str().unwrap_or_default();
        let work = Live::new(self.bed.hub_rest().await?, works.path(), name);
        // The set undoes each edit.
        let edit = json!({"spec": {"deleteOption": {"propagationPolicy": "Orphan"}}});
        for _ in 0..2 {
            work.merge(edit.clone()).await?;
            let is_undone =
                |it: &Value| it["spec"]["deleteOption"]["propagationPolicy"] != "Orphan";
            work.is("be written again", is_undone).await?;
        }
        Ok(())
    }

    fn map(&self, name: &str) -> Live {
        let maps = format!("/api/v1/namespaces/{}/configmaps", self.namespace);
        self.bed.live(&maps, name)
    }

    /// Returns the UID and version of a ConfigMap.
    async fn state(&self, name: &str) -> Result<(Value, Value)> {
        Ok(state(&self.map(name).get().await?))
    }

    /// Runs a command with the hub's settings, and returns its exit code and output.
    async fn muster(&self, args: &[&str]) -> Result<(Option<i32>, String)> {
        let file = self.bed.dir().join("hub/muster.toml");
        let ended = run_to_end(&[args, &["--config", &file.to_string_lossy()]].concat()).await?;
        Ok((ended.code, ended.stdout + &ended.stderr))
    }

    async fn succeeds(&self, args: &[&str]) -> Result<String> {
        let (code, output) = self.muster(args).await?;
        ensure!(code == Some(0), "muster {args:?}: {output}");
        Ok(output)
    }

    /// Waits until a file of the bed has a line with all these texts.
    async fn has_line(&self, file: &str, texts: &[&str]) -> Result<()> {
        eventually(LIMIT, &format!("{file} to say {texts:?}"), || async {
            let all = std::fs::read_to_string(self.bed.dir().join(file))?;
            let matches = |line: &str| texts.iter().all(|text| line.contains(text));
            ensure!(all.lines().any(matches), "{all}");
            Ok(())
        })
        .await
    }

    /// Waits until the agent has said that it keeps a ConfigMap whose work the hub lacks.
    async fn keeps(&self, map: &str) -> Result<()> {
        let object = format!("configmaps {}/{map}", self.namespace);
        let log = format!("{EDGE}/muster.log");
        self.has_line(&log, &["keeping its objects", &object]).await
    }

    /// Waits until the status of a set names the cluster as held.
    async fn is_held(&self, name: &str) -> Result<()> {
        let is_held = |set: &Value| {
            let conditions = set["status"]["conditions"].to_string();
            conditions.contains(&format!("held after a restore in {EDGE}"))
        };
        self.set(name).await?.is("be held", is_held).await.map(drop)
    }

    /// Runs a command for a set, and returns what it has printed.
    async fn run(&self, command: &str, set: &str) -> Result<String> {
        let line = format!("{command} {set}-{}", self.namespace);
        self.bed.exits(0, &line, "").await
    }

    /// Waits until the gRPC port has refused the agent, whose cluster an empty store lacks.
    async fn is_locked_out(&self) -> Result<()> {
        let log = format!("{EDGE}/muster.log");
        self.has_line(&log, &["certificate is revoked"]).await
    }

    /// Waits until a hub refuses a list, and is not ready with this advice.
    async fn refuses(&self, hub: &Muster, advice: &str) -> Result<()> {
        eventually(LIMIT, "the hub to answer 503", || async {
            let (code, reason) = hub.get("/readyz").await?;
            ensure!(code == 503 && reason.contains(advice), "{reason}");
            let config = config_without_retries(self.bed.hub_file()).await?;
            let answer = Rest::new(Client::try_from(config)?).get(SETS).await?;
            ensure!(answer.code == 503, "{answer:?}");
            Ok(())
        })
        .await
    }
}

async fn is_ready(hub: &Muster) -> Result<()> {
    eventually(LIMIT, "the hub to be ready", || async {
        let (code, reason) = hub.get("/readyz").await?;
        ensure!(code == 200, "{reason}");
        Ok(())
    })
    .await
}

/// Starts a site whose agent keeps its works in the folder `works` of `dir`.
async fn with_agent_disk(servers: &Servers, setup: Setup<'_>, dir: &Path) -> Result<Site> {
    let agent_settings = &match setup.driver {
        Driver::Kube => String::new(),
        _ => format!("mqtt.data_dir = '{}/works'\n", dir.display()),
    };
    let setup = Setup {
        agent_settings,
        ..setup
    };
    Site::start(servers, setup).await
}

async fn a_restore_changes_no_cluster_until_a_user_decides(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut site = with_agent_disk(&servers, driver.into(), dir.path()).await?;
    let backup = dir.path().join("backup").display().to_string();
    for set in ["old", "same", "gone"] {
        site.roll_out(&[set], "one").await?;
    }
    site.succeeds(&["backup", "--plain", &backup]).await?;
    site.roll_out(&["old", "added"], "two").await?;
    site.run("delete", "gone").await?;
    site.map("gone").disappears().await?;
    site.roll_out(&["new"], "two").await?;
    site.roll_out(&["back"], "two").await?;
    site.has_line("data/store-sets", &["default/back-"]).await?;
    let states = async |site: &Site| -> Result<Vec<_>> {
        let all = ["old", "added", "same", "new", "back"].map(|it| site.state(it));
        futures::future::try_join_all(all).await
    };
    let before = states(&site).await?;
    site.bed.stop_hub().await?;

    std::fs::remove_file(site.bed.dir().join("data/hub.redb"))?;
    let (code, output) = site.muster(&["hub"]).await?;
    ensure!(
        code == Some(1) && output.contains("muster restore"),
        "{output}"
    );
    // As Windows PowerShell saves it.
    let text = format!("\u{feff}{}", std::fs::read_to_string(&backup)?).replace('\n', "\r\n");
    let saved: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&backup, saved)?;
    let output = site.succeeds(&["restore", &backup]).await?;
    let (missing, earlier) = output
        .split_once("go back to an earlier state")
        .unwrap_or_default();
    ensure!(
        missing.contains("default/new-")
            && !missing.contains("default/old-")
            && earlier.contains("default/old-"),
        "{output}"
    );
    site.bed.start_hub().await?;
    site.is_held("old").await?;
    site.is_held("gone").await?;
    site.is_ready("same", "one").await?;
    site.keeps("new").await?;
    site.keeps("back").await?;
    for command in ["status", &format!("explain mwrs old-{}", site.namespace)] {
        let printed = site.bed.run(command, "").await?.stdout;
        ensure!(
            printed.contains("held after a restore in edge"),
            "{printed}"
        );
    }
    eventually(LIMIT, "the objects to be listed", || async {
        let listed = site.bed.exits(0, "kept", "").await?;
        let own = listed.lines().filter(|it| it.contains(&site.namespace));
        ensure!(
            own.filter(|it| it.contains("WorkMissing")).count() == 2,
            "{listed}"
        );
        Ok(())
    })
    .await?;
    site.map("gone").is_absent().await?;
    ensure!(before == states(&site).await?);

    site.roll_out(&["back"], "two").await?;
    ensure!(before == states(&site).await?);
    site.run("kept delete --yes", "new").await?;
    site.map("new").disappears().await?;
    site.run("rollout approve --restore", "old").await?;
    site.is_ready("old", "one").await?;
    site.map("added").disappears().await?;
    site.roll_out(&["gone"], "three").await?;
    let listed = site.bed.exits(0, "kept", "").await?;
    // Other stories share the cluster's list.
    ensure!(!listed.contains(&site.namespace), "{listed}");
    Ok(())
}

async fn a_restored_hub_writes_past_an_offline_cluster_and_changes_nothing(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut site = with_agent_disk(&servers, driver.into(), dir.path()).await?;
    let backup = dir.path().join("backup").display().to_string();
    site.roll_out(&["old"], "one").await?;
    site.succeeds(&["backup", "--plain", &backup]).await?;
    site.roll_out(&["old", "added"], "two").await?;
    let before = [site.state("old").await?, site.state("added").await?];
    site.bed.stop_agent(EDGE).await?;
    site.bed.stop_hub().await?;

    site.succeeds(&["restore", &backup, "--replace"]).await?;
    site.bed.start_hub().await?;
    site.pass_the_lost_generation().await?;
    site.bed.start_agent(EDGE).await?;
    site.is_held("old").await?;
    ensure!(before == [site.state("old").await?, site.state("added").await?]);
    site.roll_out(&["old", "added"], "three").await?;
    ensure!(before[1].0 == site.state("added").await?.0);
    Ok(())
}

async fn a_cluster_is_refused_under_a_second_name(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let mut site = Site::start(&servers, driver.into()).await?;
    site.roll_out(&["web"], "one").await?;
    let before = site.state("web").await?;
    let file = |name| site.bed.dir().join(format!("{name}.kubeconfig"));
    std::fs::copy(file(EDGE), file("twin"))?;
    site.bed.agent_settings += "agent.eviction_grace = '1s'";
    site.bed.register("twin").await?;
    site.bed.start_agent("twin").await?;
    let is_refused = |set: &Value| set["status"].to_string().contains("under the name edge");
    site.set("web").await?.is("fail", is_refused).await?;

    let works = "/apis/work.open-cluster-management.io/v1/namespaces/twin";
    let works = Live::new(site.bed.hub_rest().await?, works, "manifestworks");
    site.bed.exits(0, "detach twin --yes", "").await?;
    works.is("be gone", |it| it["items"][0].is_null()).await?;
    ensure!(before == site.state("web").await?);
    site.roll_out(&["web"], "two").await
}

async fn a_restored_etcd_deletes_nothing_and_hides_no_edit(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..driver.into()
    };
    let mut site = Site::start(&servers, setup).await?;
    site.roll_out(&["old"], "one").await?;
    site.bed.back_up_etcd().await?;
    // The restored server must not catch up before its clients are back.
    let namespace = Live::new(site.bed.hub_rest().await?, "/api/v1/namespaces", "default");
    for write in 0..300 {
        let patch = json!({"metadata": {"annotations": {"write": write.to_string()}}});
        namespace.merge(patch).await?;
    }
    site.roll_out(&["old", "added"], "two").await?;
    site.roll_out(&["new"], "two").await?;
    let before = [site.state("added").await?, site.state("new").await?];

    site.bed.restore_etcd().await?;
    site.is_held("old").await?;
    site.keeps("new").await?;
    ensure!(before == [site.state("added").await?, site.state("new").await?]);
    site.roll_out(&["old"], "three").await
}

async fn a_new_epoch_tells_an_agent_of_a_restore_that_it_has_missed(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..driver.into()
    };
    let mut site = Site::start(&servers, setup).await?;
    site.roll_out(&["old"], "one").await?;
    site.bed.back_up_etcd().await?;
    site.roll_out(&["old", "added"], "two").await?;
    let before = site.state("added").await?;
    site.bed.stop_agent(EDGE).await?;
    site.bed.stop_hub().await?;

    site.bed.restore_etcd().await?;
    let printed = site.succeeds(&["store", "new-epoch"]).await?;
    ensure!(printed.contains("marked 1 work"), "{printed}");
    site.bed.start_hub().await?;
    site.pass_the_lost_generation().await?;
    site.bed.start_agent(EDGE).await?;
    site.is_held("old").await?;
    ensure!(before == site.state("added").await?);
    Ok(())
}

async fn an_agent_on_an_old_disk_changes_nothing(
    servers: Arc<Servers>,
    setup: Setup<'static>,
) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (works, copy) = (dir.path().join("works"), dir.path().join("copy"));
    let mut site = with_agent_disk(&servers, setup, dir.path()).await?;
    site.roll_out(&["web"], "one").await?;
    site.roll_out(&["gone"], "one").await?;
    site.bed.stop_agent(EDGE).await?;
    ensure!(
        Command::new("cp")
            .arg("-r")
            .args([&works, &copy])
            .status()
            .await?
            .success()
    );
    site.bed.start_agent(EDGE).await?;
    site.roll_out(&["web", "added"], "two").await?;
    let gone = site.set("gone").await?;
    gone.delete().await?;
    // A set goes before its works, and a work after its record.
    let has_one = |it: &Value| it["items"].as_array().is_some_and(|it| it.len() == 1);
    site.works().await?.is("be one", has_one).await?;
    site.bed.stop_agent(EDGE).await?;

    std::fs::remove_dir_all(&works)?;
    std::fs::rename(copy, &works)?;
    let writes = |bed: &Bed| -> Result<Vec<String>> {
        let all = bed.writes()?.into_iter();
        Ok(all.filter(|it| it.contains("/configmaps")).collect())
    };
    let before = writes(&site.bed)?;
    // With the hub away, nothing corrects the disk before the agent could act on it.
    site.bed.stop_hub().await?;
    let settings = std::fs::read_to_string(site.bed.dir().join(EDGE).join("muster.toml"))?;
    let settings = settings.lines().filter(|it| !it.starts_with("telemetry"));
    let settings = settings
        .take_while(|it| !it.starts_with('['))
        .collect::<Vec<_>>();
    let agent =
        Muster::start_unready(&site.bed.dir().join("old"), "agent", &settings.join("\n")).await?;
    for work in ["web-", "gone-"] {
        site.has_line("old/muster.log", &["stored work differs", work])
            .await?;
    }
    site.bed.start_hub().await?;
    agent.metric_is("muster_agent_works", EDGE, 1.0).await?;
    ensure!(writes(&site.bed)? == before);
    site.roll_out(&["web"], "three").await
}

async fn a_hub_without_its_volume_serves_no_agent_until_it_is_back_or_confirmed(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let mut site = Site::start(&servers, driver.into()).await?;
    site.roll_out(&["web"], "one").await?;
    let (before, dir) = (site.state("web").await?, site.bed.dir().to_owned());
    site.bed.stop_hub().await?;
    std::fs::rename(dir.join("data"), dir.join("volume"))?;
    let settings = site.bed.hub_settings.clone();
    let start = async || Muster::start_unready(&dir.join("hub"), "hub", &settings).await;
    for _ in 0..2 {
        let hub = start().await?;
        if driver == Driver::Grpc {
            site.is_locked_out().await?;
        } else {
            site.refuses(&hub, "check that hub.data_dir is mounted")
                .await?;
        }
        hub.kill().await?;
    }

    std::fs::rename(dir.join("data"), dir.join("empty"))?;
    std::fs::rename(dir.join("volume"), dir.join("data"))?;
    site.bed.start_hub().await?;
    ensure!(site.state("web").await? == before);
    site.roll_out(&["web"], "two").await?;
    if driver == Driver::Grpc {
        return Ok(());
    }

    site.bed.stop_hub().await?;
    std::fs::remove_dir_all(dir.join("data"))?;
    std::fs::rename(dir.join("empty"), dir.join("data"))?;
    let hub = start().await?;
    site.refuses(&hub, "muster store confirm").await?;
    site.succeeds(&["store", "confirm"]).await?;
    is_ready(&hub).await?;
    site.bed.hub_rest().await?.get(SETS).await?.ok()?;
    site.keeps("web").await?;
    ensure!(site.state("web").await?.0 == before.0);
    Ok(())
}

async fn recreate(database: &Postgres) -> Result<()> {
    let admin = database.connect("postgres").await?;
    admin
        .batch_execute("DROP DATABASE muster WITH (FORCE)")
        .await?;
    Ok(admin
        .batch_execute("CREATE DATABASE muster OWNER muster")
        .await?)
}

async fn a_dropped_database_is_left_alone_until_it_is_restored_or_confirmed(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let (database, programs) = (servers.postgres().await?, servers.part(Part::Postgres)?);
    let hub_settings = &format!(
        "hub.store = 'postgres://muster@{}/muster'\npostgres.password_file = '{}'\n\
         hub.lease_duration = '6s'\nhub.lease_renew_deadline = '4s'\nhub.lease_retry_period = '500ms'",
        database.address(),
        database.password_file().display()
    );
    let setup = Setup {
        hub_settings,
        ..driver.into()
    };
    let mut site = Site::start(&servers, setup).await?;
    site.roll_out(&["web"], "one").await?;
    site.has_line("data/store-id", &["-"]).await?;
    let dump = site.bed.dir().join("dump").display().to_string();
    let url = format!("--dbname=postgres://admin@{}/muster", database.address());
    let run = async |program: &str, args: &[&str]| {
        let output = Command::new(programs.join(program))
            .arg(&url)
            .args(args)
            .output()
            .await?;
        ensure!(output.status.success(), "{program}: {output:?}");
        Ok(())
    };
    run("pg_dump", &["--format=custom", "--file", &dump]).await?;
    site.roll_out(&["web"], "lost").await?;
    let before = site.state("web").await?;

    recreate(&database).await?;
    site.refuses(site.bed.hub()?, "it holds no store").await?;
    site.bed.stop_hub().await?;
    let hub = site.bed.dir().join("hub");
    let hub = Muster::start_unready(&hub, "hub", &site.bed.hub_settings).await?;
    site.refuses(&hub, "muster store confirm").await?;
    run("pg_restore", &["--exit-on-error", &dump]).await?;
    is_ready(&hub).await?;
    site.is_held("web").await?;
    ensure!(site.state("web").await? == before);
    site.roll_out(&["web"], "two").await?;

    recreate(&database).await?;
    site.refuses(&hub, "it holds no store").await?;
    site.succeeds(&["store", "confirm"]).await?;
    is_ready(&hub).await?;
    match driver {
        Driver::Grpc => site.is_locked_out().await?,
        _ => site.keeps("web").await?,
    }
    ensure!(site.state("web").await?.0 == before.0);
    Ok(())
}
