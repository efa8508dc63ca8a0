//! What a set asks of its rollouts beyond their strategies, and what its releases are.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kube::core::ObjectMeta;
use muster_api::set_options::{OfflinePolicy, OnFailure, RollbackOrder};

use super::config::SetConfig;
use super::defaults::{Choices, TARGET_NAMESPACE_ANNOTATION};
use super::inputs::WorkFacts;
use super::removal::consent::{SetConsent, UNCONFIRMED_ANNOTATION};
use crate::blueprint::{Blueprint, Essentials, Shrinkage};
use crate::release::{
    Failure, Releases, RevisionId, State, UndoOrder, approved_groups, are_windows_approved,
    is_shrinkage_approved, retried,
};
use crate::rollout::{Gates, SizedStages};

/// The options and annotations of a set that steer its releases.
#[derive(Debug, Clone, Default, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Policy {
    /// Whether too many failed clusters fail a release.
    pub fails: bool,
    /// Whether the clusters of a failed release go back.
    pub rolls_back: bool,
    /// The order in which they do.
    pub rollback_order: RollbackOrder,
    /// What the rollouts do about clusters that are offline.
    pub offline: OfflinePolicy,
    /// Whether a user has approved that this change waits for no maintenance window.
    pub skips_windows: bool,
    /// Whether the set is only ready once its clusters have been successful for long enough.
    pub awaits_soak: bool,
    /// Whether the health of its works is judged.
    pub checks_health: bool,
    /// The hub's `minSuccessTime` for clusters in which pods were replaced.
    pub default_soak: Duration,
    /// Clusters that were already failing at this time do not fail it before their deadline.
    pub retried: Option<Timestamp>,
    /// When the hub has started or come back, if the rollout was under way before.
    pub resumed: Option<Timestamp>,
    /// When the hub has started.
    pub started: Option<Timestamp>,
    /// The gates.
    pub gates: Gates,
    /// Whether an update that would start everywhere at once goes in growing waves.
    pub has_growing_waves: bool,
    /// The stages that take a number of clusters.
    pub sized_stages: SizedStages,
    /// The groups that are approved for the release.
    pub approved: BTreeSet<String>,
    /// Why nothing is written, if an option is invalid.
    pub invalid: Option<String>,
    /// Whether that reason is the brake, which an approval releases.
    pub is_braked: bool,
    /// Whether the release has the safe defaults.
    pub is_safe: bool,
    /// The workloads and the data of the template, once its parts are known.
    pub essentials: Option<Arc<Essentials>>,
    /// Whether the set says for itself how its removals wait.
    pub has_own_brake: bool,
    /// Whether a command has changed the selection, and nobody has agreed to what that removes.
    pub is_unconfirmed: bool,
    /// The stored record. Without one, the template rolls out and nothing goes back.
    pub releases: Option<Arc<Releases>>,
    /// The stored mark of a failure, whichever revision it is for.
    pub failure: Option<Arc<Failure>>,
    /// Whether the spec has failed or was undone, and is marked so.
    pub is_barred: bool,
    /// Whether the spec has a change that no release has yet.
    pub is_ahead: bool,
    /// Whether `maxFailures` holds in the mandatory groups too, as for the stages of `muster apply`.
    pub tolerates_in_stages: bool,
    /// The user's consent to delete data with this change.
    pub consent: Option<SetConsent>,
}

impl Policy {
    /// Reads all that a set says. The caller adds what only the hub knows.
    pub fn of(config: &SetConfig, set: &ObjectMeta) -> Self {
        let (annotations, spec) = (set.annotations.as_ref(), config.blueprint.hash());
        let (releases, spec) = (Releases::read(annotations), RevisionId::of(&spec));
        let revision = releases.as_ref().map_or(spec, |it| it.current.revision);
        let failure = Failure::read(annotations);
        let is_barred = releases.iter().any(|it| it.marked == Some(spec))
            && failure.iter().any(|it| it.is_of(spec));
        Self {
            fails: config.on_failure.is_some(),
            rolls_back: config.on_failure == Some(OnFailure::Rollback),
            rollback_order: config.rollback_order.clone(),
            offline: config.offline_policy.clone(),
            skips_windows: are_windows_approved(set, revision),
            awaits_soak: config.on_failure.is_some() || config.checks_health,
            checks_health: config.checks_health,
            retried: retried(annotations),
            gates: config.gates.clone(),
            has_growing_waves: config.has_growing_waves,
            sized_stages: config.sized_stages.clone(),
            approved: approved_groups(annotations, &revision.to_string()),
            releases: releases.map(Arc::new),
            failure: failure.map(Arc::new),
            is_barred,
            is_ahead: revision != spec && !is_barred,
            tolerates_in_stages: config.on_failure.is_some()
                && annotations.is_some_and(|it| it.contains_key(TARGET_NAMESPACE_ANNOTATION)),
            consent: SetConsent::read(set),
            is_safe: config.choices.is_built_in,
            has_own_brake: config.has_own_brake(),
            is_unconfirmed: annotations.is_some_and(|it| it.contains_key(UNCONFIRMED_ANNOTATION)),
            ..Self::default()
        }
    }

    /// Keeps a release from starting if it drops the workloads or the data of the last one, until that
    /// is approved. An undo names a release that the clusters have had, so it is no wrong folder.
    #[must_use]
    pub fn with_brake(mut self, config: &SetConfig, loaded: &Blueprint, set: &ObjectMeta) -> Self {
        self.essentials = loaded.essentials();
        let shrinkage = self.essentials.as_ref().zip(self.releases.as_ref());
        let shrinkage = shrinkage.and_then(|(after, record)| {
            let unknown = record.cannot_judge(RevisionId::of(&loaded.hash()));
            // A change of `hub.defaults` applies from the next release on, so it does not lift the
            // brake from a release that already waits.
            let has_brake = config.choices.has_brake || Choices::of_release(record).has_brake;
            let found = record
                .shrinkage(after)
                .or(unknown.then_some(Shrinkage::Unknown));
            let manifests = RevisionId::of(&loaded.manifests_hash());
            let undo = UndoOrder::read(set.annotations.as_ref());
            let undo = undo.filter(|it| it.from == record.current.number);
            let is_other = |it: UndoOrder| {
                record
                    .get(it.to)
                    .is_some_and(|it| it.manifests != manifests)
            };
            let revision = RevisionId::of(&loaded.hash());
            let is_retried = record.marked == Some(revision) && self.failure.is_none();
            let is_meant = undo.is_some_and(|it| it.manifests == manifests && !is_other(it))
                || record.bars(revision, manifests) && !is_retried
                || is_shrinkage_approved(set);
            found.filter(|_| has_brake && self.invalid.is_none() && !is_meant)
        });
        if let Some(shrinkage) = shrinkage {
            (self.invalid, self.is_braked) = (Some(shrinkage.to_string()), true);
        }
        self
    }

    /// Keeps the first release of a set from starting if it `drops` objects of the works that it adopts,
    /// until that is approved. No record says which of those are workloads or data.
    #[must_use]
    pub fn with_adoption_brake(
        mut self,
        config: &SetConfig,
        drops: bool,
        set: &ObjectMeta,
    ) -> Self {
        let is_first = self.releases.is_none() && self.invalid.is_none();
        if drops && is_first && config.choices.has_brake && !is_shrinkage_approved(set) {
            let reason = "this set drops objects of the works that it adopts, and waits for \
                          muster rollout approve --removal";
            (self.invalid, self.is_braked) = (Some(reason.to_owned()), true);
        }
        self
    }

    /// Returns whether the set has `onFailure` or gates. Any other rolls out as in OCM.
    pub const fn is_guarded(&self) -> bool {
        self.fails || !self.gates.is_empty()
    }

    /// Returns whether the current release has this state.
    pub(crate) fn is(&self, state: State) -> bool {
        let releases = self.releases.as_ref();
        releases.is_some_and(|it| it.current.state == state)
    }

    /// Returns whether the current release goes in growing waves. A first one has nothing to break.
    pub(super) fn grows(&self) -> bool {
        self.has_growing_waves
            && self.fails
            && self.releases.iter().any(|it| it.current.number > 1)
            && !self.is(State::Complete)
            && !self.is_undo()
    }

    /// Returns whether the current release returns to a complete one.
    pub(super) fn is_undo(&self) -> bool {
        self.releases.iter().any(|it| it.current.is_return())
    }

    /// Returns whether such a release is under way.
    pub(super) fn is_return(&self) -> bool {
        self.is_undo() && self.is(State::Rolling)
    }

    /// Returns whether a work has had the template since before the rolling release, whose fate it
    /// therefore does not decide.
    pub(super) fn is_bystander(&self, work: &WorkFacts) -> bool {
        let is_earlier = |all: &Arc<Releases>| {
            let own = all.release_of(work.pin());
            own.is_none_or(|it| it.number != all.current.number)
        };
        self.is_guarded() && self.is(State::Rolling) && self.releases.iter().any(is_earlier)
    }
}
