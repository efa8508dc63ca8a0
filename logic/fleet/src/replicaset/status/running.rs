//! Counts the clusters of each release, and says what runs where.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use muster_api::ClusterName;
use muster_api::replicaset::{
    ManifestWorkReplicaSetStatus, ManifestWorkReplicaSetSummary, ReleaseCount, RolloutStatus,
};

use super::counts::Counts;
use super::draft::StatusDraft;
use super::phrases::availability;
use super::verdict::Verdict;
use super::wording::clusters;
use crate::release::{Pin, Releases};
use crate::replicaset::{ReplicaSet, WorkKey};

/// The most releases in a status, and in its message.
const MAX_LISTED: usize = 32;
const MAX_NAMED: usize = 4;

/// How a work counts for its release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) is_healthy: bool,
    /// Whether its cluster is known to have the release.
    pub(crate) is_confirmed: bool,
    /// Whether the summary counts it too.
    pub(crate) is_selected: bool,
}

/// For each pin, the clusters that are known to have it, the healthy ones among them, and the
/// unselected ones whose work has it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Running(HashMap<Pin, [u32; 3]>);

impl Running {
    /// Changes how a work counts. With `None`, it does not.
    pub(crate) fn update(&mut self, pin: Pin, known: &mut Option<Share>, now: Option<Share>) {
        let before = std::mem::replace(known, now);
        if before == now {
            return;
        }
        let terms = |share: Option<Share>| {
            share.map_or([0; 3], |it| {
                let is_healthy = it.is_confirmed && it.is_healthy;
                [it.is_confirmed, is_healthy, !it.is_selected].map(u32::from)
            })
        };
        let sums = self.0.entry(pin).or_default();
        for ((sum, added), removed) in sums.iter_mut().zip(terms(now)).zip(terms(before)) {
            *sum = *sum + added - removed;
        }
        if *sums == [0; 3] {
            self.0.remove(&pin);
        }
    }

    pub(crate) fn unselected(&self) -> u32 {
        self.0.values().map(|it| it[2]).sum()
    }

    /// Returns the counts by release, newest first.
    pub(crate) fn by_release(&self, record: Option<&Releases>) -> Vec<ReleaseCount> {
        let mut all = BTreeMap::<_, ReleaseCount>::new();
        for (pin, &[clusters, healthy, _]) in self.0.iter().filter(|it| it.1[0] > 0) {
            if let Some(release) = record.and_then(|it| it.shown_for(*pin)) {
                let count = all.entry(Reverse(release.number)).or_default();
                count.release = release.number;
                count.clusters += clusters;
                count.healthy += healthy;
            }
        }
        all.into_values().take(MAX_LISTED).collect()
    }
}

/// The counts of a status that say what runs where.
#[derive(Debug, Clone, Copy)]
struct Census<'a> {
    releases: &'a [ReleaseCount],
    summary: ManifestWorkReplicaSetSummary,
    unselected: u32,
}

/// Returns whether the message of a set starts with its releases. The counts of the current release
/// would then read like an outage.
fn leads(census: Census<'_>, verdict: Verdict, rollout: Option<&RolloutStatus>) -> bool {
    let (releases, summary) = (census.releases, census.summary);
    let is_at_gate = rollout.is_some_and(|it| it.gate.is_some());
    match verdict {
        Verdict::Deleting | Verdict::Unplaced => false,
        Verdict::Rolling if summary.updated < summary.total || is_at_gate => !releases.is_empty(),
        _ => releases.len() + usize::from(unconfirmed(census) > 0) > 1,
    }
}

/// Counts the clusters that have a work, and of which nobody knows which release they run.
fn unconfirmed(census: Census<'_>) -> u32 {
    let known: i64 = census
        .releases
        .iter()
        .map(|it| i64::from(it.clusters))
        .sum();
    u32::try_from(census.summary.total + i64::from(census.unselected) - known).unwrap_or(0)
}

/// Returns a phrase such as `release 3 in 8 clusters, release 2 in 16`.
fn describe(census: Census<'_>) -> String {
    let (releases, summary) = (census.releases, census.summary);
    let without_work = u32::try_from(summary.desired_total - summary.total).unwrap_or(0);
    let (named, older) = releases.split_at(releases.len().min(MAX_NAMED));
    let mut parts = Vec::new();
    for ReleaseCount {
        release,
        clusters: count,
        ..
    } in named
    {
        let count = if parts.is_empty() {
            clusters(*count)
        } else {
            count.to_string()
        };
        parts.push(format!("release {release} in {count}"));
    }
    let older = older.iter().map(|it| it.clusters).sum();
    for (what, count) in [
        ("older ones", older),
        ("unconfirmed", unconfirmed(census)),
        ("none", without_work),
    ] {
        parts.extend((count > 0).then(|| format!("{what} in {count}")));
    }
    parts.join(", ")
}

/// Says what runs where, if the message of this status starts with that.
pub fn what_runs(status: &ManifestWorkReplicaSetStatus) -> Option<String> {
    let census = Census {
        releases: &status.releases,
        summary: status.summary,
        unselected: status.unselected.unwrap_or_default(),
    };
    leads(census, Verdict::read(status)?, status.rollout.as_ref()).then(|| describe(census))
}

impl ReplicaSet {
    /// Returns whether a placement does not exist. The set then keeps all its works.
    pub(in crate::replicaset) fn lacks_placement(&self) -> bool {
        self.placements.values().any(|it| it.facts.is_none())
    }

    /// Counts the first work of a cluster for its release, if the summary has no work of that cluster
    /// because it is not selected or a placement is missing.
    pub(in crate::replicaset) fn count_unplaced(&mut self, cluster: &ClusterName) {
        let is_selected = self.is_selected(cluster);
        if is_selected && self.orphans.is_empty() {
            return;
        }
        let is_counted = |key: &WorkKey| {
            let work = self.works.get(key);
            work.is_some_and(|it| it.contribution.is_counted())
        };
        let (counted, others): (Vec<_>, Vec<_>) = self.live_works_in(cluster).partition(is_counted);
        let mut is_wanted = counted.is_empty() && (!is_selected || self.lacks_placement());
        let is_offline = self.offline.contains_key(cluster);
        for key in &others {
            let Some(work) = self.works.get_mut(key) else {
                continue;
            };
            let is_first = std::mem::take(&mut is_wanted);
            let share = is_first.then(|| Share {
                is_confirmed: work.facts.is_seen || !is_offline,
                is_healthy: Counts::default().is_healthy(&work.facts),
                is_selected: false,
            });
            (self.running).update(work.facts.pin(), &mut work.share, share);
        }
    }

    /// Starts the message with what runs where, if the clusters differ.
    pub(super) fn report_releases(&self, status: &mut StatusDraft) {
        let summary = status.summary;
        let census = Census {
            releases: &status.releases,
            summary: summary.into(),
            unselected: status.unselected,
        };
        if !leads(census, status.verdict, status.rollout.as_ref()) {
            return;
        }
        let healthy: u32 = status.releases.iter().map(|it| it.healthy).sum();
        let all = summary.total + status.unselected;
        let health = match self.unknown.number() {
            0 if healthy == all => "all healthy".to_owned(),
            0 => format!("{healthy} healthy"),
            _ => format!("{healthy} healthy at their last report"),
        };
        let counts = availability(summary.available.into(), summary.desired_total.into());
        status.message = format!(
            "{}; {}",
            describe(census),
            status.message.replacen(&counts, &health, 1)
        );
    }

    /// Says where a rollback has ended. Stages may have different stable releases.
    pub(super) fn rollback_result(&self, status: &StatusDraft, most: u32) -> String {
        let record = self.policy.releases.as_deref();
        let stays = |it: &&ReleaseCount| {
            record
                .and_then(|all| all.get(it.release))
                .is_some_and(|it| !it.goes_back)
        };
        match status.releases.iter().filter(stays).count() {
            0 | 1 => format!("rolled back to revision {most}"),
            _ => "rolled back".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_phrase_names_the_newest_releases_and_the_clusters_without_one() {
        let count = |release| ReleaseCount {
            release,
            clusters: release,
            ..ReleaseCount::default()
        };
        let summary = |total, desired_total| ManifestWorkReplicaSetSummary {
            total,
            desired_total,
            ..ManifestWorkReplicaSetSummary::default()
        };
        let describe = |releases: &[_], summary: &_| {
            describe(Census {
                releases,
                summary: *summary,
                unselected: 0,
            })
        };
        assert_eq!(
            describe(&[count(1)], &summary(1, 1)),
            "release 1 in 1 cluster"
        );
        assert_eq!(
            describe(&[count(1)], &summary(3, 3)),
            "release 1 in 1 cluster, unconfirmed in 2"
        );
        assert_eq!(
            describe(&[6, 5, 4, 3, 2, 1].map(count), &summary(21, 28)),
            "release 6 in 6 clusters, release 5 in 5, release 4 in 4, release 3 in 3, older ones in 3, none in 7"
        );
    }
}
