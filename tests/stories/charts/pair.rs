//! Takes each step with Helm in one namespace and with muster in another, and compares.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};

use super::chart::{Chart, Fault, Release, Tool};
use super::difference::Difference;
use super::expectation::{Expectation, Facts};
use super::side::{Outcome, Side};
use super::step::{History, Step};
use crate::support::bed::{Bed, EDGE};
use crate::support::helm::Helm;
use crate::support::{Driver, Servers, pods};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// An outcome that has been wrong and unchanged for so long is final.
const STUCK: Duration = Duration::from_secs(30);
/// The same once the story has failed anyway, and how long a step without effect is watched.
const QUIET: Duration = Duration::from_secs(3);

const WAIT: &str = "--wait --timeout 2m";

/// A command, and whether it must succeed.
struct Line {
    text: String,
    succeeds: bool,
}

impl Line {
    fn new(text: &str, succeeds: bool) -> Self {
        let text = text.to_owned();
        Self { text, succeeds }
    }
}

/// The release `app` on both sides.
pub(super) struct Pair<'a> {
    chart: &'a Chart,
    bed: Bed,
    helm: Helm,
    of_helm: Side,
    of_muster: Side,
    history: History,
    /// What muster has last read.
    input: String,
    /// The UIDs of the hooks that Helm has made on muster's side.
    inherited: BTreeSet<String>,
    /// Whether Helm has made the last step on muster's side.
    is_from_helm: bool,
    /// The allowed differences that the steps have met.
    met: BTreeSet<Difference>,
    findings: Vec<String>,
}

impl<'a> Pair<'a> {
    /// Takes all steps, and fails with every difference that is not allowed. Returns the others.
    pub(super) async fn play(
        servers: &Servers,
        driver: Driver,
        chart: &'a Chart,
        steps: &[Step],
    ) -> Result<BTreeSet<Difference>> {
        let bed = Bed::start(servers, driver).await?;
        let mut pair = Self {
            chart,
            helm: Helm::new(servers, bed.cluster())?,
            of_helm: Side::new(bed.cluster()).await?,
            of_muster: Side::new(bed.cluster()).await?,
            bed,
            history: History::default(),
            input: String::new(),
            inherited: BTreeSet::new(),
            is_from_helm: false,
            met: BTreeSet::new(),
            findings: Vec::new(),
        };
        for (number, step) in (1..).zip(steps) {
            let taken = Box::pin(pair.take(step)).await;
            let has_ended = taken.is_err();
            let lines = taken.unwrap_or_else(|it| vec![format!("the run ended early: {it:#}")]);
            if !lines.is_empty() {
                let lines = lines.join("\n    ");
                pair.findings
                    .push(format!("  step {number}, {step:?}:\n    {lines}"));
            }
            if has_ended {
                break;
            }
        }
        let findings = pair.findings.join("\n");
        ensure!(
            findings.is_empty(),
            "muster differs from Helm\n{chart}{findings}"
        );
        Ok(pair.met)
    }

    async fn take(&mut self, step: &Step) -> Result<Vec<String>> {
        if let Step::InstallWithHelm(release) = step {
            self.history.take(step);
            self.is_from_helm = true;
            return self.install_with_helm(release).await.map(|()| Vec::new());
        }
        if *step == Step::Restart {
            self.bed.stop_agent(EDGE).await?;
            self.bed.start_agent(EDGE).await?;
        }
        let release = match step {
            Step::Apply(release) | Step::ApplyAndRollBack(release) => Some(release.clone()),
            Step::Again => self.history.current().cloned(),
            _ => None,
        };
        let (mut folder, mut is_same_input) = (String::new(), false);
        if let Some(release) = &release {
            folder = self.helm.chart(&self.chart.template(release, Tool::Helm))?;
            let input = self.render(release).await?;
            is_same_input = std::mem::replace(&mut self.input, input) == self.input;
        }
        let pods = self.pods_if(*step == Step::Again).await?;
        let (helm, muster) = tokio::join!(
            self.run_helm(step, &folder),
            self.run_muster(step, release.is_some())
        );
        helm?;
        self.is_from_helm = false;
        let mut lines: Vec<_> = muster?.into_iter().collect();
        self.history.take(step);
        lines.extend(self.compare(step, is_same_input, !lines.is_empty()).await?);
        if self.pods_if(*step == Step::Again).await? != pods {
            lines.push("a pod was restarted".to_owned());
        }
        Ok(lines)
    }

    async fn pods_if(&self, counts: bool) -> Result<BTreeSet<String>> {
        if !counts {
            return Ok(BTreeSet::new());
        }
        let rest = self.bed.cluster().rest();
        pods::settled(&rest, Some(&self.of_muster.namespace)).await
    }

    async fn render(&self, release: &Release) -> Result<String> {
        let folder = self
            .helm
            .chart(&self.chart.template(release, Tool::Muster))?;
        let line = format!("template app {folder} -n {}", self.of_muster.namespace);
        self.helm.succeeds(&line).await
    }

    async fn install_with_helm(&mut self, release: &Release) -> Result<()> {
        let folder = self.helm.chart(&self.chart.template(release, Tool::Helm))?;
        let sides = [&mut self.of_helm, &mut self.of_muster];
        let lines = sides
            .each_ref()
            .map(|it| format!("install app {folder} -n {}", it.namespace));
        tokio::try_join!(self.helm.succeeds(&lines[0]), self.helm.succeeds(&lines[1]))?;
        for side in sides {
            let outcome = side.observe().await?;
            side.accept(outcome);
        }
        let objects = self.of_muster.last.objects.iter();
        let hooks = objects.filter(|(key, _)| self.chart.hook(&key.name).is_some());
        self.inherited = hooks.map(|(_, it)| it.uid.clone()).collect();
        Ok(())
    }

    /// Helm is the specification, so a surprise here is an error of the story.
    async fn run_helm(&self, step: &Step, folder: &str) -> Result<()> {
        let upgrade = format!("upgrade --install app {folder}");
        let rollback = Line::new("rollback app", true);
        let lines = match step {
            Step::Apply(release) => vec![Line::new(&upgrade, !self.fails_in_a_hook(release))],
            Step::Again => vec![Line::new(&upgrade, true)],
            // --rollback-on-failure would also make Helm wait for pods before the post hooks.
            Step::ApplyAndRollBack(_) => vec![Line::new(&upgrade, false), rollback],
            Step::Undo | Step::Abort => vec![rollback],
            Step::Test => vec![Line::new("test app", true)],
            Step::Uninstall => vec![Line::new("uninstall app", true)],
            Step::FailToUninstall => vec![Line::new("uninstall app", false)],
            Step::UninstallWithoutHooks => vec![Line::new("uninstall app --no-hooks", true)],
            Step::Restart | Step::InstallWithHelm(_) => Vec::new(),
        };
        for Line { text, succeeds } in lines {
            let line = format!("{text} -n {} --timeout 2m", self.of_helm.namespace);
            let ended = self.helm.run(&line).await?;
            let is_right = if succeeds {
                ended.code == Some(0)
            } else {
                ended.code == Some(1) && ended.stderr.contains("Job")
            };
            ensure!(is_right, "helm {line}: {ended:?}");
        }
        Ok(())
    }

    /// A delete hook fails no install.
    fn fails_in_a_hook(&self, release: &Release) -> bool {
        let Some(Fault::Hook(name)) = &release.fault else {
            return false;
        };
        let hook = self.chart.hook(name);
        hook.is_some_and(|it| !it.events.contains("delete"))
    }

    /// Returns a finding if a command has the wrong verdict.
    async fn run_muster(&self, step: &Step, has_input: bool) -> Result<Option<String>> {
        let namespace = &self.of_muster.namespace;
        let apply = |flags: &str, succeeds| {
            let line = format!("apply app -f - --all-clusters --target-namespace {namespace}");
            let is_from_helm = self.is_from_helm.then_some(" --take-over");
            let take_over = is_from_helm.unwrap_or_default();
            Line::new(&format!("{line}{take_over} {flags}"), succeeds)
        };
        let halt = "--on-failure stop --progress-deadline 10m";
        let rollback = "--on-failure rollback --progress-deadline";
        let lines = match step {
            Step::Apply(release)
                if release.fault == Some(Fault::Workload) || self.fails_in_a_hook(release) =>
            {
                vec![apply(halt, true)]
            }
            Step::Apply(_) | Step::Again => vec![apply(&format!("{rollback} 10m {WAIT}"), true)],
            Step::ApplyAndRollBack(_) => vec![apply(&format!("{rollback} 45s {WAIT}"), false)],
            Step::Undo => vec![
                Line::new("rollout undo app", true),
                Line::new("rollout status app --timeout 2m", true),
            ],
            Step::Abort => vec![Line::new("rollout abort app", true)],
            Step::Uninstall => vec![Line::new("delete app --timeout 2m", true)],
            Step::FailToUninstall => vec![Line::new("delete app --timeout 15s", false)],
            Step::UninstallWithoutHooks => {
                vec![Line::new("delete app --no-hooks --timeout 2m", true)]
            }
            Step::Test | Step::Restart | Step::InstallWithHelm(_) => Vec::new(),
        };
        for Line { text, succeeds } in lines {
            let input = if has_input { &self.input } else { "" };
            let ended = self.bed.run(&text, input).await.context(text.clone())?;
            if (ended.code == Some(0)) != succeeds {
                let last = ended.stdout.lines().last().unwrap_or_default();
                return Ok(Some(format!(
                    "muster {text} has the exit code {:?}: {last} {:?}",
                    ended.code, ended.stderr
                )));
            }
        }
        Ok(None)
    }

    /// Waits until muster's side is right or stuck, and returns what is wrong with it.
    async fn compare(
        &mut self,
        step: &Step,
        is_same_input: bool,
        has_failed: bool,
    ) -> Result<Vec<String>> {
        let helm = self.of_helm.observe().await?;
        let muster_before = self.of_muster.last.clone();
        let facts = Facts {
            chart: self.chart,
            step,
            current: self.history.current(),
            is_same_input,
            helm_before: &self.of_helm.last,
            muster_before: &muster_before,
        };
        let expectation = Expectation::new(&facts, &helm);
        // No command has waited for the end of these, so muster could still do too much.
        let is_open = is_same_input
            || matches!(step, Step::Restart)
            || matches!(step, Step::Apply(release) if release.fault.is_some());
        let hold = if is_open { QUIET } else { Duration::ZERO };
        let has_failed = has_failed || !self.findings.is_empty();
        let limit = if has_failed { 2 * QUIET } else { STUCK };
        let (mut muster, mut since) = (Outcome::default(), Instant::now());
        let lines = loop {
            let now = self.of_muster.observe().await?;
            if now != muster {
                (muster, since) = (now, Instant::now());
            }
            let lines = expectation.compare(&facts, &muster, &self.inherited);
            if since.elapsed() >= if lines.is_empty() { hold } else { limit } {
                break lines;
            }
            sleep(POLL_INTERVAL).await;
        };
        self.met.extend(expectation.differences);
        self.of_helm.accept(helm);
        self.of_muster.accept(muster);
        Ok(lines)
    }
}
