//! The common interface of the entries of lists, such as `[[clusters]]`.

use serde::de::DeserializeOwned;

/// An invalid entry. Each message completes a sentence that starts with the entry.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum EntryError {
    #[error("has no {0}")]
    MissingKey(&'static str),
    #[error(
        "needs a valid namespace name: at most 63 characters (a-z, 0-9 and -), starting and \
         ending with a letter or digit"
    )]
    InvalidClusterName,
    #[error("needs exactly one of: kubeconfig and/or context, in_cluster = true, simulated = true")]
    AmbiguousAccess,
    #[error("has no kind: \"log\", \"mqtt\" or \"git\"")]
    MissingKind,
    #[error("sets {key}, which a sink of kind {kind:?} does not support")]
    UnsupportedKey { key: &'static str, kind: String },
    #[error("sets max_bytes or keep without a path")]
    RotationWithoutPath,
    #[error("has a topic with a wildcard: {0}")]
    WildcardTopic(String),
    #[error("must set username and password_file together")]
    IncompleteLogin,
    #[error("has an invalid window {0:?} (examples: 1s, 500ms)")]
    InvalidWindow(String),
    #[error("needs an HTTPS URL, or a file, for its keys")]
    KeysWithoutTls,
    #[error("has an invalid key {0}")]
    InvalidRule(#[from] muster_work::health::hub_rules::InvalidRule),
}

/// An unvalidated list entry.
pub(super) trait Entry: DeserializeOwned {
    /// Returns the name that identifies the entry.
    fn name(&self) -> Option<&str>;
    /// Validates the entry.
    fn check(&self) -> Result<(), EntryError>;
}
