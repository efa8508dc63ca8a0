//! The health of one object, and its conditions.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::conditions::{TRUE, find};
use muster_api::constants::{MANIFEST_DEGRADED, MANIFEST_PROGRESSING};
use muster_contract::reasons::HEALTH_EVALUATED;

use super::cause::Cause;
use crate::conditions;

/// The longest text of a container or an Event that is passed on, in characters.
const MAX_EXCERPT_CHARS: usize = 240;

/// The state of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// It is not ready yet.
    Progressing(Cause),
    /// It works.
    Succeeded,
    /// It is not expected to become ready by itself.
    Failed(Cause),
}

impl Health {
    pub(super) fn progressing(reason: &str, text: impl std::fmt::Display) -> Self {
        Self::Progressing(Cause::new(reason, &text.to_string()))
    }

    /// Creates a failure. An empty reason is left out.
    pub fn failed(reason: &str, text: impl std::fmt::Display) -> Self {
        Self::Failed(Cause::new(reason, &text.to_string()))
    }

    /// Returns whether it has failed.
    pub const fn is_failed(&self) -> bool {
        matches!(self, Self::Failed(_))
    }

    /// Returns why the object has not succeeded.
    pub fn text(&self) -> &str {
        match self {
            Self::Progressing(cause) | Self::Failed(cause) => &cause.text,
            Self::Succeeded => "",
        }
    }

    /// Returns whether it has this reason, such as `ImagePullBackOff`.
    pub(super) fn has_reason(&self, reason: &str) -> bool {
        matches!(self, Self::Progressing(cause) | Self::Failed(cause) if cause.reason == reason)
    }

    /// Appends to the text of an object that has not succeeded.
    #[must_use]
    pub fn noting(mut self, note: &str) -> Self {
        if let Self::Progressing(cause) | Self::Failed(cause) = &mut self {
            cause.text.push_str(note);
        }
        self
    }

    /// Turns a wait into a failure.
    pub(super) fn into_failure(self) -> Self {
        match self {
            Self::Progressing(cause) => Self::Failed(cause),
            other => other,
        }
    }

    /// Turns a failure into a wait.
    pub(super) fn tolerated(self) -> Self {
        match self {
            Self::Failed(cause) => Self::Progressing(cause),
            other => other,
        }
    }

    /// Turns a failure into a wait, because it began under an earlier template.
    pub(super) fn inherited(self) -> Self {
        self.tolerated().noting(" (from before this template)")
    }

    /// Returns the conditions `Progressing` and `Degraded`. Rollouts take both being True as a failure.
    pub fn conditions(&self, generation: i64, now: Timestamp) -> [Condition; 2] {
        let (progressing, degraded, text) = match self {
            Self::Progressing(cause) => (true, false, &*cause.text),
            Self::Succeeded => (false, false, "Manifest is healthy"),
            Self::Failed(cause) => (true, true, &*cause.text),
        };
        let condition = |type_, status: bool, text| {
            conditions::new(
                type_,
                status.into(),
                HEALTH_EVALUATED,
                text,
                Some(generation),
                now,
            )
        };
        [
            condition(MANIFEST_PROGRESSING, progressing, text),
            condition(
                MANIFEST_DEGRADED,
                degraded,
                if degraded { text } else { "" },
            ),
        ]
    }

    /// Reads back what [`Self::conditions`] has written, if it has. The cause has only its text.
    pub fn from_conditions(all: &[Condition]) -> Option<Self> {
        let own = |type_| find(all, type_).filter(|it| it.reason == HEALTH_EVALUATED);
        let (progressing, degraded) = (own(MANIFEST_PROGRESSING)?, own(MANIFEST_DEGRADED)?);
        Some(if degraded.status == TRUE {
            Self::Failed(degraded.message.as_str().into())
        } else if progressing.status == TRUE {
            Self::Progressing(progressing.message.as_str().into())
        } else {
            Self::Succeeded
        })
    }
}

/// Returns a text as one line without control characters. Of a long one both ends remain.
pub(super) fn excerpt(text: &str) -> String {
    let words = text.split(|it: char| it.is_whitespace() || it.is_control());
    let words: Vec<_> = words.filter(|it| !it.is_empty()).collect();
    let mut line: Vec<char> = words.join(" ").chars().collect();
    if line.len() > MAX_EXCERPT_CHARS {
        let half = MAX_EXCERPT_CHARS / 2;
        line.splice(half - 1..line.len() - half, ['…']);
    }
    line.into_iter().collect()
}
