//! Prints an explanation in the requested format.

use jiff::Timestamp;
use muster_inspect::explain::{Node, first_cause};
use serde::Serialize;

use super::evidence::Evidence;
use super::explanation::Explanation;
use super::tree;
use crate::cli::client::failure_log::FailureLog;
use crate::cli::client::wrap::wrap;
use muster_ctl::error::CommandError;
use muster_ctl::output::{Output, document, print_line};
use muster_ctl::terminal;

/// The document of `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document<'a> {
    /// The summary printed above the tree.
    summary: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<CauseDocument<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<&'a Node>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod: Option<&'a Evidence>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure_log: Option<&'a FailureLog>,
    notes: &'a [String],
    tree: &'a Node,
}

/// The node to investigate first.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct CauseDocument<'a> {
    kind: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<&'a str>,
    state: muster_inspect::explain::State,
    reason: &'a str,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<Timestamp>,
}

pub(super) fn print(
    explanation: &Explanation,
    output: Option<Output>,
    now: Timestamp,
) -> Result<(), CommandError> {
    match output {
        Some(output @ (Output::Json | Output::Yaml)) => print_line(document(
            &to_document(explanation, now),
            "the explanation",
            output,
        )?),
        None | Some(Output::Wide) => {
            let text = tree::text(explanation, output == Some(Output::Wide), now);
            print_line(wrap(text.trim_end(), terminal::width()))
        }
    }
}

pub(super) fn to_document(explanation: &Explanation, now: Timestamp) -> Document<'_> {
    let cause = first_cause(&explanation.tree).map(|cause| CauseDocument {
        kind: &cause.node.kind,
        namespace: &cause.node.namespace,
        name: &cause.node.name,
        cluster: cause.cluster,
        state: cause.node.own_state,
        reason: &cause.node.reason,
        message: &cause.node.message,
        since: cause.node.since,
    });
    Document {
        summary: tree::summary(explanation, now),
        cause,
        owner: explanation.owner.as_ref(),
        pod: explanation.pod.as_ref(),
        failure_log: explanation.failure_log.as_ref(),
        notes: &explanation.notes,
        tree: &explanation.tree,
    }
}
