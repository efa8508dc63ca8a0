//! Chooses the revision that a cluster should have.

use super::clusters::{Health, History, Position};
use super::identity::Pin;
use super::mark::Mark;
use super::record::{Releases, State};

/// All that decides a cluster's target.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cluster {
    /// What it has. `None` if it has no work.
    pub position: Option<Position>,
    /// Whether the gates and the strategy have let the current release through to it.
    pub has_turn: bool,
    /// Whether it has failed while it caught up with a complete release, and so goes back alone.
    pub has_failed_late: bool,
    /// The position of its wave in the rollout.
    pub wave: usize,
}

/// Why a cluster gets another revision than that of the current release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// It is healthy on a release that has failed, and goes back in an orderly way.
    Back,
    /// It has not succeeded with its release. It goes back at once, even if it is absent, because
    /// it would stay broken or start that release on its return. So does one that has a turn.
    BackAtOnce,
    /// It has no work, and the current release has failed.
    Join,
    /// Its first work has that revision already. Any further works follow.
    Follow,
}

/// The revision that a cluster should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// That of the current release.
    Release(Mark),
    /// An earlier one.
    Earlier {
        /// The revision.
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

impl Releases {
    /// Returns the revision that a cluster should have.
    pub fn target(&self, cluster: &Cluster, history: &History) -> Target {
        let has_turn = cluster.has_turn && self.current.state != State::Failed;
        let Some(position) = cluster.position else {
            return if has_turn {
                Target::Release(self.mark_after(None))
            } else {
                self.first_target(cluster.wave, history)
            };
        };
        let (mark, release) = (self.mark_of(&position), self.release_of(position.pin()));
        let has_ended =
            release.is_some_and(|it| matches!(it.state, State::Failed | State::Replaced));
        let has_missed = has_ended && !position.has_started && mark.replaces.is_none();
        let is_undone =
            has_missed && mark.before.map(|it| it.revision) == Some(self.current.revision);
        let is_withdrawn =
            release.is_some_and(|it| it.goes_back) || has_missed && position.is_offline;
        let missed = mark.before.filter(|_| has_missed).into_iter();
        let mut candidates = missed
            .chain(mark.earlier())
            .chain(self.complete.as_ref().map(|it| it.pin));
        let best = candidates
            .find(|it| self.state_of(*it) != State::Failed && !history.lacks(it.revision));
        // A cluster whose turn has come gets the release instead, unless that is the same.
        let back = best.filter(|it| {
            let goes_back = is_withdrawn && (!has_turn || it.revision == self.current.revision);
            it.revision != position.revision && (goes_back || is_undone || cluster.has_failed_late)
        });
        if let Some(pin) = back {
            return Target::Earlier {
                pin,
                mark: Mark {
                    release: pin.release,
                    before: None,
                    replaces: Some(release.unwrap_or(&self.current).number),
                    ..mark
                },
                cause: if position.health == Health::Succeeded && !has_turn {
                    Move::Back
                } else {
                    Move::BackAtOnce
                },
            };
        }
        if has_turn {
            Target::Release(self.mark_after(Some(&position)))
        } else if is_withdrawn && best.is_none() {
            Target::Stranded
        } else if mark.replaces.is_some() && position.revision != self.current.revision {
            Target::Earlier {
                pin: position.pin(),
                mark,
                cause: Move::Follow,
            }
        } else {
            Target::Stay
        }
    }

    /// Returns whether a cluster has succeeded with its revision, and is not failing.
    ///
    /// A work shows only the present. So a cluster that is busy, as while it scales, counts as
    /// having succeeded if its release is complete.
    pub fn is_good(&self, position: &Position) -> bool {
        match position.health {
            Health::Succeeded => true,
            Health::Pending => {
                !position.is_late && self.state_of(position.pin()) == State::Complete
            }
            Health::Failing => false,
        }
    }

    /// Returns the target of a cluster without a work whose turn has not come.
    fn first_target(&self, wave: usize, history: &History) -> Target {
        let complete = self.complete.as_ref().filter(|it| {
            self.current.state == State::Failed
                && it.waves.is_none_or(|waves| wave < waves)
                && !history.lacks(it.pin.revision)
        });
        complete.map_or(Target::Stay, |it| Target::Earlier {
            pin: it.pin,
            mark: Mark {
                release: it.pin.release,
                replaces: Some(self.current.number),
                ..Mark::default()
            },
            cause: Move::Join,
        })
    }

    /// Returns the mark of a work, completed if an earlier hub has written that.
    fn mark_of(&self, position: &Position) -> Mark {
        let mut mark = position.mark;
        if mark.release == 0 && mark.good.or(mark.before).is_none() {
            let earlier = self.release_of(position.pin()).and_then(|it| it.earlier);
            mark.good = earlier.map(|revision| Pin {
                revision,
                release: 0,
            });
        }
        mark
    }

    /// Returns the mark of a cluster that gets the current release.
    fn mark_after(&self, position: Option<&Position>) -> Mark {
        let first = Mark {
            release: self.current.number,
            ..Mark::default()
        };
        let Some(position) = position else {
            return first;
        };
        let (mark, pin) = (self.mark_of(position), position.pin());
        if position.revision == self.current.revision {
            return mark; // only the values of the cluster have changed
        }
        let has_run = position.has_started || mark.replaces.is_some() || self.is_good(position);
        let left = Some(pin).filter(|_| has_run);
        let is_failing = position.health == Health::Failing && position.has_started;
        let succeeded = left.filter(|_| self.is_good(position));
        let mut good = [succeeded, mark.good, mark.older]
            .into_iter()
            .flatten()
            .filter(|it| {
                self.state_of(*it) != State::Failed && (!is_failing || it.revision != pin.revision)
            });
        let newest = good.next();
        Mark {
            good: newest,
            older: good.find(|it| Some(it.revision) != newest.map(|it| it.revision)),
            before: left.or(mark.before),
            ..first
        }
    }
}
