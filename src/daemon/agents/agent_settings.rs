//! Maps the settings of the process to those of an agent.

use muster_agent::AgentSettings;
use muster_watchrules::watch_plan::WatchLimits;
use muster_work::feedback::FeedbackLimits;

use crate::daemon::limits::to_usize;
use muster_settings::{Queries, Settings};

pub(super) fn agent_settings(settings: &Settings) -> AgentSettings {
    AgentSettings {
        poll_interval: settings.feedback.poll_interval,
        coalesce: settings.feedback.coalesce,
        feedback: FeedbackLimits {
            raw_json: settings.feedback.raw_json,
            max_json_raw_bytes: to_usize(settings.feedback.max_json_raw_bytes.get()),
        },
        workers: settings.agent.workers.get(),
        eviction_grace: (settings.agent.eviction_grace).unwrap_or(AgentSettings::EVICTION_OFF),
        watch: WatchLimits {
            max_watches: to_usize(settings.watch.max_watches),
            widen_after: to_usize(settings.watch.widen_after.get()),
            max_poll_watches: to_usize(settings.watch.max_poll_watches),
        },
        stop_when_ready: settings.watch.stop_when_ready,
        answers_objects: settings.agent.queries != Queries::Off,
        answers_logs: settings.agent.queries == Queries::All,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use muster_settings::Sources;

    #[test]
    fn agent_settings_follow_the_process_settings() {
        let defaults = Settings::load(&Sources::default()).unwrap();
        assert_eq!(agent_settings(&defaults), AgentSettings::default());

        let set = [
            ("feedback.poll_interval", "7s"),
            ("feedback.coalesce", "8ms"),
            ("feedback.raw_json", "true"),
            ("feedback.max_json_raw_bytes", "9"),
            ("watch.max_watches", "0"),
            ("watch.widen_after", "11"),
            ("watch.max_poll_watches", "14"),
            ("watch.stop_when_ready", "true"),
            ("agent.queries", "objects"),
            ("agent.workers", "12"),
            ("agent.eviction_grace", "13s"),
        ];
        let sources = set
            .iter()
            .fold(Sources::default(), |sources, (key, value)| {
                sources.with_flag(*key, *value)
            });
        let expected = AgentSettings {
            poll_interval: Duration::from_secs(7),
            coalesce: Duration::from_millis(8),
            feedback: FeedbackLimits {
                raw_json: true,
                max_json_raw_bytes: 9,
            },
            workers: 12,
            eviction_grace: Duration::from_secs(13),
            watch: WatchLimits {
                max_watches: 0,
                widen_after: 11,
                max_poll_watches: 14,
            },
            stop_when_ready: true,
            answers_objects: true,
            answers_logs: false,
        };
        let settings = Settings::load(&sources).unwrap();
        assert_eq!(agent_settings(&settings), expected);
    }
}
