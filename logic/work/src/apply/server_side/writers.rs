//! Classifies the writers in `metadata.managedFields`.

use muster_apimachinery::fieldpath::FieldSet;
use serde_json::Value;

use crate::protection::{ANNOTATION_MANAGER, DEPLOY_TOOLS, is_of_a_work};

/// Who is behind an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    /// An agent, for any work.
    Agent,
    /// A tool that writes whole manifests.
    DeployTool,
    /// A person, with a command such as `kubectl edit`.
    Person,
    /// Any other client, and every write to a subresource.
    Controller,
}

impl Writer {
    pub(super) fn of(entry: &Value) -> Self {
        match entry["manager"].as_str().unwrap_or_default() {
            _ if entry["subresource"]
                .as_str()
                .is_some_and(|it| !it.is_empty()) =>
            {
                Self::Controller
            }
            name if name == ANNOTATION_MANAGER || is_of_a_work(entry) => Self::Agent,
            name if DEPLOY_TOOLS.contains(&name) => Self::DeployTool,
            name if name.starts_with("kubectl-") || name == "k9s" => Self::Person,
            _ => Self::Controller,
        }
    }
}

/// Returns the entries of an object.
pub(super) fn entries_of(live: &Value) -> &[Value] {
    let entries = live["metadata"]["managedFields"].as_array();
    entries.map_or(&[], Vec::as_slice)
}

/// Returns the fields of an entry, or none if they are malformed.
pub(super) fn fields_of(entry: &Value) -> FieldSet {
    FieldSet::from_json(&entry["fieldsV1"]).unwrap_or_default()
}
