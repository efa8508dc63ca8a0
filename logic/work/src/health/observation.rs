//! The agent's word that a work has stayed healthy for `minSuccessTime`.
//!
//! The hub's own timer also runs while the agent is dead, or cannot reach it. So each generation starts
//! with a note that only the agent removes. All times here are by the agent's clock.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::conditions::{FALSE, TRUE, find};
use muster_api::constants::{WORK_APPLIED, WORK_PROGRESSING};

use muster_contract::conditions::notes::OBSERVING;

/// How long a work is observed.
#[derive(Debug, Clone, Copy)]
pub struct Observation {
    /// The time for which it must stay healthy.
    pub time: Duration,
    /// When the agent began to look. Nothing is known of the time before.
    pub since: Timestamp,
}

impl Observation {
    /// Sets or removes the note in the conditions that a pass has composed from those `before`.
    pub fn note(
        self,
        before: &[Condition],
        all: &mut Vec<Condition>,
        generation: i64,
        now: Timestamp,
    ) {
        let applied = find(before, WORK_APPLIED);
        if applied.is_none_or(|it| it.observed_generation != Some(generation)) {
            OBSERVING.set(all, "", generation, now);
            OBSERVING.set(
                all,
                "It must stay healthy for minSuccessTime",
                generation,
                now,
            );
        }
        if self.time.is_zero() || self.remaining(all, now) == Some(Duration::ZERO) {
            OBSERVING.set(all, "", generation, now);
        }
    }

    /// Returns when the note ends, if the work has it and is healthy.
    pub fn remaining(self, all: &[Condition], now: Timestamp) -> Option<Duration> {
        let applied = find(all, WORK_APPLIED).filter(|it| it.status == TRUE)?;
        let progressing = find(all, WORK_PROGRESSING);
        if progressing.is_some_and(|it| it.status != FALSE) {
            return None;
        }
        let changes = [OBSERVING.find(all)?, applied]
            .into_iter()
            .chain(progressing);
        // A clock that was set back must not prolong the wait.
        let times = changes
            .map(|it| it.last_transition_time.0)
            .filter(|it| *it <= now);
        let start = times.fold(self.since.min(now), Timestamp::max);
        let passed = now
            .duration_since(start)
            .max(SignedDuration::ZERO)
            .unsigned_abs();
        Some(self.time.saturating_sub(passed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::{new, set};

    #[test]
    fn only_the_time_that_this_agent_has_seen_the_work_healthy_counts() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut all = Vec::new();
        for (second, agent_start, generation, is_progressing, is_noted) in [
            (0, 0, 1, true, true),
            (100, 0, 1, false, true),
            (129, 0, 1, false, true),
            (500, 490, 1, false, true),
            (520, 490, 1, false, false),
            (600, 590, 1, false, false),
            (700, 590, 2, false, true),
            (720, 590, 3, false, true),
            (749, 590, 3, false, true),
            (750, 590, 3, false, false),
        ] {
            let (before, now) = (all.clone(), at(second));
            for (type_, status) in [(WORK_APPLIED, true), (WORK_PROGRESSING, is_progressing)] {
                set(
                    &mut all,
                    new(type_, status.into(), "R", "", Some(generation), now),
                );
            }
            let (time, since) = (Duration::from_secs(30), at(agent_start));
            Observation { time, since }.note(&before, &mut all, generation, now);
            assert_eq!(OBSERVING.find(&all).is_some(), is_noted, "{second}");
        }
    }
}
