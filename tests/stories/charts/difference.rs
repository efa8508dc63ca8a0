//! The ways in which muster may differ from Helm.

/// A row of the table in `docs/helm.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    SameInput,
    InPlace,
    ExistingHook,
    HooksGo,
    Data,
    RestoredHooks,
    Pruning,
    Definition,
    TestHooks,
}

impl Difference {
    pub(super) const ALL: [Self; 9] = [
        Self::SameInput,
        Self::InPlace,
        Self::ExistingHook,
        Self::HooksGo,
        Self::Data,
        Self::RestoredHooks,
        Self::Pruning,
        Self::Definition,
        Self::TestHooks,
    ];

    /// Returns the first cell of its row.
    pub(super) const fn row(self) -> &'static str {
        match self {
            Self::SameInput => "The same input again",
            Self::InPlace => "A lasting hook that exists",
            Self::ExistingHook => "A hook that exists without `before-hook-creation`",
            Self::HooksGo => "Hook objects after a deletion, or after they leave the chart",
            Self::Data => "Data",
            Self::RestoredHooks => "Lasting upgrade hooks in a rollback",
            Self::Pruning => "Pruning",
            Self::Definition => "A CRD in a rollback",
            Self::TestHooks => "Test hooks",
        }
    }
}
