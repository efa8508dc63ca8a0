//! Asks the hub whether a set's new spec still stands, before anything of it runs.
//!
//! A watch that was cut or held up brings every state that it has missed, also one that the hub has
//! withdrawn since. So does a bus. There, the agent's own copy answers, once that has caught up.

use std::time::Duration;

use muster_api::conditions::find;
use muster_api::constants::WORK_APPLIED;
use tokio::time::Instant;

use crate::env::Env;
use crate::pass::memory::{Doubt, Memory};
use crate::work::Work;

/// How long the hub's answer may take. The pass holds a worker meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a spec waits for a hub that does not answer. No drift is repaired meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(20);
/// How long an answer stands, so that a spec that keeps changing is still applied.
const ANSWER_LIFETIME: Duration = Duration::from_secs(2);

/// Returns whether the pass has to wait for a newer spec, or for the hub's answer.
pub(super) async fn must_wait(env: &Env, work: &Work, memory: &mut Memory) -> bool {
    let doubt = memory.doubt.take();
    if work.set().is_none() || memory.is_of(work) || has_begun(work) {
        return false;
    }
    if let Some(Doubt::Superseded(generation, since)) = doubt
        && work.generation >= generation
        && since.elapsed() < ANSWER_LIFETIME
    {
        return false;
    }
    let question = async {
        if let Some(lag) = &env.lag {
            lag.caught_up().await;
        }
        env.hub.generation(work).await
    };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, question).await;
    memory.doubt = match (answer, doubt) {
        (Ok(Ok(generation)), _) => generation
            .filter(|it| *it > work.generation)
            .map(|it| Doubt::Superseded(it, Instant::now())),
        (_, Some(Doubt::Superseded(generation, _))) if generation > work.generation => doubt,
        (Ok(Err(error)), _) if error.is_forbidden() => None,
        (_, Some(Doubt::Unanswered(since))) => doubt.filter(|_| since.elapsed() < MAX_WAIT),
        _ => Some(Doubt::Unanswered(Instant::now())),
    };
    memory.doubt.is_some()
}

/// Returns whether a pass has reported on this generation.
fn has_begun(work: &Work) -> bool {
    let status = work.status();
    find(&status.conditions, WORK_APPLIED)
        .is_some_and(|it| it.observed_generation == Some(work.generation))
}
