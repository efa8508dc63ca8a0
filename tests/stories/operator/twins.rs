//! Runs one plan on two fleets in step. Only one splits its sets, and nothing else may differ.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};

use super::plan::{APPS, Plan, Step};
use super::release::Piece;
use super::session::{Pace, Session};
use super::trace::{Trace, Tracer};
use crate::support::live::LIMIT;
use crate::support::{ControlPlane, Servers};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// How long equal fleets must be unchanged before the next step, if each set has its verdict.
const QUIET: Duration = Duration::from_secs(1);
/// The same if a set is still in progress, as one with a broken Deployment is.
const QUIET_IN_PROGRESS: Duration = Duration::from_secs(6);
/// A difference that has been unchanged for so long is final.
const STUCK: Duration = Duration::from_secs(30);

struct Twin {
    session: Session,
    tracer: Tracer,
}

impl Twin {
    async fn start(
        servers: &Servers,
        plane: &Arc<ControlPlane>,
        program: &Path,
        plan: &Plan,
        part_objects: Option<u64>,
    ) -> Result<Self> {
        let pace = Pace::Steady { part_objects };
        let session = Session::start(servers, Arc::clone(plane), program, plan, pace);
        let mut session = Box::pin(session).await?;
        let tracer = Tracer::start(&session).await?;
        Box::pin(session.begin()).await?;
        for app in APPS {
            Box::pin(session.install_whole(app, false)).await?;
        }
        Ok(Self { session, tracer })
    }

    async fn trace(&mut self) -> Result<Trace> {
        self.session.observe().await?;
        self.tracer.trace(&self.session).await
    }
}

struct Twins {
    whole: Twin,
    split: Twin,
    findings: Vec<String>,
}

/// Returns a report if the fleets differ after any step, or one of them loses data.
pub(super) async fn play(
    servers: &Servers,
    planes: &[Arc<ControlPlane>; 2],
    program: &Path,
    plan: &Plan,
) -> Result<Option<String>> {
    let part_objects = 2 + plan.seed % 3;
    let (whole, split) = tokio::try_join!(
        Box::pin(Twin::start(servers, &planes[0], program, plan, None)),
        Box::pin(Twin::start(
            servers,
            &planes[1],
            program,
            plan,
            Some(part_objects)
        )),
    )?;
    let mut twins = Twins {
        whole,
        split,
        findings: Vec::new(),
    };
    if let Err(error) = Box::pin(twins.take_steps(plan)).await {
        twins
            .findings
            .push(format!("the run ended early: {error:#}"));
    }
    for (name, twin) in [("whole", &mut twins.whole), ("split", &mut twins.split)] {
        twin.session.leave().await?;
        let lost = twin.session.lost();
        twins
            .findings
            .extend(lost.map(|it| format!("{name} has lost in {it}")));
    }
    let summary = format!(
        "{plan}, {part_objects} objects in a work: {} hook runs, {} findings",
        twins.whole.tracer.runs(),
        twins.findings.len()
    );
    println!("twins: {summary}");
    Ok((!twins.findings.is_empty()).then(|| {
        let (findings, script) = (twins.findings.join("\n"), twins.split.session.script());
        format!("# {summary}\n{findings}\n# The commands of the split fleet:\n{script}")
    }))
}

impl Twins {
    async fn take_steps(&mut self, plan: &Plan) -> Result<()> {
        self.compare("the first installs").await?;
        ensure!(self.whole.tracer.runs() > 0, "no hook has run");
        let whole = self.whole.session.works().await?.len();
        let split = self.split.session.works().await?.len();
        if whole != APPS.len() || split <= whole {
            let finding = format!("the fleets have {whole} and {split} works, so one is not split");
            self.findings.push(finding);
        }
        for step in &plan.steps {
            if matches!(step, Step::Settle | Step::Scene(..)) {
                continue;
            }
            self.take(step).await?;
            // A deadline would end the release at another hook in each fleet.
            if let Step::Apply(apply) = step
                && apply.pieces.contains(&Piece::Broken)
            {
                self.take(&Step::OnSet("rollout abort SET", apply.set))
                    .await?;
            }
        }
        Ok(())
    }

    async fn take(&mut self, step: &Step) -> Result<()> {
        tokio::try_join!(
            Box::pin(self.whole.session.take(step)),
            Box::pin(self.split.session.take(step))
        )?;
        self.compare(&format!("{step:?}")).await
    }

    /// Waits until both fleets rest, and notes how they differ.
    async fn compare(&mut self, step: &str) -> Result<()> {
        let (began, mut last) = (Instant::now(), None);
        let mut changed = began;
        loop {
            let (whole, split) = tokio::try_join!(self.whole.trace(), self.split.trace())?;
            let lines = whole.differences(&split);
            let needed = if !lines.is_empty() && self.findings.is_empty() {
                STUCK
            } else if lines.is_empty() && whole.is_decided && split.is_decided {
                QUIET
            } else {
                QUIET_IN_PROGRESS
            };
            let now = Some((whole, split));
            if now != last {
                (changed, last) = (Instant::now(), now);
            }
            if changed.elapsed() >= needed || began.elapsed() > LIMIT {
                if !lines.is_empty() {
                    self.findings
                        .push(format!("after {step}:\n  {}", lines.join("\n  ")));
                }
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        if let Some((whole, split)) = last {
            self.whole.tracer.accept(whole);
            self.split.tracer.accept(split);
        }
        Ok(())
    }
}
