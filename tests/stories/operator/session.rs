//! Carries out the steps of one seed on a test bed, and shows each cluster to its ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::census::{self, CLAIM, Object, Stamp, VOLUME};
use super::cloud::{self, Cloud, INSTANCE, ROUTE, TENANT};
use super::ledger::{self, Ledger};
use super::plan::{APPS, AWAY, Apply, PROD, Plan, Step};
use super::release::{self, Names, Piece};
use super::spoke::{RECORDS, Spoke};
use super::terminal::Terminal;
use crate::support::bed::{Bed, EDGE, HubKind, Setup};
use crate::support::live::{LIMIT, Live};
use crate::support::muster::Ended;
use crate::support::{Cluster, ControlPlane, Rest, Servers, eventually};

/// Only these timers differ from the built-in settings.
const HUB_SETTINGS: &str =
    "hub.deselect_after = '500ms'\nhub.abandon_after = '1s'\nhub.min_success_time = '0s'";
/// Without heartbeats, `muster uninstall hub` does not see the agent.
const AGENT_SETTINGS: &str = "registration.heartbeat = false";
const EARLY_EVICTION: &str = "agent.eviction_grace = '1s'";

const WORKS: &str = "/apis/work.open-cluster-management.io/v1/namespaces/edge/manifestworks";
const CLUSTERS: &str = "/apis/cluster.open-cluster-management.io/v1/managedclusters";

// These times decide how much a sequence provokes. The invariant holds with any of them.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const QUIET: Duration = Duration::from_millis(550);
/// Longer than each grace period in the settings.
const GRACE: Duration = Duration::from_millis(1700);
/// Works that keep changing do not hold up the next step for longer.
const MAX_SETTLING: Duration = Duration::from_secs(10);

/// The flags of an apply that must succeed, however slow the machine is.
pub(super) const CERTAIN: &str = "--progress-deadline 10m --wait --timeout 2m";
pub(super) const CERTAIN_STATUS: &str = "rollout status SET --timeout 2m";

/// Returns whether a command about a set asks to take it out of a cluster, or to send it back.
fn may_remove_or_revert(command: &str) -> bool {
    let has = |words: &str| command.contains(words);
    match command.split(' ').next() {
        Some("apply") => has("--yes") && !has(&format!("-l env={PROD} ")),
        Some("delete") => !has("--orphan"),
        Some("kept") => has("--yes"),
        _ => has("rollout undo") || has("rollout approve"),
    }
}

/// How the operator works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// Short timeouts and grace periods provoke races.
    Hasty,
    /// No timer decides an outcome, so two fleets can be compared. The applications have hooks,
    /// and parts only by this limit on the objects in a work.
    Steady { part_objects: Option<u64> },
}

/// A fleet with its operator.
pub(super) struct Session {
    bed: Bed,
    pace: Pace,
    hub_kind: HubKind,
    /// Whether the agents have a grace period for eviction.
    evicts: bool,
    hub: Rest,
    names: Names,
    terminal: Terminal,
    /// [`EDGE`] is the first.
    spokes: Vec<Spoke>,
    /// The sets that are frozen.
    frozen: BTreeSet<String>,
    /// The number of the last command about a set.
    step: usize,
    /// The exit code of each such command.
    exit_codes: Vec<Option<i32>>,
    /// The number of applies that the hub has taken.
    applies: usize,
    /// The stamp of each application's last apply.
    stamps: BTreeMap<&'static str, String>,
    /// The step of each set's first apply.
    first_applies: BTreeMap<String, usize>,
}

impl Session {
    pub(super) async fn start(
        servers: &Servers,
        plane: Arc<ControlPlane>,
        program: &Path,
        plan: &Plan,
        pace: Pace,
    ) -> Result<Self> {
        let (eviction, part_objects) = match pace {
            Pace::Hasty if plan.evicts => (EARLY_EVICTION, None),
            Pace::Hasty => ("", None),
            Pace::Steady { part_objects } => ("", part_objects),
        };
        let setup = Setup {
            hub: plan.hub,
            hub_settings: &format!("{HUB_SETTINGS}\n{eviction}"),
            agent_settings: &format!("{AGENT_SETTINGS}\n{eviction}"),
            program: Some(program),
            ..plan.driver.into()
        };
        let bed = Bed::start_on(servers, setup, plane).await?;
        Ok(Self {
            pace,
            hub_kind: plan.hub,
            evicts: !eviction.is_empty(),
            hub: bed.hub_rest().await?,
            names: Names(plan.seed),
            terminal: Terminal::new(&bed, program, &servers.kubectl()?, part_objects)?,
            spokes: vec![Spoke::new(EDGE, bed.cluster().rest())],
            frozen: BTreeSet::new(),
            step: 0,
            exit_codes: Vec::new(),
            applies: 0,
            stamps: BTreeMap::new(),
            first_applies: BTreeMap::new(),
            bed,
        })
    }

    /// Adds the cluster [`AWAY`]. Without it, the steps for its agent do nothing.
    pub(super) async fn add_cluster(&mut self, cluster: &Cluster) -> Result<()> {
        self.spokes.push(Spoke::new(AWAY, cluster.rest()));
        self.bed.add_cluster(AWAY, cluster).await
    }

    fn clusters(&self) -> Vec<&'static str> {
        self.spokes.iter().map(|it| it.name).collect()
    }

    fn is_online(&self) -> bool {
        self.spokes.iter().all(|it| self.bed.agent(it.name).is_ok())
    }

    pub(super) const fn bed(&self) -> &Bed {
        &self.bed
    }

    pub(super) const fn hub(&self) -> &Rest {
        &self.hub
    }

    pub(super) const fn names(&self) -> Names {
        self.names
    }

    /// Returns the objects that are data or can hold data, as they were last observed.
    pub(super) fn objects(&self) -> &[Object] {
        &self.spokes[0].ledger.objects
    }

    /// Returns each loss, with its cluster.
    pub(super) fn lost(&self) -> impl Iterator<Item = String> {
        self.spokes.iter().flat_map(|spoke| {
            let lost = spoke.ledger.lost.iter();
            lost.map(|it| format!("{}: {it}", spoke.name))
        })
    }

    pub(super) fn uid_of(&self, at: usize, name: &str) -> Option<String> {
        let mut objects = self.spokes[at].ledger.objects.iter();
        objects.find(|it| it.name == name).map(|it| it.uid.clone())
    }

    /// Returns whether a set runs in any cluster.
    pub(super) fn runs(&self, set: &str) -> bool {
        self.spokes
            .iter()
            .any(|it| it.versions.running.contains_key(set))
    }

    pub(super) fn first_apply(&self, set: &str) -> Option<usize> {
        self.first_applies.get(set).copied()
    }

    pub(super) fn note(&mut self, text: &str) -> Result<()> {
        self.terminal.note(text)
    }

    pub(super) fn save(&self, file: &str, objects: &[Value]) -> Result<()> {
        self.terminal.save(file, objects)
    }

    /// Demands that the objects with these names keep their UIDs, until [`Step::EndHandover`].
    pub(super) fn want(&mut self, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
        let mut names = BTreeSet::new();
        for Spoke { ledger, .. } in &mut self.spokes {
            for object in ledger.objects.iter().filter(|it| is_wanted(&it.name)) {
                ledger.wanted.insert(object.uid.clone());
                names.insert(object.name.clone());
            }
        }
        ensure!(!names.is_empty(), "nothing that must stay is there");
        self.note(&format!("  must stay: {names:?}"))
    }

    /// Takes the order to replace the values of a Secret.
    pub(super) fn allow_new_values(&mut self, secret: &str) {
        for spoke in &mut self.spokes {
            spoke.ledger.replaceable.insert(secret.to_owned());
        }
    }

    /// Ends what a `--yes` has allowed for a set, in one cluster or in all.
    pub(super) fn end_consents(&mut self, cluster: Option<&str>, set: &str) -> Result<()> {
        let spokes = self.spokes.iter_mut();
        (spokes.filter(|spoke| cluster.is_none_or(|it| it == spoke.name)))
            .for_each(|it| it.ledger.cancel(set));
        self.note(&format!("  the consent for {set} has ended"))
    }

    /// Takes an order that may remove a set from the clusters, or send it back.
    pub(super) fn release(&mut self, set: &str) {
        (self.spokes.iter_mut()).for_each(|it| it.versions.release(set));
    }

    pub(super) fn exit_codes(&self) -> &[Option<i32>] {
        &self.exit_codes
    }

    pub(super) fn script(&self) -> String {
        self.terminal.script.join("\n")
    }

    /// Returns the metadata of the cluster's works.
    pub(super) async fn works(&self) -> Result<Vec<Value>> {
        census::list(&self.hub, WORKS).await
    }

    pub(super) fn summary(&self) -> String {
        let sum = |count: fn(&Ledger) -> usize| -> usize {
            self.spokes.iter().map(|it| count(&it.ledger)).sum()
        };
        format!(
            "{} applies, {} objects of data, {} gone as listed, {} lost",
            self.applies,
            sum(Ledger::seen),
            sum(|it| it.deleted.len()),
            sum(|it| it.lost.len()),
        )
    }

    /// Creates what is there before any set.
    pub(super) async fn begin(&mut self) -> Result<()> {
        for at in 0..self.spokes.len() {
            let objects = release::earlier_objects(self.names);
            self.create(at, "earlier.json", &objects).await?;
            self.label(self.spokes[at].name, PROD).await?;
        }
        Ok(())
    }

    /// Installs the applications. Returns the stand-in operators, which run until they are dropped.
    pub(super) async fn prepare(&mut self, plan: &Plan) -> Result<Vec<Cloud>> {
        self.begin().await?;
        let (group, mut operators) = (self.names.cloud(), Vec::new());
        for at in 0..self.spokes.len() {
            self.create(at, "cloud.json", &cloud::definitions(&group))
                .await?;
            operators.push(Cloud::start(self.spokes[at].rest.clone(), group.clone()));
        }
        Box::pin(self.drop_everything()).await?;
        Box::pin(self.delete_listed_data()).await?;
        for app in APPS {
            let is_large = plan.is_large && app == APPS[0];
            self.install_whole(app, is_large).await?;
        }
        let works = self.works().await?;
        let is_part = |it: &Value| it["name"].as_str().is_some_and(|it| it.contains("-part-"));
        ensure!(works.iter().any(is_part) == plan.is_large, "{works:?}");

        self.terminal.note("The random steps begin.")?;
        Ok(operators)
    }

    pub(super) async fn finish(&mut self) -> Result<()> {
        // A fleet that had stopped working would have lost nothing.
        let last = Apply {
            pieces: Vec::new(),
            ..Apply::whole("last", false)
        };
        ensure!(self.apply(&last, CERTAIN).await?, "the fleet is stuck");
        // Kubernetes takes seconds to empty a Namespace, so this check has waited until now.
        let notes = format!("ConfigMap {}/notes", self.names.namespace("demo"));
        self.until("the listed Namespace to go", |ledger| !ledger.has(&notes))
            .await?;
        self.spokes.iter_mut().for_each(|it| it.ledger.close());
        Ok(())
    }

    /// Shows that input without the application removes its configuration. The ledger watches the data.
    async fn drop_everything(&mut self) -> Result<()> {
        self.install_whole("demo", false).await?;
        let route = format!("{ROUTE} {}/demo", self.names.namespace("demo"));
        self.until("a route", |ledger| ledger.has(&route)).await?;
        let nothing = Apply {
            pieces: Vec::new(),
            ..Apply::whole("demo", false)
        };
        // The brake holds this release, and the command waits until the hub says so.
        self.apply(&nothing, "--wait --timeout 20s").await?;
        self.on_set("rollout approve SET --removal", "demo").await?;
        self.until("dropped configuration to go", |ledger| !ledger.has(&route))
            .await
    }

    /// Shows that the ledger sees each kind of data go. A program that never deletes fails here.
    async fn delete_listed_data(&mut self) -> Result<()> {
        let data = self.install_whole("demo", false).await?;
        self.on_set("delete SET --timeout 2m --yes", "demo").await?;
        self.until("the listed data to go", |ledger| {
            !data.iter().any(|it| ledger.has(it))
        })
        .await?;
        self.on_set("kept delete SET --timeout 2m --yes", "demo")
            .await
            .map(drop)
    }

    /// Applies an application, and returns the data in it, apart from the stranger's.
    pub(super) async fn install_whole(
        &mut self,
        app: &'static str,
        is_large: bool,
    ) -> Result<Vec<String>> {
        let apply = &Apply::whole(app, is_large);
        let namespace = self.names.namespace(apply.namespace);
        ensure!(self.apply(apply, CERTAIN).await?, "failed to install {app}");
        let mut data = vec![
            format!("{CLAIM} {namespace}/{app}-files"),
            format!("{CLAIM} {namespace}/data-{app}-db-0"),
            format!("Widget.{namespace}.example.com of-a-user"),
        ];
        if self.pace == Pace::Hasty {
            data.extend([
                format!("{INSTANCE} {namespace}/{app}"),
                format!("{TENANT} {app}"),
                format!("{VOLUME} {}", self.names.volume(app)),
            ]);
        }
        let notes = format!("ConfigMap {namespace}/notes");
        self.until("each kind of data", |ledger| {
            let is_there = |name: &String| {
                let mut all = ledger.objects.iter();
                all.any(|it| it.is_data && (it.name == *name || it.is_in(name)))
            };
            data.iter().all(is_there) && ledger.has(&notes)
        })
        .await?;
        Ok(data)
    }

    /// Notes which applications a step may take out of a cluster.
    fn take_orders(&mut self, step: &Step) {
        match step {
            Step::Label(env) if *env != PROD => self.spokes[0].versions.release_all(),
            Step::Detach(flags) if flags.contains("--yes") => self.spokes[0].versions.release_all(),
            Step::Restore | Step::DeleteWorks if self.evicts => {
                (self.spokes.iter_mut()).for_each(|it| it.versions.allow_eviction());
            }
            _ => {}
        }
    }

    pub(super) async fn take(&mut self, step: &Step) -> Result<()> {
        self.take_orders(step);
        match step {
            Step::Scene(scene, _) => bail!("{scene:?} needs a stage"),
            Step::Apply(apply) if self.pace != Pace::Hasty => {
                self.apply(apply, "--progress-deadline 1h").await.map(drop)
            }
            Step::Apply(apply) => {
                let is_broken = apply.pieces.contains(&Piece::Broken);
                let deadline = if is_broken { "2s" } else { "10m" };
                let waits = self.is_online() && apply.env == PROD;
                let wait = if waits { " --wait --timeout 6s" } else { "" };
                let flags = format!("--progress-deadline {deadline}{wait}");
                self.apply(apply, &flags).await.map(drop)
            }
            Step::BeginHandover(apply) => self.begin_handover(apply).await,
            Step::EndHandover => {
                (self.spokes.iter_mut()).for_each(|it| it.ledger.wanted.clear());
                Ok(())
            }
            Step::OnSet(command, set) => self.on_set(command, set).await.map(drop),
            Step::Detach(flags) => {
                self.run(&self.paced(&format!("muster detach {EDGE} {flags}")))
                    .await?;
                self.settle(GRACE).await?;
                self.register(EDGE).await
            }
            Step::Label(env) => self.label(EDGE, env).await,
            Step::DeleteWorks => {
                self.run("kubectl delete manifestworks --all -n edge --wait=false")
                    .await
            }
            Step::Backup if self.hub_kind == HubKind::Embedded => {
                self.must("muster backup backup --plain").await
            }
            Step::Backup => {
                self.terminal.note("Back up the hub's etcd.")?;
                self.bed.back_up_etcd().await
            }
            Step::Restore => self.restore().await,
            Step::StopAgent(cluster) | Step::StartAgent(cluster)
                if !self.clusters().contains(cluster) =>
            {
                Ok(())
            }
            Step::StopAgent(cluster) => {
                self.terminal
                    .note(&format!("Kill the agent of {cluster}."))?;
                self.bed.stop_agent(cluster).await
            }
            Step::StartAgent(cluster) => {
                self.terminal
                    .note(&format!("Start the agent of {cluster}."))?;
                self.bed.register(cluster).await?;
                self.bed.start_agent(cluster).await
            }
            Step::HubOutage => {
                self.stop_hub().await?;
                self.settle(GRACE).await?;
                self.start_hub().await
            }
            Step::UninstallAgent => {
                self.run("muster uninstall agent --yes --timeout 30s --kubeconfig $EDGE")
                    .await
            }
            Step::UninstallHub => {
                self.stop_hub().await?;
                self.run("muster uninstall hub --yes --timeout 10s").await?;
                self.settle(GRACE).await?;
                self.start_hub().await?;
                for cluster in self.clusters() {
                    self.register(cluster).await?;
                    self.label(cluster, PROD).await?;
                }
                Ok(())
            }
            Step::Settle => self.settle(QUIET).await,
            Step::OutlastGrace => self.settle(GRACE).await,
        }
    }

    /// At a steady pace, gives a command the time to finish, if it has an agent to do so.
    fn paced(&self, line: &str) -> String {
        if self.pace == Pace::Hasty || self.bed.agent(EDGE).is_err() {
            return line.to_owned();
        }
        let short = ["--timeout 4s", "--timeout 5s", "--timeout 6s"].iter();
        short.fold(line.to_owned(), |line, it| line.replace(it, "--timeout 1m"))
    }

    /// Runs a command that may fail.
    async fn run(&mut self, line: &str) -> Result<()> {
        self.terminal.run(line).await.map(drop)
    }

    pub(super) async fn output(&mut self, line: &str) -> Result<Ended> {
        self.terminal.run(line).await
    }

    pub(super) async fn must(&mut self, line: &str) -> Result<()> {
        let ended = self.terminal.run(line).await?;
        ensure!(ended.code == Some(0), "{line}: {ended:?}");
        Ok(())
    }

    /// Runs a command of muster, and returns its exit code.
    pub(super) async fn on_set(&mut self, command: &str, set: &str) -> Result<Option<i32>> {
        self.step += 1;
        if may_remove_or_revert(command) {
            self.release(set);
        }
        let line = self.paced(&format!("muster {}", command.replace("SET", set)));
        let ended = self.terminal.run(&line).await?;
        self.exit_codes.push(ended.code);
        if command.starts_with("rollout freeze") {
            self.frozen.insert(set.to_owned());
        } else if command.starts_with("rollout unfreeze") {
            self.frozen.remove(set);
        }
        if command.contains("--yes") {
            // Only then must all that it lists be on its way.
            let has_finished = ended.code == Some(0)
                && (!command.starts_with("apply") || command.contains("--wait"))
                && !ended.stdout.contains("estimated")
                && self.frozen.is_empty()
                // A deletion may wait for a successor, and that for a cluster without an agent.
                && (!command.contains("--wait=false")
                    || self.clusters().iter().all(|it| self.bed.agent(it).is_ok()));
            let (set, step) = (set.to_owned(), self.step);
            let (stamp, of_kept) = (Stamp { set, step }, command.starts_with("kept "));
            let mut due = BTreeMap::new();
            for Spoke { name, ledger, .. } in &mut self.spokes {
                let listed = ledger::listed(&ended.stdout, name);
                let mut wanted =
                    (ledger.objects.iter()).filter(|it| ledger.wanted.contains(&it.uid));
                let wanted = wanted.find(|it| listed.contains(&it.name));
                ensure!(
                    wanted.is_none(),
                    "it lists what another set wants: {wanted:?}"
                );
                ledger.agree(&stamp, of_kept, &listed);
                (self.terminal).note(&format!("  listed in {name}: {listed:?}"))?;
                let named =
                    (ledger.objects.iter()).filter(|it| has_finished && listed.contains(&it.name));
                due.extend(named.map(|it| (it.uid.clone(), it.name.clone())));
            }
            let what = format!("what was listed to go: {:?}", due.values());
            self.until(&what, |ledger| {
                !ledger.objects.iter().any(|it| due.contains_key(&it.uid))
            })
            .await?;
        }
        Ok(ended.code)
    }

    /// Applies the successor of the last apply. The route and the claim of both must stay.
    async fn begin_handover(&mut self, apply: &Apply) -> Result<()> {
        let (last, applies) = (self.step, self.applies);
        self.apply(apply, "--progress-deadline 1h --max-concurrency 1")
            .await?;
        for spoke in self.spokes.iter_mut().filter(|_| self.applies > applies) {
            let wanted = [ROUTE, CLAIM].map(|it| spoke.applied(it, last).map(|it| it.uid.clone()));
            let note = format!("  wanted in {}: {wanted:?}", spoke.name);
            self.terminal.note(&note)?;
            spoke.ledger.wanted.extend(wanted.into_iter().flatten());
        }
        Ok(())
    }

    /// Returns whether the release has rolled out. Users then put their own data into it.
    async fn apply(&mut self, apply: &Apply, flags: &str) -> Result<bool> {
        let Apply { set, app, env, .. } = apply;
        let step = self.step + 1;
        let namespace = self.names.namespace(apply.namespace);
        // A wrong name comes with the same manifests, so both sets can share their objects.
        let last = self.stamps.get(app).filter(|_| set != app);
        let stamp = last.cloned().unwrap_or_else(|| format!("{set}/{step}"));
        let mut pieces = apply.pieces.clone();
        if self.pace != Pace::Hasty {
            pieces.retain(|it| !matches!(it, Piece::Filler | Piece::Custom(_) | Piece::Volume(_)));
            pieces.push(Piece::Hooks);
        }
        let manifests = release::manifests(self.names, app, &pieces, &stamp);
        self.terminal
            .note(&format!("{step}.json is {app} with {pieces:?}"))?;
        let yes = if apply.yes { " --yes" } else { "" };
        let all = format!("-l env={env} --target-namespace {namespace} {flags}{yes}");
        let code = self.ship(set, manifests, &all).await?;
        if matches!(code, Some(0 | 3)) {
            self.stamps.insert(app, stamp);
        }
        let has_rolled_out = code == Some(0) && flags.contains("--wait");
        if has_rolled_out {
            self.add_data(app, &namespace).await?;
        }
        Ok(has_rolled_out)
    }

    /// Runs `muster apply`, and returns its exit code.
    pub(super) async fn ship(
        &mut self,
        set: &str,
        mut manifests: Vec<Value>,
        flags: &str,
    ) -> Result<Option<i32>> {
        let step = self.step + 1;
        let file = format!("{step}.json");
        manifests.insert(0, release::version(set, step));
        self.terminal.save(&file, &manifests)?;
        let command = format!("apply SET -f {file} {}", flags.trim_end());
        let code = self.on_set(&command, set).await?;
        if matches!(code, Some(0 | 3)) {
            self.applies += 1;
            self.first_applies.entry(set.to_owned()).or_insert(step);
        }
        if code == Some(0) && flags.contains("--wait") {
            self.observe().await?;
            (self.spokes.iter_mut()).for_each(|it| it.versions.succeed(set, step));
        }
        Ok(code)
    }

    /// Fills what the last apply holds, and lets the claim of its volume go.
    async fn add_data(&mut self, app: &str, namespace: &str) -> Result<()> {
        let (step, volume) = (self.step, self.names.volume(app));
        for at in 0..self.spokes.len() {
            let spoke = &self.spokes[at];
            let objects = spoke.new_data(self.names, app, namespace, step);
            if (spoke.applied(&volume, step)).is_some_and(|it| it.content.is_none()) {
                let claim = json!({"namespace": namespace, "name": "gone", "uid": "1"});
                let path = format!("/api/v1/persistentvolumes/{volume}");
                let bound = json!({"spec": {"claimRef": claim}});
                spoke.rest.merge_patch(&path, &bound).await?;
                let note = format!("Release the volume {volume} in {}.", spoke.name);
                self.terminal.note(&note)?;
            }
            if !objects.is_empty() {
                let file = format!("{step}-users-{at}.json");
                self.create(at, &file, &objects).await?;
            }
        }
        Ok(())
    }

    /// Creates the same objects in each cluster.
    pub(super) async fn create_everywhere(&mut self, objects: &[Value]) -> Result<()> {
        let file = format!("line-{}.json", self.terminal.script.len());
        for at in 0..self.spokes.len() {
            self.create(at, &file, objects).await?;
        }
        Ok(())
    }

    pub(super) async fn create(&mut self, at: usize, file: &str, objects: &[Value]) -> Result<()> {
        self.terminal.save(file, objects)?;
        let spoke = &self.spokes[at];
        let line = format!(
            "kubectl --kubeconfig {}.kubeconfig create -f {file}",
            spoke.name
        );
        self.terminal.script.push(line);
        spoke.create(objects).await?;
        self.observe().await
    }

    async fn label(&mut self, cluster: &str, env: &str) -> Result<()> {
        self.run(&format!(
            "kubectl label managedcluster {cluster} env={env} --overwrite"
        ))
        .await
    }

    /// Takes a cluster into the fleet again, also after a `muster detach` that has timed out.
    pub(super) async fn register(&mut self, name: &str) -> Result<()> {
        self.terminal.note(&format!("Register {name} again."))?;
        let cluster = Live::new(self.hub.clone(), CLUSTERS, name);
        eventually(LIMIT, "a ManagedCluster that stays", || async {
            self.bed.register(name).await?;
            let metadata = cluster.get().await?["metadata"].take();
            ensure!(metadata["deletionTimestamp"].is_null(), "{metadata}");
            Ok(())
        })
        .await?;
        self.run(&format!(
            "kubectl annotate managedcluster {name} muster.dev/paused- muster.dev/abandoned-"
        ))
        .await?;
        // A detach revokes the agent's certificate, and each start issues a new one.
        if self.bed.agent(name).is_ok() {
            self.terminal.note("Restart its agent.")?;
            self.bed.stop_agent(name).await?;
            self.bed.start_agent(name).await?;
        }
        Ok(())
    }

    async fn stop_hub(&mut self) -> Result<()> {
        self.terminal.note("Kill the hub.")?;
        self.bed.stop_hub().await
    }

    async fn start_hub(&mut self) -> Result<()> {
        self.terminal.note("Start the hub.")?;
        self.bed.start_hub().await?;
        self.hub = self.bed.hub_rest().await?;
        // The next steps would otherwise fall into the agent's backoff.
        for agent in self.spokes.iter().flat_map(|it| self.bed.agent(it.name)) {
            let end = Instant::now() + MAX_SETTLING;
            while agent.get("/readyz").await?.0 != 200 && Instant::now() < end {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn restore(&mut self) -> Result<()> {
        self.stop_hub().await?;
        if self.hub_kind == HubKind::Embedded {
            self.must("rm data/hub.redb").await?;
            self.must("muster restore backup --config hub/muster.toml")
                .await?;
        } else {
            self.terminal.note("Restore the hub's etcd.")?;
            self.bed.restore_etcd().await?;
            self.run("muster store new-epoch").await?;
        }
        self.start_hub().await
    }

    pub(super) async fn observe(&mut self) -> Result<()> {
        for spoke in &mut self.spokes {
            for line in spoke.observe(self.names).await? {
                self.terminal.note(&format!("  {}: {line}", spoke.name))?;
            }
        }
        Ok(())
    }

    /// Waits for something to hold in every cluster.
    pub(super) async fn until(
        &mut self,
        what: &str,
        holds: impl Fn(&Ledger) -> bool,
    ) -> Result<()> {
        self.until_each(what, |it| holds(&it.ledger)).await
    }

    /// Waits until a cluster has the release of this step, or none.
    pub(super) async fn until_running(
        &mut self,
        cluster: &str,
        set: &str,
        step: Option<usize>,
    ) -> Result<()> {
        let what = format!("the release {step:?} of {set} in {cluster}");
        self.until_each(&what, |it| {
            it.name != cluster || it.versions.running.get(set) == step.as_ref()
        })
        .await
    }

    async fn until_each(&mut self, what: &str, holds: impl Fn(&Spoke) -> bool) -> Result<()> {
        let end = Instant::now() + LIMIT;
        self.observe().await?;
        while !self.spokes.iter().all(&holds) {
            ensure!(Instant::now() < end, "waited {LIMIT:?} for {what}");
            sleep(POLL_INTERVAL).await;
            self.observe().await?;
        }
        Ok(())
    }

    /// Observes the clusters until their objects, their records and the works have been `quiet`.
    async fn settle(&mut self, quiet: Duration) -> Result<()> {
        let (began, mut last) = (Instant::now(), None);
        let mut changed = began;
        while changed.elapsed() < quiet && began.elapsed() < MAX_SETTLING {
            if last.is_some() {
                sleep(POLL_INTERVAL).await;
            }
            self.observe().await?;
            let works = self.works().await.ok();
            let mut clusters = Vec::new();
            for spoke in &self.spokes {
                let records = census::list(&spoke.rest, RECORDS).await.ok();
                let releases = spoke.versions.running.clone();
                clusters.push((spoke.ledger.objects.clone(), releases, records));
            }
            let state = Some((works, clusters));
            if state != last {
                (changed, last) = (Instant::now(), state);
            }
        }
        let waited = format!("sleep {:.1}", began.elapsed().as_secs_f64());
        self.terminal.script.push(waited);
        Ok(())
    }

    /// Leaves clusters without agents to the next seed.
    pub(super) async fn leave(&mut self) -> Result<()> {
        for spoke in &self.spokes {
            if self.bed.agent(spoke.name).is_ok() {
                self.bed.stop_agent(spoke.name).await?;
            }
            spoke.remove_records().await?;
        }
        Ok(())
    }
}
