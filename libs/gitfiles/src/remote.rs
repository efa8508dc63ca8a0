//! The results of fetches and pushes, for any kind of repository.

use gix_hash::ObjectId;

use crate::objects::Objects;

/// The parent of the next commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// The tip of the branch.
    Branch(ObjectId),
    /// The tip of the default branch, because the branch does not exist.
    Default(ObjectId),
    /// Neither branch exists.
    Empty,
}

impl Start {
    /// The commit to build on.
    pub(crate) const fn commit(self) -> Option<ObjectId> {
        match self {
            Self::Branch(tip) | Self::Default(tip) => Some(tip),
            Self::Empty => None,
        }
    }

    /// Returns the tip of the branch, if it exists.
    pub(crate) const fn branch(self) -> Option<ObjectId> {
        match self {
            Self::Branch(tip) => Some(tip),
            Self::Default(_) | Self::Empty => None,
        }
    }
}

/// The state of the remote.
pub(crate) struct RemoteState {
    /// The parent of the next commit.
    pub(crate) start: Start,
    /// The objects, with all of that commit's trees.
    pub(crate) objects: Objects,
}

/// The result of a push that was not rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pushed {
    /// The branch points to the new commit.
    Done,
    /// Another push moved the branch first.
    Moved,
    /// The branch was deleted.
    Vanished,
}
