//! The stages of a rollout as users see them.

use muster_api::ClusterName;
use muster_api::replicaset::Wave;

use super::engine::Rollout;

/// The most waves in a status.
pub const MAX_WAVES: usize = 32;
/// How many finished waves precede the current one in a list that is cut.
const FINISHED_WAVES: usize = 4;

impl Rollout {
    /// Returns the cluster that starts next, whenever that will be.
    pub fn first_waiting(&self) -> Option<&str> {
        let mut busy = self.busy.iter().map(|number| &self.stages[*number]);
        busy.find_map(|stage| stage.waiting.first())
            .map(|cluster| &**cluster)
    }

    /// Returns the number of waiting clusters that are [blocked](Self::block), and the first.
    pub fn blocked(&self) -> Option<(usize, &str)> {
        let (mut number, mut first) = (0, None);
        for stage in self.busy.iter().map(|number| &self.stages[*number]) {
            if let Some(unblocked) = &stage.unblocked
                && unblocked.len() < stage.waiting.len()
            {
                number += stage.waiting.len() - unblocked.len();
                first = first.or_else(|| stage.waiting.difference(unblocked).next());
            }
        }
        Some((number, &**first?))
    }

    /// Returns the position of a cluster's stage.
    pub fn wave_of(&self, cluster: &str) -> Option<usize> {
        self.members.get(cluster).map(|it| it.stage)
    }

    /// Returns the clusters that wait for their turn.
    pub fn waiting(&self) -> impl Iterator<Item = &ClusterName> {
        self.busy.iter().flat_map(|it| &self.stages[*it].waiting)
    }

    /// Returns the name of each wave's decision group, which may be empty, and the number of its clusters.
    pub fn groups(&self) -> impl Iterator<Item = (&str, u32)> {
        let all = self.stages.iter();
        all.map(|it| (it.group.as_ref().map_or("", |it| &*it.name), it.clusters))
    }

    /// Returns the failing clusters of a wave, if the release has got through it.
    pub fn through(&self, wave: usize) -> Option<impl Iterator<Item = &ClusterName>> {
        let stage = self.stages.get(wave).filter(|it| it.has_passed())?;
        Some(stage.failing.iter())
    }

    /// Returns whether the clusters are spread over several stages.
    pub fn has_waves(&self) -> bool {
        self.stages
            .iter()
            .filter(|stage| stage.clusters > 0)
            .nth(1)
            .is_some()
    }

    /// Returns up to [`MAX_WAVES`] stages around the current one.
    pub fn waves<'a>(&'a self, placement: &'a str) -> impl Iterator<Item = Wave> + 'a {
        let current = self.busy.first().copied().unwrap_or(self.stages.len());
        let first = current
            .saturating_sub(FINISHED_WAVES)
            .min(self.stages.len().saturating_sub(MAX_WAVES));
        let count = |clusters: usize| u32::try_from(clusters).unwrap_or(u32::MAX);
        let stages = self.stages[first..].iter().take(MAX_WAVES);
        stages.filter(|stage| stage.clusters > 0).map(move |stage| {
            let succeeded = count(stage.succeeded.len());
            let failed = count(stage.failing.len()) + stage.rolled_back;
            let under_way = (stage.started + stage.active).saturating_sub(stage.recoverable);
            Wave {
                placement: placement.to_owned(),
                group: stage.label(),
                clusters: stage.clusters,
                // That includes the deferred and the paused ones.
                waiting: (stage.clusters).saturating_sub(succeeded + failed + under_way),
                succeeded,
                failed,
            }
        })
    }
}
