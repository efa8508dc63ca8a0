//! Counts a set in the gauges `muster_mwrs_sets` and `muster_mwrs_pending_removals`, and exports the
//! series that name it.

use jiff::Timestamp;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING;
use muster_api::replicaset::WaitsFor;
use muster_fleet::replicaset::{ReplicaSet, SetHealth, StatusDraft, SummaryDraft};
use muster_fleet::rollout::Tally;
use muster_metrics::TransientGauges;
use tokio::time::Instant;

use crate::metrics::{
    self, SET_CLUSTERS, SET_HELD, SET_KEPT, SET_PHASE, SET_REMOVALS, SET_WAITING,
};
use crate::views::ObjectName;

/// What the series of a set show.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Exported {
    waits_for: Option<WaitsFor>,
    phase: SetHealth,
    tally: Tally,
    removals: usize,
    kept: u32,
    held: Option<Timestamp>,
}

/// One set's contribution to the gauge. Dropping it, on deletion or restart, removes the set.
#[derive(Debug)]
pub(super) struct PhaseGauge {
    phase: Option<SetHealth>,
    waits_for: Option<WaitsFor>,
    is_removal_pending: bool,
    summary: SummaryDraft,
    /// The time the summary last changed.
    since: Instant,
    series: TransientGauges,
    exported: Option<Exported>,
}

impl Default for PhaseGauge {
    fn default() -> Self {
        Self {
            phase: None,
            waits_for: None,
            is_removal_pending: false,
            summary: SummaryDraft::default(),
            since: Instant::now(),
            series: TransientGauges::default(),
            exported: None,
        }
    }
}

impl PhaseGauge {
    fn set_phase(&mut self, phase: Option<SetHealth>) {
        if self.phase == phase {
            return;
        }
        if let Some(before) = self.phase {
            metrics::set_left_phase(before);
        }
        if let Some(now) = phase {
            metrics::set_entered_phase(now);
        }
        self.phase = phase;
    }

    fn set_removal_pending(&mut self, is_pending: bool) {
        if std::mem::replace(&mut self.is_removal_pending, is_pending) != is_pending {
            metrics::removal_pending(is_pending);
        }
    }

    pub(super) fn observe(&mut self, status: &StatusDraft) {
        let mut kinds = status.conditions.iter().map(|it| it.kind);
        self.set_removal_pending(
            kinds.any(|it| it == MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING),
        );
        self.waits_for.clone_from(&status.waits_for);
        if self.summary != status.summary {
            self.summary = status.summary;
            self.since = Instant::now();
        }
        let phase = SetHealth::from_status(status, self.since.elapsed());
        self.set_phase(Some(phase));
    }

    /// Updates the series that name the set, with the phase that was last observed.
    pub(super) fn export(&mut self, id: &ObjectName, set: &ReplicaSet, held: Option<Timestamp>) {
        let Some(phase) = self.phase else { return };
        let now = Exported {
            waits_for: self.waits_for.clone(),
            phase,
            tally: set.outcomes(),
            removals: set.pending_removals(),
            kept: set.clusters_with_kept_objects(),
            held,
        };
        if self.exported.replace(now.clone()).as_ref() == Some(&now) {
            return;
        }
        let (id, tally) = (id.to_string(), now.tally);
        let id = id.as_str();
        let clusters = |state: &str, number: u32| SET_CLUSTERS.sample(&[id, state], number);
        let mut series = vec![
            SET_PHASE.sample(&[id, phase.as_str()], 1),
            clusters("succeeded", tally.succeeded),
            clusters(
                "progressing",
                tally.started + tally.progressing + tally.soaking,
            ),
            clusters("waiting", tally.waiting + tally.held),
            clusters("deferred", tally.deferred),
            clusters("failed", tally.failed + tally.timed_out),
            clusters("rolled_back", tally.rolled_back),
            SET_REMOVALS.sample(&[id], now.removals),
            SET_KEPT.sample(&[id], now.kept),
        ];
        series.extend((now.waits_for).map(|it| SET_WAITING.sample(&[id, it.as_str()], 1)));
        series.extend(held.map(|it| SET_HELD.sample(&[id], it.as_second())));
        self.series.set(series);
    }
}

impl Drop for PhaseGauge {
    fn drop(&mut self) {
        self.set_phase(None);
        self.set_removal_pending(false);
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;
    use muster_fleet::replicaset::{STALLED_AFTER, Verdict};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_set_is_counted_in_its_phase_until_dropped() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _recording = ::metrics::set_default_local_recorder(&recorder);
        let counts = |phase: &str, number: u32| {
            let text = recorder.handle().render();
            let line = format!("muster_mwrs_sets{{phase=\"{phase}\"}} {number}\n");
            assert!(text.contains(&line), "no {line}in {text}");
        };
        let mut status = ReplicaSet::new("ns", "a").status();
        let (mut one, mut other) = (PhaseGauge::default(), PhaseGauge::default());
        one.observe(&status);
        other.observe(&status);
        counts("Empty", 2);
        status.verdict = Verdict::Rolling;
        one.observe(&status);
        one.observe(&status);
        counts("Empty", 1);
        counts("Progressing", 1);

        tokio::time::advance(STALLED_AFTER).await;
        one.observe(&status);
        counts("Progressing", 0);
        counts("Stalled", 1);
        status.summary.updated += 1;
        one.observe(&status);
        counts("Progressing", 1);
        drop(one);
        counts("Progressing", 0);
        counts("Stalled", 0);
        counts("Empty", 1);
    }
}
