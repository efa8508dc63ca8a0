//! The resources that agents have and a source does not, while their deletion waits.
//!
//! The source may have lost them with its store. Other agents than muster's obey a deletion at once,
//! so the source keeps the grace period for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_api::{ClusterName, ResourceId};
use tokio::time::Instant;
use tracing::warn;

/// Agents choose these UIDs. The grace period of any further one starts when there is room.
const MAX_ORPHANS: usize = 100_000;

#[derive(Debug, Default)]
struct State {
    /// When each was first reported.
    clusters: BTreeMap<ClusterName, BTreeMap<ResourceId, Instant>>,
    len: usize,
}

#[derive(Debug, Default)]
pub(super) struct Orphans(Mutex<State>);

impl Orphans {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an orphan. Returns whether it has been one for `grace`.
    pub(super) fn report(&self, cluster: &str, uid: &str, grace: Duration) -> bool {
        let mut state = self.lock();
        if let Some(since) = state.clusters.get(cluster).and_then(|it| it.get(uid)) {
            return since.elapsed() >= grace;
        }
        if state.len < MAX_ORPHANS {
            state.len += 1;
            let of_cluster = state.clusters.entry(cluster.into()).or_default();
            if of_cluster.is_empty() {
                warn!(
                    cluster,
                    first = uid,
                    grace = ?(grace != Duration::MAX).then_some(grace),
                    "cluster has resources that this source does not, keeping them until a grace period ends"
                );
            }
            of_cluster.insert(uid.into(), Instant::now());
        }
        false
    }

    /// Forgets an orphan that is gone, or that the source has again.
    pub(super) fn remove(&self, cluster: &str, uid: &str) {
        self.change(cluster, |orphans| {
            orphans.remove(uid);
        });
    }

    /// Forgets the orphans of a cluster that its agent no longer lists.
    pub(super) fn retain(&self, cluster: &str, listed: &BTreeSet<&ResourceId>) {
        self.change(cluster, |it| it.retain(|uid, _| listed.contains(uid)));
    }

    fn change(&self, cluster: &str, shrink: impl FnOnce(&mut BTreeMap<ResourceId, Instant>)) {
        let State { clusters, len } = &mut *self.lock();
        if let Some(orphans) = clusters.get_mut(cluster) {
            *len -= orphans.len();
            shrink(orphans);
            *len += orphans.len();
            if orphans.is_empty() {
                clusters.remove(cluster);
            }
        }
    }

    pub(super) fn clusters(&self) -> Vec<ClusterName> {
        self.lock().clusters.keys().cloned().collect()
    }

    pub(super) fn of(&self, cluster: &str) -> Vec<ResourceId> {
        let state = self.lock();
        let orphans = state.clusters.get(cluster).into_iter().flatten();
        orphans.map(|(uid, _)| uid.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn the_grace_period_starts_with_the_first_report_and_again_after_a_gap() {
        let orphans = Orphans::default();
        assert!(!orphans.report("edge", "a", GRACE));
        tokio::time::advance(GRACE / 2).await;
        assert!(!orphans.report("edge", "a", GRACE));
        tokio::time::advance(GRACE / 2).await;
        assert!(orphans.report("edge", "a", GRACE));
        assert!(!orphans.report("other", "a", GRACE));
        orphans.retain("edge", &BTreeSet::new());
        assert_eq!(orphans.clusters(), [ClusterName::from("other")]);
        assert!(!orphans.report("edge", "a", GRACE));
    }

    #[test]
    fn an_orphan_beyond_the_limit_is_never_due() {
        let orphans = Orphans::default();
        for number in 0..MAX_ORPHANS {
            orphans.report("edge", &number.to_string(), Duration::ZERO);
        }
        let is_due = || [(); 2].map(|()| orphans.report("edge", "more", Duration::ZERO))[1];
        assert!(!is_due());
        orphans.remove("edge", "0");
        assert!(is_due());
    }
}
