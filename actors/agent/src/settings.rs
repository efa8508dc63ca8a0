//! The settings of an agent. All of them can be reloaded.

use std::time::Duration;

use muster_informers::DetectorSettings;
use muster_watchrules::watch_plan::WatchLimits;
use muster_work::feedback::FeedbackLimits;
use rand::Rng;

/// Settings of the agent of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentSettings {
    /// How often a work is polled if its objects have changed, plus up to 25% jitter. Upstream:
    /// `--status-sync-interval`, which is 10 s by default and 60 s in its usual deployment.
    pub poll_interval: Duration,
    /// Pause between two reconciles of one work when changes come faster than that.
    pub coalesce: Duration,
    /// How feedback values are read.
    pub feedback: FeedbackLimits,
    /// Maximum number of concurrent reconciles. Upstream: `--workload-agent-workers`.
    pub workers: usize,
    /// How long objects are kept after their work disappears from the hub without a deletion.
    /// [`AgentSettings::EVICTION_OFF`] or more keeps them forever, which is the default. Upstream:
    /// `--appliedmanifestwork-eviction-grace-period`.
    pub eviction_grace: Duration,
    /// The watch limits. Upstream: `--max-feedback-watch`, which counts only some watches.
    pub watch: WatchLimits,
    /// Whether an available, settled work releases its watches until something changes.
    pub stop_when_ready: bool,
    /// Whether the agent answers queries for objects.
    pub answers_objects: bool,
    /// Whether it answers queries for logs.
    pub answers_logs: bool,
}

impl Default for AgentSettings {
    fn default() -> Self {
        Self {
            poll_interval: Duration::from_secs(60),
            coalesce: Duration::from_millis(5),
            feedback: FeedbackLimits::default(),
            workers: 10,
            eviction_grace: Self::EVICTION_OFF,
            watch: WatchLimits::default(),
            stop_when_ready: false,
            answers_objects: false,
            answers_logs: false,
        }
    }
}

/// Shortest time between two polls of a work, whatever the settings say.
const SHORTEST_POLL: Duration = Duration::from_millis(100);

impl AgentSettings {
    /// An [`AgentSettings::eviction_grace`] that means never: 100 years of 365 days, as upstream.
    pub const EVICTION_OFF: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

    pub(crate) fn detector(&self) -> DetectorSettings {
        DetectorSettings {
            interval: self.poll_interval.max(SHORTEST_POLL),
            max_watches: self.watch.max_poll_watches.min(self.watch.max_watches),
        }
    }

    /// Time from one poll to the next.
    pub(crate) fn next_poll(&self) -> Duration {
        self.poll_interval
            .mul_f64(rand::rng().random_range(1.0..1.25))
            .max(SHORTEST_POLL)
    }

    /// Returns a random delay for the first poll, so that works that start together do not poll
    /// together.
    pub(crate) fn first_poll(&self) -> Duration {
        self.poll_interval
            .mul_f64(rand::rng().random_range(0.0..1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No second of the third interval has more than three times the mean.
    #[test]
    fn polls_of_works_that_start_together_are_spread() {
        const WORKS: u32 = 1_000;
        let settings = AgentSettings {
            poll_interval: Duration::from_secs(10),
            ..AgentSettings::default()
        };
        let mut by_second = [0_u32; 64];
        for _ in 0..WORKS {
            let mut at = settings.first_poll();
            while at < Duration::from_secs(64) {
                by_second[usize::try_from(at.as_secs()).unwrap()] += 1;
                at += settings.next_poll();
            }
        }
        let mean = f64::from(WORKS) / 11.25;
        for (second, count) in by_second.iter().enumerate().skip(20).take(10) {
            assert!(
                f64::from(*count) < 3.0 * mean,
                "{count} polls in second {second}"
            );
        }
    }
}
