//! The requests of `muster kept`, which need no live queries on either side.
//!
//! ```text
//! user ──ControllerRevision──► hub ──one carrier per cluster──► agent
//!      ◄─pages of answers──────┘  ◄──────the carrier's status────┘
//! ```
//!
//! A request reaches what the sets of its own namespace have kept, with that namespace's executor.
//! One in [`FLEET_NAMESPACE`] reaches everything. So RBAC on the hub decides who may ask what.

use muster_contract::query::Answer;
use muster_contract::query::kept::Request;
use serde::{Deserialize, Serialize};

/// Label on a ControllerRevision that holds a request of `muster kept`.
pub const REQUEST_LABEL: &str = "muster.dev/kept-request";
/// Label on a page of the answers to `muster kept`: the UID of the request.
pub const ANSWER_LABEL: &str = "muster.dev/kept-answer";
/// Annotation on a request of `muster kept`: its progress, as JSON.
pub const PROGRESS_ANNOTATION: &str = "muster.dev/progress";
/// The namespace of the requests of administrators.
pub const FLEET_NAMESPACE: &str = "kube-system";

/// What the user writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// What to ask.
    pub request: Request,
    /// The clusters to ask. Empty for all.
    pub clusters: Vec<String>,
}

/// How far the hub is with a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RequestState {
    /// It is asking the clusters.
    Asking,
    /// It has written this many [pages](page_name).
    Pages(usize),
    /// It has given up, for this reason.
    Failed(String),
}

/// The data of a page: the answers of some clusters.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Page {
    /// By cluster. Those that have kept nothing are left out.
    pub answers: std::collections::BTreeMap<String, Answer>,
}

/// Returns the name of a ControllerRevision whose data is a [`Page`].
pub fn page_name(request: &str, page: usize) -> String {
    format!("{request}-{page}")
}
