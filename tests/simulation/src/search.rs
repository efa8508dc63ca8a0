//! Tries many seeds, and shrinks the plan of one that fails.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result};

use crate::fleet::Summary;
use crate::lock::Lock;
use crate::plan::Plan;

/// A summary, or what went wrong.
pub(crate) type Outcome = Result<Summary, String>;

/// Runs a plan in a new process, because libraries keep random state in statics.
fn run(plan: &Plan, variable: Option<(&str, &str)>) -> Result<Outcome> {
    let mut child = Command::new(std::env::current_exe()?)
        .args(["replay", "/dev/stdin"])
        .envs(variable)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut stdin = child.stdin.take().context("the child has no input")?;
    stdin.write_all(plan.to_json()?.as_bytes())?;
    drop(stdin);
    let output = child.wait_with_output()?;
    Ok(serde_json::from_slice(&output.stdout).map_err(|_| {
        let error = String::from_utf8_lossy(&output.stderr);
        let last = error.lines().last();
        last.map_or_else(|| output.status.to_string(), str::to_owned)
    }))
}

/// Runs seeds on all cores until `limit` of them have failed. Returns the outcomes by seed.
pub(crate) fn search(
    seeds: impl Iterator<Item = u64> + Send,
    limit: usize,
    variable: Option<(&str, &str)>,
) -> Result<Vec<(u64, Outcome)>> {
    let (seeds, outcomes) = (Mutex::new(seeds), Mutex::new(Vec::<(u64, Outcome)>::new()));
    let next = || {
        let failures = outcomes.locked().iter().filter(|it| it.1.is_err()).count();
        seeds.locked().next().filter(|_| failures < limit)
    };
    let work = || {
        while let Some(seed) = next() {
            let outcome = run(&Plan::generate(seed), variable)?;
            outcomes.locked().push((seed, outcome));
        }
        anyhow::Ok(())
    };
    let cores = thread::available_parallelism()?.get();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .try_for_each(|it| it.join().ok().context("a worker panicked")?)
    })?;
    let mut outcomes = std::mem::take(&mut *outcomes.locked());
    outcomes.sort_by_key(|it| it.0);
    Ok(outcomes)
}

/// Removes steps for as long as the same invariant fails.
pub(crate) fn shrink(mut plan: Plan, failure: &str) -> Result<Plan> {
    let invariant = failure.split(':').next().unwrap_or_default();
    let mut length = plan.steps.len();
    while length > 1 {
        length = length.div_ceil(2);
        let mut end = plan.steps.len();
        while end > 0 {
            let (mut shorter, start) = (plan.clone(), end.saturating_sub(length));
            shorter.steps.drain(start..end);
            if run(&shorter, None)?.is_err_and(|it| it.starts_with(invariant)) {
                plan = shorter;
            }
            end = start;
        }
    }
    Ok(plan)
}
