//! Carries out the steps of a plan, and has each change of a cluster judged.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use tokio::time::{Instant, sleep};

use super::expectation::{holds, was_complete};
use super::history::{Event, History};
use super::knowledge::Knowledge;
use super::rules::judge;
use super::shape::{ClusterId, Shape, placement};
use super::site::Site;
use super::status::Status;
use super::step::{Expected, PLACEMENT_FILE, Plan, Step};
use super::terminal::{Running, Terminal};
use super::version::Version;
use super::{offers, views};
use crate::support::knobs::number;
use crate::support::muster::Ended;
use crate::support::{Backend, Servers};

// These times decide how much a sequence provokes, and how long a violation has to show.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const QUIET: Duration = Duration::from_millis(350);
/// For a step whose effect later steps rely on, and before a case trusts that nothing happens.
const LONG_QUIET: Duration = Duration::from_millis(1200);
/// A fleet that keeps changing does not hold up the next step for longer.
const MAX_SETTLING: Duration = Duration::from_secs(15);
/// How long to wait for what must happen, unless `MUSTER_FLEET_TIMEOUT` says otherwise.
const TIMEOUT_SECONDS: u64 = 60;

/// An apply with `--wait`.
struct Follower {
    version: Version,
    command: Running,
}

/// A fleet with its user.
pub(super) struct Session {
    shape: Shape,
    site: Site,
    terminal: Terminal,
    history: History,
    /// The commands, with all else as comments.
    script: Vec<String>,
    /// How many events the script has.
    noted: usize,
    /// The position of the last [`Step::Mark`] in the history.
    mark: usize,
    last: Option<Ended>,
    followers: Vec<Follower>,
}

impl Session {
    /// Plays a plan on a new fleet. If that fails, the error has the steps as a script.
    pub(super) async fn play(
        servers: &Servers,
        backend: Backend,
        program: &Path,
        plan: &Plan,
    ) -> Result<()> {
        let (history, kubectl) = (History::default(), servers.kubectl()?);
        let site = Box::pin(Site::start(servers, backend, program, plan, &history)).await?;
        let mut session = Self {
            shape: plan.shape,
            terminal: Terminal::new(&site.dir, &site.hub_file, program, &kubectl)?,
            script: vec![format!("cd {}", site.dir.display())],
            site,
            history,
            noted: 0,
            mark: 0,
            last: None,
            followers: Vec::new(),
        };
        let played = Box::pin(session.take_all(&plan.steps)).await;
        session.note_events();
        let script = session.script.join("\n");
        std::fs::write(session.site.dir.join("fleet.sh"), &script)?;
        session.followers.clear();
        session.site.stop().await?;
        played.map_err(|error| anyhow!("{error:#}\n{script}"))
    }

    async fn take_all(&mut self, steps: &[Step]) -> Result<()> {
        for &step in steps {
            Box::pin(self.take(step)).await?;
            self.known()?;
        }
        Box::pin(self.take(Step::Expect(Expected::Agreement))).await?;
        // Each release but the last has been replaced, if it has not ended.
        let is_ready = Status::of(&self.site.set().await?).is("Ready");
        while is_ready && !self.followers.is_empty() {
            self.end_of_wait().await?;
        }
        // An action that works changes the fleet, so it comes last. Plans differ in which one they try.
        let offered = self.offers_at_rest().await?.unwrap_or_default();
        if let Some(action) = offered.get(steps.len() % offered.len().max(1)) {
            offers::try_out(&self.site, &self.terminal, action, &offered).await?;
            // The end of a removal may take the set with it.
            if action.ends_with("-removal") {
                return Ok(());
            }
        }
        // Those actions leave pauses and freezes alone, so these offers are still current.
        Box::pin(offers::try_switches(&self.site, &self.terminal)).await
    }

    /// Returns what the hub offers, unless that may change by itself.
    async fn offers_at_rest(&self) -> Result<Option<Vec<&'static str>>> {
        let (set, known) = (self.site.set().await?, self.known()?);
        let (status, mut members) = (Status::of(&set), known.members.values());
        // A refused spec is settled, while the release before it can still fail.
        let is_settled = status.is("Settled") && !known.refused.is_on();
        let has_ended = status.is("Ready") || is_settled || status.is_at_gate();
        if !has_ended || members.any(|it| it.sick.is_on() || it.stalled.is_on()) {
            return Ok(None);
        }
        self.settle(LONG_QUIET).await?;
        let (offered, later) = (offers::read(&self.site).await?, self.site.set().await?);
        Ok(Some(offered).filter(|_| later == set))
    }

    fn known(&self) -> Result<Knowledge> {
        judge(self.shape, &self.history.since(0))
    }

    fn note_events(&mut self) {
        let events = self.history.since(self.noted);
        self.noted += events.len();
        let is_shown = |it: &&Event| !matches!(it, Event::Step { .. } | Event::Seen(_));
        let shown = events.iter().filter(is_shown);
        let texts: Vec<_> = shown.map(ToString::to_string).collect();
        let lines = texts.chunks(4).map(|it| format!("#   {}", it.join("; ")));
        self.script.extend(lines);
    }

    async fn take(&mut self, step: Step) -> Result<()> {
        self.note_events();
        let before = Version::in_spec(&self.site.set().await?);
        let event = |is_accepted, spec| Event::Step {
            step,
            is_accepted,
            spec,
        };
        let position = self.history.push(event(true, before));
        if let Some(line) = step.command(self.shape, before.is_none()) {
            let is_accepted = Box::pin(self.run(step, &line)).await?;
            let spec = Version::in_spec(&self.site.set().await?);
            self.history.replace(position, event(is_accepted, spec));
        } else {
            self.script.push(format!("# {step:?}"));
            Box::pin(self.cause(step)).await?;
        }
        match step {
            // The next step may have to come before the hub misses an agent.
            Step::Expect(_) | Step::Mark | Step::Stall(_) | Step::Disconnect(_) => {}
            Step::Pause(_)
            | Step::Freeze(_)
            | Step::CloseWindow(_)
            | Step::Reconnect(_)
            | Step::BreakSpec => self.settle(LONG_QUIET).await?,
            _ => self.settle(QUIET).await?,
        }
        let set = self.site.set().await?;
        let status = Status::of(&set);
        let state = format!("#   the set: {}, {}", status.phase(), status.reason());
        if self.script.iter().rfind(|it| it.starts_with("#   the set")) != Some(&state) {
            self.note_events();
            self.script.push(state);
        }
        if let Some(verdict) = status.verdict() {
            self.history.push(Event::Seen(verdict));
        }
        Ok(())
    }

    /// Runs the command of a step, and returns whether the hub has accepted it.
    async fn run(&mut self, step: Step, line: &str) -> Result<bool> {
        if let Some(version) = step.version() {
            let objects = self.shape.input(version);
            self.terminal.save(&version.file(), &objects)?;
        }
        if step == Step::CreatePlacement {
            self.terminal.save(PLACEMENT_FILE, &[placement()])?;
        }
        if let Step::Hotfix(id, _) = step {
            self.site.await_freeze(id).await?;
        }
        if let Step::Follow(version, _) = step {
            self.script.push(format!("{line} &"));
            let mut command = self.terminal.spawn(line)?;
            command.await_output().await?;
            self.followers.push(Follower { version, command });
            return Ok(true);
        }
        let ended = self.terminal.run(line).await?;
        let (is_accepted, text) = (ended.code == Some(0), last_line(&ended));
        self.script.push(format!("{line}  # {text}"));
        // A case says itself whether the flags of its first apply are valid.
        let may_fail = step.may_be_refused() || self.site.set().await?.is_null();
        ensure!(is_accepted || may_fail, "{line}: {ended:?}");
        self.last = Some(ended);
        Ok(is_accepted)
    }

    /// Takes a step that has no command.
    async fn cause(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Disconnect(id) => self.site.disconnect(id).await?,
            Step::Reconnect(id) => self.site.reconnect(id).await?,
            Step::Sicken(id) => self.sicken(id, true),
            Step::Heal(id) => self.sicken(id, false),
            Step::Stall(id) => self.stall(id, true),
            Step::EndStall(id) => self.stall(id, false),
            Step::RestartHub => self.site.restart_hub().await?,
            Step::RestartHubWithoutRevisions => self.site.restart_hub_without_revisions().await?,
            Step::Sleep(time) => sleep(time).await,
            Step::Mark => self.mark = self.history.count(),
            Step::Expect(expected) => {
                let met = Box::pin(self.expect(expected)).await;
                // A violation explains more than the expectation that it has spoiled.
                self.known()?;
                met.with_context(|| format!("expected {expected:?}"))?;
            }
            _ => bail!("{step:?} has a command"),
        }
        Ok(())
    }

    fn sicken(&self, id: ClusterId, is_sick: bool) {
        let faults = &self.site.cluster(id).faults;
        faults.send_modify(|it| it.is_sick = is_sick);
    }

    fn stall(&self, id: ClusterId, is_stalled: bool) {
        let faults = &self.site.cluster(id).faults;
        faults.send_modify(|it| it.is_stalled = is_stalled);
    }

    /// Waits until the hub has seen the spec, and neither the set nor a cluster changes for a time.
    async fn settle(&self, quiet: Duration) -> Result<()> {
        let (began, mut changed, mut last) = (Instant::now(), Instant::now(), String::new());
        while changed.elapsed() < quiet && began.elapsed() < MAX_SETTLING {
            sleep(POLL_INTERVAL).await;
            let set = self.site.set().await?;
            let version = &set["metadata"]["resourceVersion"];
            let state = format!("{version} {}", self.history.count());
            if state != last || (!set.is_null() && Status::of(&set).0.is_null()) {
                (last, changed) = (state, Instant::now());
            }
        }
        Ok(())
    }

    async fn expect(&mut self, expected: Expected) -> Result<()> {
        match expected {
            Expected::Missed(id) => self.site.await_agent(id, false).await?,
            Expected::Agreement => {
                self.until(expected).await?;
                if let Some(offered) = self.offers_at_rest().await? {
                    offers::try_others(&self.site, &self.terminal, &offered).await?;
                }
            }
            Expected::Stays(_) => {
                self.until(expected).await?;
                self.settle(LONG_QUIET).await?;
                holds(expected, &self.site.set().await?, &self.known()?)?;
            }
            Expected::Untouched(ids) => {
                self.settle(LONG_QUIET).await?;
                for event in self.history.since(self.mark) {
                    let is_touched = event.touched().is_some_and(|id| ids.contains(&id));
                    ensure!(!is_touched, "{event}");
                }
            }
            Expected::Printed(text) => {
                let ended = self.last.as_ref().context("no command has run")?;
                let is_right = ended.code == Some(0) && ended.stdout.contains(text);
                ensure!(is_right, "{}", last_line(ended));
            }
            Expected::Declined(text) => {
                let ended = self.last.as_ref().context("no command has run")?;
                let is_right = ended.code != Some(0) && ended.stderr.contains(text);
                ensure!(is_right, "{}", last_line(ended));
            }
            Expected::Refused => {
                let ended = self.last.as_ref().context("no command has run")?;
                let is_right = ended.code != Some(0) && self.site.set().await?.is_null();
                ensure!(is_right, "{}", last_line(ended));
            }
            Expected::Waiting => {
                self.settle(LONG_QUIET).await?;
                let follower = self.followers.last_mut().context("nothing waits")?;
                if follower.command.has_ended()? {
                    bail!("{}", last_line(&self.end_of_wait().await?));
                }
            }
            Expected::Exit(code, text) => {
                let ended = self.end_of_wait().await?;
                let has_text = ended.stdout.contains(text) || ended.stderr.contains(text);
                let is_right = ended.code == Some(code) && has_text;
                ensure!(is_right, "{}", last_line(&ended));
            }
            _ => self.until(expected).await?,
        }
        Ok(())
    }

    /// Waits for a state. A violation ends the wait at once.
    async fn until(&self, expected: Expected) -> Result<()> {
        let timeout = Duration::from_secs(number("MUSTER_FLEET_TIMEOUT", TIMEOUT_SECONDS));
        let (began, mut interval) = (Instant::now(), POLL_INTERVAL);
        loop {
            let known = self.known()?;
            let met = if expected == Expected::Agreement {
                interval = LONG_QUIET.min(2 * interval);
                Box::pin(views::agree(&self.site, &self.terminal, &known)).await
            } else {
                holds(expected, &self.site.set().await?, &known)
            };
            if met.is_ok() || began.elapsed() > timeout {
                return met;
            }
            sleep(interval).await;
        }
    }

    /// Waits for the end of the last `--wait`, and checks its exit code against the clusters.
    async fn end_of_wait(&mut self) -> Result<Ended> {
        let follower = self.followers.pop().context("nothing waits")?;
        let ended = follower.command.end().await?;
        let (version, text) = (follower.version, last_line(&ended));
        self.script.push(format!("wait  # for {version}: {text}"));
        if ended.code == Some(0) {
            let complete = was_complete(version, &self.known()?);
            complete.with_context(|| format!("--wait for {version} has exited with code 0"))?;
        }
        Ok(ended)
    }
}

/// Returns the exit code of a command, and the end of its output.
fn last_line(ended: &Ended) -> String {
    let mut lines = [&ended.stdout, &ended.stderr].map(|it| it.lines().last());
    if ended.code != Some(0) {
        lines.reverse();
    }
    let line = lines[0].or(lines[1]).unwrap_or_default();
    format!("exit code {}: {line:.200}", ended.code.unwrap_or(-1))
}
