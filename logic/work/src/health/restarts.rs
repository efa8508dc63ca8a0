//! Notices containers that end after their pod was ready. A workload's own status shows that for a
//! moment at most.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::containers::{exits, last_exit};
use super::finding::{Finding, Suspect};
use super::object::Object;
use super::pods::live;
use super::state::Health;

/// How long a restart keeps a workload progressing. The times of conditions are whole seconds.
const NOTICE: Duration = Duration::from_secs(2);
/// So many exits of one pod's containers are a failure.
const MAX_EXITS: i64 = 2;

/// The exits of each container of a pod.
#[derive(Debug, Clone)]
struct Counts {
    when_ready: i64,
    last_seen: Vec<i64>,
}

/// The restarts of one workload under one template. Times count from any fixed moment.
#[derive(Debug, Clone, Default)]
pub struct Restarts {
    /// The pods that have been ready, by UID.
    pods: BTreeMap<String, Counts>,
    /// The last restart, and until when it counts.
    last: Option<(Finding, Duration)>,
    healthy_since: Option<Duration>,
}

impl Restarts {
    /// Returns the verdict on a workload with these pods, which must stay up for `min_success_time`.
    pub fn judge(
        &mut self,
        finding: Finding,
        pods: &[Value],
        min_success_time: Duration,
        now: Duration,
    ) -> Finding {
        self.last.take_if(|(_, until)| *until <= now);
        let (mut known, mut are_ready) = (std::mem::take(&mut self.pods), true);
        for pod in live(pods).filter(|it| it.text("/status/phase") != "Succeeded") {
            let uid = pod.text("/metadata/uid");
            let last_seen: Vec<_> = pod.containers().map(exits).collect();
            let total = last_seen.iter().copied().fold(0, i64::saturating_add);
            let is_ready = pod.condition_at("Ready", "True").is_some();
            let when_ready = match known.remove(uid) {
                Some(before) => {
                    let mut counts = pod
                        .containers()
                        .zip(last_seen.iter().zip(&before.last_seen));
                    if let Some((container, _)) = counts.find(|(_, (now, before))| now > before) {
                        let times = total.saturating_sub(before.when_ready);
                        self.note(pod, container, times, min_success_time, now);
                    }
                    before.when_ready
                }
                None if is_ready => total,
                None => continue,
            };
            are_ready &= is_ready;
            self.pods.insert(
                uid.to_owned(),
                Counts {
                    when_ready,
                    last_seen,
                },
            );
        }
        // An autoscaler adds and removes pods at any time, which says nothing about the template.
        let only_scales = self.healthy_since.is_some() && are_ready && !self.pods.is_empty();
        let finding = match &self.last {
            _ if finding.health.is_failed() => finding,
            Some((restart, _)) => restart.clone(),
            None if only_scales => Health::Succeeded.into(),
            _ => finding,
        };
        self.healthy_since =
            (finding.health == Health::Succeeded).then(|| self.healthy_since.unwrap_or(now));
        finding
    }

    fn note(
        &mut self,
        pod: Object<'_>,
        container: Object<'_>,
        times: i64,
        min_success_time: Duration,
        now: Duration,
    ) {
        let exit = last_exit(pod, container)
            .unwrap_or_else(|| format!("container {} was restarted", container.text("/name")));
        let place = format!(", in pod {}", pod.text("/metadata/name"));
        let (health, counts_for) = if times >= MAX_EXITS {
            (
                Health::failed("RepeatedRestarts", exit),
                min_success_time.max(NOTICE),
            )
        } else if self.last.as_ref().is_some_and(|it| it.0.health.is_failed()) {
            return;
        } else {
            (Health::progressing("Restarted", exit), NOTICE)
        };
        let health = health.noting(&place);
        let suspect = Some(Suspect::new(pod, Some(container), Some(&health)));
        self.last = now
            .checked_add(counts_for)
            .map(|until| (Finding { health, suspect }, until));
    }

    /// Returns whether the workload has been healthy for long enough.
    pub fn is_over(&self, min_success_time: Duration, now: Duration) -> bool {
        self.healthy_since
            .is_some_and(|since| now.saturating_sub(since) >= min_success_time)
    }
}
