//! What the scenes have in common.

use anyhow::{Result, ensure};
use jiff::{SignedDuration, Timestamp};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;

use crate::stories::operator::plan::{AWAY, PROD, Step};
use crate::stories::operator::session::{CERTAIN, Session};
use crate::support::bed::EDGE;

const WINDOW: &str = "muster.dev/maintenance-window";

/// A session, and the application of one scene.
pub(super) struct Stage<'a> {
    pub(super) session: &'a mut Session,
    pub(super) set: &'static str,
    pub(super) namespace: String,
    /// The flag that selects the clusters of the next apply.
    pub(super) selection: String,
    rng: StdRng,
    has_closed_window: bool,
}

impl<'a> Stage<'a> {
    pub(super) fn new(session: &'a mut Session, set: &'static str, choices: u64) -> Self {
        Self {
            namespace: session.names().namespace(set),
            selection: format!("-l env={PROD}"),
            rng: StdRng::seed_from_u64(choices),
            has_closed_window: false,
            session,
            set,
        }
    }

    /// Goes on with another set, in a namespace of its own.
    pub(super) fn turn_to(&mut self, set: &'static str) {
        (self.set, self.namespace) = (set, self.session.names().namespace(set));
    }

    pub(super) fn one_of<T: Copy, const N: usize>(&mut self, options: [T; N]) -> T {
        options[self.rng.random_range(0..N)]
    }

    /// Returns the name of an object in the namespace, as the census has it.
    pub(super) fn name(&self, kind: &str, name: &str) -> String {
        format!("{kind} {}/{name}", self.namespace)
    }

    /// Puts objects into the namespace.
    pub(super) fn placed<const N: usize>(&self, objects: [Value; N]) -> [Value; N] {
        objects.map(|mut object| {
            object["metadata"]["namespace"] = self.namespace.as_str().into();
            object
        })
    }

    async fn ship(&mut self, objects: &[Value], flags: &str) -> Result<Option<i32>> {
        let (selection, namespace) = (&self.selection, &self.namespace);
        let flags = format!("{selection} --target-namespace {namespace} {flags}");
        Box::pin(self.session.ship(self.set, objects.to_vec(), &flags)).await
    }

    /// Applies a release that must roll out.
    pub(super) async fn install(&mut self, objects: &[Value], flags: &str) -> Result<()> {
        let code = self.ship(objects, &format!("{CERTAIN} {flags}")).await?;
        ensure!(code == Some(0), "an apply has ended with {code:?}");
        Ok(())
    }

    /// Applies a release that may be refused or held, and gives it the time to do harm.
    pub(super) async fn attempt(&mut self, objects: &[Value], flags: &str) -> Result<()> {
        self.ship(objects, flags).await?;
        self.wait().await
    }

    /// Runs a command about the set, which may fail, and gives it the time to do harm.
    pub(super) async fn command(&mut self, command: &str) -> Result<()> {
        Box::pin(self.session.on_set(command, self.set)).await?;
        self.wait().await
    }

    /// Gets a release past the brake, which is no consent to delete data.
    pub(super) async fn approve(&mut self) -> Result<()> {
        self.command("rollout approve SET --removal").await
    }

    pub(super) async fn take(&mut self, step: Step) -> Result<()> {
        Box::pin(self.session.take(&step)).await
    }

    pub(super) async fn wait(&mut self) -> Result<()> {
        self.take(Step::OutlastGrace).await
    }

    /// Waits until each cluster has all of these objects.
    pub(super) async fn expect(&mut self, names: &[String]) -> Result<()> {
        let what = format!("{names:?}");
        (self.session)
            .until(&what, |ledger| names.iter().all(|it| ledger.has(it)))
            .await
    }

    /// Keeps changes from the cluster [`AWAY`], by its agent or by its maintenance window.
    pub(super) async fn defer(&mut self) -> Result<()> {
        if self.one_of([true, false]) {
            self.take(Step::StopAgent(AWAY)).await
        } else {
            self.close_windows(AWAY).await
        }
    }

    pub(super) async fn close_windows(&mut self, clusters: &str) -> Result<()> {
        let [start, end] =
            [6, 7].map(|it| (Timestamp::now() + SignedDuration::from_hours(it)).strftime("%H:%M"));
        let window = format!(r#"{{"start": "{start}", "end": "{end}", "timeZone": "UTC"}}"#);
        let line = format!("kubectl annotate managedcluster {clusters} {WINDOW}='{window}'");
        self.has_closed_window = true;
        self.session.must(&line).await?;
        self.take(Step::Settle).await
    }

    /// Starts the agents, and opens the windows.
    pub(super) async fn catch_up(&mut self) -> Result<()> {
        let mut was_deferred = std::mem::take(&mut self.has_closed_window);
        if was_deferred {
            let line = format!("kubectl annotate managedcluster --all {WINDOW}-");
            self.session.must(&line).await?;
        }
        for cluster in [EDGE, AWAY] {
            if self.session.bed().agent(cluster).is_err() {
                was_deferred = true;
                self.take(Step::StartAgent(cluster)).await?;
            }
        }
        if was_deferred {
            self.wait().await?;
        }
        Ok(())
    }

    /// Leaves a working fleet to the next step, also after a failure.
    pub(super) async fn clear(&mut self) -> Result<()> {
        self.catch_up().await?;
        self.session.observe().await?;
        self.take(Step::EndHandover).await
    }
}
