//! Chooses the release that a cluster should have.

use super::clusters::{Health, History, Position};
use super::identity::Pin;
use super::mark::Mark;
use super::record::{Release, Releases, State};

/// All that decides a cluster's target.
#[derive(Debug, Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Cluster<'a> {
    /// What it has. `None` if it has no work.
    pub position: Option<Position>,
    /// The name of its stage. Empty if that is not known.
    pub stage: &'a str,
    /// Whether a manual gate stands before that stage, or may.
    pub is_gated: bool,
    /// Whether the gates and the strategy have let the current release through to it.
    pub has_turn: bool,
    /// Whether it gets a stable release that it lacks, and new values.
    pub follows: bool,
    /// Whether failing clusters keep the rollout from giving it a turn.
    pub is_stopped: bool,
    /// Whether it has failed with its revision, in a set that rolls back.
    pub has_failed: bool,
    /// Whether its set has `onFailure` or gates. Any other takes no release away that an agent has missed.
    pub is_guarded: bool,
}

/// Why a cluster gets a release outside its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// It is healthy on a release that has failed, and goes back in an orderly way.
    Back,
    /// It has not succeeded with its release. It goes back at once, even if it is absent, because
    /// it would stay broken or start that release on its return. So does one that has a turn.
    BackAtOnce,
    /// The same, although its release has not failed.
    Alone,
    /// It has no work, or an older release than the stable one.
    CatchUp,
    /// Its values have changed.
    Values,
    /// Its first work has that release already. Any further works follow.
    Follow,
}

impl Move {
    /// Returns whether the cluster goes back.
    pub const fn is_return(self) -> bool {
        matches!(self, Self::Back | Self::BackAtOnce | Self::Alone)
    }
}

/// The release that a cluster should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The current one, in its turn.
    Release(Mark),
    /// One outside its turn.
    Other {
        /// The release.
        pin: Pin,
        /// The mark for its work.
        mark: Mark,
        /// Why.
        cause: Move,
    },
    /// Whatever it has.
    Stay,
    /// It should go back, and has nowhere to go.
    Stranded,
}

/// Returns the mark of a work, with the release that covers it now, unless its agent has not begun that.
fn past_of(position: &Position, own: Option<&Release>) -> Mark {
    let written = position.mark.release;
    let number = own.map_or(written, |it| it.number);
    let mark = position.mark.with(number);
    if position.has_started {
        mark
    } else {
        mark.without(number).without(written)
    }
}

impl Releases {
    /// Returns the release that a cluster should have.
    pub fn target(&self, cluster: &Cluster<'_>, history: &History) -> Target {
        let has_turn = cluster.has_turn && self.current.state != State::Failed;
        let position = cluster.position.as_ref();
        let own = position.and_then(|it| self.release_of(it.pin()));
        if let Some((position, own)) = position.zip(own)
            && let Some(target) = self.way_back(cluster, has_turn, position, own, history)
        {
            return target;
        }
        if has_turn {
            return Target::Release(Self::mark_after(position, own, &self.current));
        }
        if let Some(stable) = self.catch_up(cluster, own, history) {
            return Target::Other {
                pin: stable.pin(),
                mark: Self::mark_after(position, own, stable),
                cause: Move::CatchUp,
            };
        }
        let Some((position, own)) = position.zip(own) else {
            return Target::Stay;
        };
        let is_other = position.revision != self.current.revision;
        let is_done = self.current.state == State::Failed || self.current.is_return();
        let follows = cluster.follows && !self.is_inherited;
        let cause = if follows && position.has_old_values && (is_other || is_done) {
            Move::Values
        } else if is_other && (cluster.follows || position.is_rollback) {
            Move::Follow
        } else {
            return Target::Stay;
        };
        Target::Other {
            pin: own.pin(),
            mark: position.mark,
            cause,
        }
    }

    /// Returns whether a cluster's release has yet to get through its stage.
    pub fn is_unproven(&self, own: &Release, stage: &str, history: &History) -> bool {
        let stable = self.stable(stage, history);
        own.is_open()
            && stable.is_none_or(|it| it.number < own.number && it.revision != own.revision)
    }

    /// Returns the target of a cluster that must leave its release.
    fn way_back(
        &self,
        cluster: &Cluster<'_>,
        has_turn: bool,
        position: &Position,
        own: &Release,
        history: &History,
    ) -> Option<Target> {
        let has_missed = cluster.is_guarded && !position.has_started;
        if !(own.goes_back || cluster.has_failed || has_missed && own.state == State::Replaced) {
            return None;
        }
        let before = position.mark.before.and_then(|it| self.release_of(it));
        let before = before.filter(|it| !it.goes_back && !history.lacks(it.revision));
        let stable = self.stable(cluster.stage, history);
        let known = stable.filter(|it| self.has_had(position, it));
        // If its stage is not known, the one that what it ran has got through may be its own.
        let presumed = before.filter(|it| {
            cluster.stage.is_empty()
                && it.is_open()
                && !it.stages.is_empty()
                && stable.is_none_or(|stable| stable.number < it.number)
        });
        // Behind a gate, what the cluster ran is the only other release that may enter its stage.
        let stable = presumed
            .or(known)
            .or_else(|| self.approved(cluster, history))
            .or(stable.and(before));
        let is_unproven = self.is_unproven(own, cluster.stage, history);
        let (to, cause) = if own.goes_back {
            let cause = if position.health == Health::Succeeded && !has_turn {
                Move::Back
            } else {
                Move::BackAtOnce
            };
            // For an agent that has not begun the release, nothing changes. An undo to the same
            // manifests has the present values of their Secrets, though.
            let current = &self.current;
            let is_renewed = |it: &Release| {
                current.is_return()
                    && it.manifests == current.manifests
                    && it.revision != current.revision
            };
            (
                before.filter(|it| has_missed && !is_renewed(it)).or(stable),
                cause,
            )
        } else if cluster.has_failed && position.is_late && !is_unproven {
            (Some(before?), Move::Alone)
        } else if cluster.has_failed && is_unproven && !self.has_earlier_rules() {
            // One that has missed the stable release returns to what it ran.
            let stable = stable?;
            let ran = before.filter(|it| has_missed || it.number < stable.number);
            (ran.or(Some(stable)), Move::Alone)
        } else {
            // It would start a replaced release on its return, or one that a user has undone.
            let is_undone = |it: &&Release| it.revision == self.current.revision;
            let ran = before.filter(|it| position.is_offline || is_undone(it));
            let is_due = has_missed && is_unproven && own.state == State::Replaced;
            (Some(ran.filter(|_| is_due)?), Move::BackAtOnce)
        };
        let Some(to) = to else {
            return (!has_turn).then_some(Target::Stranded);
        };
        // A cluster whose turn has come gets the current release instead, unless that is the same.
        let is_current = |it: &Release| it.revision == self.current.revision;
        if to.revision == position.revision || has_turn && !is_current(to) && !is_current(own) {
            return None;
        }
        let after = Self::mark_after(Some(position), Some(own), to);
        let is_new = before.is_some_and(|it| it.number < to.number && it.manifests != to.manifests);
        Some(Target::Other {
            pin: to.pin(),
            mark: Mark {
                before: before.filter(|_| is_new).map(Release::pin),
                replaces: (cause != Move::Alone).then_some(own.number),
                ..after
            },
            cause,
        })
    }

    /// Returns the stable release of a cluster's stage. Behind a manual gate, that is none which was
    /// complete while the stage had no cluster, because nobody has approved it.
    fn approved(&self, cluster: &Cluster<'_>, history: &History) -> Option<&Release> {
        self.available(history).find(|it| {
            it.stages.contains(cluster.stage)
                || it.is_proven() && (!cluster.is_gated || it.stages.is_empty())
        })
    }

    /// Returns the stable release, if a cluster without a turn lacks that and should get it.
    fn catch_up(
        &self,
        cluster: &Cluster<'_>,
        own: Option<&Release>,
        history: &History,
    ) -> Option<&Release> {
        let joins_rollback = cluster.position.is_none() && self.current.state == State::Failed;
        if !cluster.follows || self.is_inherited && !joins_rollback {
            return None;
        }
        let stable = self.approved(cluster, history)?;
        let awaits_turn = stable.revision == self.current.revision
            && self.current.state != State::Failed
            && !self.current.is_return()
            && !cluster.is_stopped;
        let is_behind = cluster.position.is_none_or(|position| {
            let given_up = position.given_up;
            let mut since = self.all().take_while(|it| it.number >= stable.number);
            position.revision != stable.revision
                && own.map_or(position.mark.release, |it| it.number + 1) <= stable.number
                && !since.any(|it| Some(it.revision) == given_up)
        });
        (is_behind && !awaits_turn).then_some(stable)
    }

    /// Returns the mark of a cluster that gets a release.
    fn mark_after(position: Option<&Position>, own: Option<&Release>, to: &Release) -> Mark {
        let Some(position) = position else {
            return Mark::default().with(to.number);
        };
        if position.revision == to.revision {
            return position.mark; // only the values of the cluster have changed
        }
        let (mark, has_run) = (past_of(position, own), position.has_started);
        // A cluster that leaves a release before it has succeeded still falls back on the one before.
        let is_sound = |it: &&Release| has_run && !it.goes_back && !position.is_late;
        Mark {
            before: (own.filter(is_sound).map(Release::pin)).or(position.mark.before),
            replaces: None,
            ..mark.with(to.number)
        }
    }

    /// Returns whether a cluster has ever run the manifests of a release.
    pub fn has_had(&self, position: &Position, release: &Release) -> bool {
        let mark = past_of(position, self.release_of(position.pin()));
        let mut same = self.all().filter(|it| it.manifests == release.manifests);
        same.any(|it| mark.has_had(it.number))
    }

    /// Returns the number of the first release with the manifests of this one.
    pub fn origin(&self, release: &Release) -> u32 {
        let first = self.all().rfind(|it| it.manifests == release.manifests);
        first.map_or(release.number, |it| it.number)
    }
}
