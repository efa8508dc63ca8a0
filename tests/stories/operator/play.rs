//! Runs one plan to its end, and reports what it has lost.

use anyhow::Result;

use super::plan::{Plan, Step};
use super::scenes;
use super::session::Session;

/// If the plan loses something or fails, returns its findings, and its commands as a script.
pub(super) async fn play(mut session: Session, plan: &Plan) -> Result<Option<String>> {
    let mut findings = Vec::new();
    let played = Box::pin(take_steps(&mut session, plan, &mut findings)).await;
    findings.extend((played.err()).map(|it| format!("the run ended early: {it:#}")));
    session.leave().await?;
    findings.extend(session.lost().map(|it| format!("LOST in {it}")));
    let summary = format!("{plan}: {}", session.summary());
    println!("operator: {summary}");
    Ok((!findings.is_empty()).then(|| {
        format!(
            "# {summary}\n# To repeat it: tests/operator --seed {} --minutes 0\n{}\n# Findings:\n#   {}\n",
            plan.seed,
            session.script(),
            findings.join("\n#   ")
        )
    }))
}

async fn take_steps(session: &mut Session, plan: &Plan, findings: &mut Vec<String>) -> Result<()> {
    let _operators = Box::pin(session.prepare(plan)).await?;
    for step in &plan.steps {
        if let Step::Scene(scene, choices) = *step {
            // A scene has sets of its own, so the plan can go on without it.
            let played = Box::pin(scenes::play(session, scene, choices)).await;
            findings.extend((played.err()).map(|it| format!("{scene:?} has failed: {it:#}")));
        } else {
            Box::pin(session.take(step)).await?;
        }
        session.observe().await?;
    }
    Box::pin(session.finish()).await
}
