//! What a user can do with the releases of a set. The commands and the view ask the same functions.

use super::annotations::{Failure, UndoOrder};
use super::clusters::History;
use super::identity::RevisionId;
use super::record::{Release, Releases, State};

/// Why an action is not possible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe them")]
pub enum Refusal {
    #[error("the rollout has finished; use muster rollout undo")]
    Finished,
    #[error("this change has not started; use muster rollout undo")]
    NotStarted,
    #[error("release {0} is an undo; name another release with muster rollout undo --to-revision")]
    IsUndo(u32),
    #[error("release {0} has failed or was aborted already")]
    GoesBack(u32),
    #[error("the template is not marked as failed")]
    NotFailed,
    #[error("there are no revisions")]
    NoRevisions,
    #[error("there is only one revision, {0}, and it is the current one")]
    OnlyOne(u32),
    #[error(
        "no earlier release is complete; to return to the last one anyway, use --to-revision {0}"
    )]
    NoneComplete(u32),
    #[error("revision {wanted} not found (available: {})", join(.existing))]
    NotFound { wanted: u32, existing: Vec<u32> },
    #[error("release {wanted} is not the current one, which is {current}; nothing was approved")]
    OtherRelease { wanted: u32, current: u32 },
    #[error("a change follows release {0}; nothing was approved")]
    Superseded(u32),
    #[error("release {0} has failed; nothing was approved")]
    HasFailed(u32),
    #[error(
        "a restore holds some of its clusters, and the history is that of the backup; apply the \
         manifests that they should run, or run muster rollout approve {0} --restore"
    )]
    Held(String),
    #[error("cannot roll back a paused set; resume it first with muster rollout resume {0}")]
    Paused(String),
    #[error("cannot roll back a frozen set; unfreeze it first")]
    Frozen,
    #[error(
        "a removal from clusters is waiting, and an undo changes only the manifests; cancel it \
         with muster rollout abort --removal, or name a release with --to-revision"
    )]
    Leaving,
    #[error("no removal is waiting")]
    NoRemoval,
    #[error(
        "muster apply has not caused this removal; to cancel it, restore the labels of the \
         clusters, the placement or the set's placementRefs"
    )]
    DeselectedElsewhere,
    #[error(
        "only a referenced Secret has changed since revision {0}, and an undo keeps its present \
         value; change that Secret on the hub"
    )]
    OnlyReferences(u32),
}

/// What an undo and the end of a removal depend on besides the releases.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct UndoFacts {
    /// The name of the set.
    pub name: String,
    /// How the names of the Secrets start that belong to its manifests.
    pub shipped: String,
    /// Whether a restore holds some of its clusters.
    pub is_held: bool,
    /// Whether the whole set is paused.
    pub is_paused: bool,
    /// Whether the whole set is frozen.
    pub is_frozen: bool,
    /// Whether a removal from clusters is waiting.
    pub is_leaving: bool,
    /// Whether the brake holds a release that drops workloads or data.
    pub is_braked: bool,
    /// Whether the set is being deleted.
    pub is_deleted: bool,
    /// Whether the set names the placements that it had before.
    pub has_former_placements: bool,
}

/// How a waiting removal is cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cancellation {
    /// The deleted set goes, and leaves its works.
    KeepWorks,
    /// The set gets its former placements back.
    Reselect,
    /// The set gets its former manifests back.
    Undo,
}

fn join(numbers: &[u32]) -> String {
    let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    numbers.join(", ")
}

/// What an undo or a retry writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Way {
    /// It gives the spec the manifests of this release. Without an order, that is the current one.
    Restore(Box<Release>, Option<UndoOrder>),
    /// It removes the mark of a failure.
    Unmark,
    /// Nothing, because the release with these manifests is the current one.
    Already,
}

/// The releases of a set, and what its spec asks for.
#[derive(Debug, Clone, Copy)]
pub struct Steering<'a> {
    /// The record.
    pub releases: Option<&'a Releases>,
    /// The revisions.
    pub history: &'a History,
    /// The revision of the spec.
    pub revision: RevisionId,
    /// The same without restarts and without the values of Secrets.
    pub manifests: RevisionId,
    /// The mark of a failure.
    pub failure: Option<&'a Failure>,
    /// The last undo.
    pub undo: Option<UndoOrder>,
    /// Whether the hub refuses the spec, or the brake holds it.
    pub is_refused: bool,
}

impl Steering<'_> {
    fn is_marked(&self) -> bool {
        self.failure.is_some_and(|it| it.is_of(self.revision))
    }

    /// Returns whether the spec has a change that no release has yet.
    fn is_ahead(&self) -> bool {
        let is_other = |it: &Releases| it.current.revision != self.revision;
        self.releases.is_some_and(is_other) && !self.is_marked()
    }

    /// Returns the undo that the hub has yet to start, or that has brought the current manifests.
    fn last_undo(&self) -> Option<(u32, u32)> {
        let releases = self.releases?;
        let current = &releases.current;
        let order = self.undo.filter(|it| it.from == current.number);
        let mut same = (releases.all()).take_while(|it| it.manifests == current.manifests);
        // After a retry, an undo is the way back again.
        let last = same
            .find_map(|it| Some((it.number, it.undo?)))
            .filter(|it| it.1.is_return);
        let started = last.map(|(number, undo)| (number, undo.from));
        let started = started.filter(|_| !self.is_ahead() && current.state != State::Failed);
        order.map(|it| (it.from + 1, it.from)).or(started)
    }

    /// Returns the revision that an abort marks as failed, and the number of its release if it has one.
    ///
    /// # Errors
    ///
    /// Fails if no release is under way.
    pub fn abort(&self) -> Result<(RevisionId, Option<u32>), Refusal> {
        let current = self.releases.map(|it| &it.current);
        let Some(current) = current.filter(|_| !self.is_ahead() || self.is_refused) else {
            return Ok((self.revision, None));
        };
        match current.state {
            State::Complete if self.is_refused => Err(Refusal::NotStarted),
            State::Complete => Err(Refusal::Finished),
            _ if current.is_return() => Err(Refusal::IsUndo(current.number)),
            State::Failed if current.goes_back && self.is_marked() => {
                Err(Refusal::GoesBack(current.number))
            }
            _ => Ok((current.revision, Some(current.number))),
        }
    }

    /// Returns how to release the manifests again that have failed or were undone.
    ///
    /// # Errors
    ///
    /// Fails if there are none.
    pub fn retry(&self) -> Result<Way, Refusal> {
        match self.last_undo() {
            _ if self.is_marked() => Ok(Way::Unmark),
            Some((_, undone)) => self.undo(Some(undone)),
            None => Err(Refusal::NotFailed),
        }
    }

    /// Returns how to go back to a release: to that one, or else to the newest complete one before the
    /// current one.
    ///
    /// # Errors
    ///
    /// Fails if there is no such release, or the last change was an undo too.
    pub fn undo(&self, to: Option<u32>) -> Result<Way, Refusal> {
        let listed = Releases::listed(self.releases, self.history);
        let recorded = self.releases.map(|it| &it.current);
        let current = recorded.or(listed.last()).ok_or(Refusal::NoRevisions)?;
        let is_in_spec = |it: &Release| it.revision == self.revision;
        let release = if let Some(wanted) = to {
            let found = listed.iter().find(|it| it.number == wanted);
            found.ok_or_else(|| Refusal::NotFound {
                wanted,
                existing: listed.iter().map(|it| it.number).collect(),
            })?
        } else if let Some((number, _)) = self.last_undo() {
            return Err(Refusal::IsUndo(number));
        } else if self.is_ahead() && current.state != State::Failed {
            current
        } else {
            previous(&listed, current)?
        };
        let order = UndoOrder {
            manifests: release.manifests,
            from: current.number,
            to: release.number,
        };
        Ok(match release.state {
            // To name manifests that have failed is to ask for them again.
            State::Failed if is_in_spec(release) && self.is_marked() => Way::Unmark,
            _ if release.revision != current.revision || current.state == State::Failed => {
                Way::Restore(release.clone().into(), Some(order))
            }
            _ if is_in_spec(release) => Way::Already,
            _ => Way::Restore(release.clone().into(), None),
        })
    }

    /// Like [`Self::undo`], for a user's order.
    ///
    /// # Errors
    ///
    /// Also fails if no cluster could follow, or nothing would change.
    pub fn order_undo(&self, to: Option<u32>, set: &UndoFacts) -> Result<Way, Refusal> {
        match to {
            _ if set.is_held => Err(Refusal::Held(set.name.clone())),
            _ if set.is_paused => Err(Refusal::Paused(set.name.clone())),
            _ if set.is_frozen => Err(Refusal::Frozen),
            None if set.is_leaving => Err(Refusal::Leaving),
            _ => match self.undo(to)? {
                Way::Restore(to, _) if self.differs_only_in_references(&to, &set.shipped) => {
                    Err(Refusal::OnlyReferences(to.number))
                }
                way => Ok(way),
            },
        }
    }

    /// Returns how to cancel the waiting removal.
    ///
    /// # Errors
    ///
    /// Fails if none waits, or its cause is outside the set.
    pub fn cancel_removal(&self, set: &UndoFacts) -> Result<Cancellation, Refusal> {
        match set.is_leaving {
            true if set.is_deleted => Ok(Cancellation::KeepWorks),
            true if set.has_former_placements => Ok(Cancellation::Reselect),
            true => Err(Refusal::DeselectedElsewhere),
            false if set.is_braked => self.order_undo(None, set).map(|_| Cancellation::Undo),
            false => Err(Refusal::NoRemoval),
        }
    }

    /// Returns whether an undo would write what the spec and all later releases have shipped already.
    fn differs_only_in_references(&self, to: &Release, shipped: &str) -> bool {
        let freshness = |revision| self.history.get(revision).map(|it| &it.freshness);
        let mut later = (self.releases.into_iter().flat_map(Releases::all))
            .take_while(|it| it.number > to.number);
        let both = freshness(to.revision).zip(freshness(self.revision));
        self.manifests == to.manifests
            && later.all(|it| it.manifests == to.manifests)
            && both.is_some_and(|(old, new)| {
                old.restarted_at == new.restarted_at
                    && old.renewed(new, shipped).as_ref() == Some(new)
            })
    }

    /// Returns the revision that an approval names.
    ///
    /// # Errors
    ///
    /// Fails if the `wanted` release is not the one that the approval would let through.
    pub fn approve(&self, wanted: Option<u32>) -> Result<RevisionId, Refusal> {
        let Some(current) = self.releases.map(|it| &it.current) else {
            return wanted.map_or(Ok(self.revision), |_| Err(Refusal::NotStarted));
        };
        let is_undone = self.undo.is_some_and(|it| it.from == current.number);
        match wanted {
            None if self.is_ahead() => Ok(self.revision),
            Some(wanted) if wanted != current.number => Err(Refusal::OtherRelease {
                wanted,
                current: current.number,
            }),
            Some(wanted) if self.is_ahead() || is_undone => Err(Refusal::Superseded(wanted)),
            Some(wanted) if current.state == State::Failed => Err(Refusal::HasFailed(wanted)),
            _ => Ok(current.revision),
        }
    }
}

/// Returns the newest complete release before the current one. A restart and a new value of a Secret
/// share the fate of their manifests, so a complete one of those is undone together with them.
fn previous<'a>(listed: &'a [Release], current: &Release) -> Result<&'a Release, Refusal> {
    let earlier = listed.iter().rev().filter(|it| it.number < current.number);
    let complete = earlier.clone().filter(|it| it.state == State::Complete);
    let mut others = complete.clone();
    let other = others.find(|it| it.manifests != current.manifests);
    let other = other.filter(|_| current.state == State::Complete);
    other.or(complete.clone().next()).ok_or_else(|| {
        let last = earlier.clone().next();
        last.map_or(Refusal::OnlyOne(current.number), |it| {
            Refusal::NoneComplete(it.number)
        })
    })
}
