//! Describes the fields that people have added to an object, such as a hotfix.
//!
//! An apply leaves them alone, and `managedFields` does not say when each was added. So they are
//! reported rather than removed.

use muster_apimachinery::fieldpath::{Element, FieldSet};
use serde_json::Value;

use super::handover::absent;
use super::takeover::entry_matches;
use super::writers::{Writer, entries_of, fields_of};
use crate::protection::Origin;

/// The most fields that a description names.
const MAX_FIELDS: usize = 5;

/// Names the fields of `live` that were added by hand, and never their values.
pub(super) fn describe(manifest: &Value, live: &Value, manager: &str) -> Option<String> {
    let entries = entries_of(live);
    let ours = entries
        .iter()
        .find(|it| entry_matches(it, manager, "Apply"))?;
    let was_there = Origin::annotated(live).is_some_and(|it| it != Origin::Created);
    let is_by_hand = |entry: &&Value| match (Writer::of(entry), entry["manager"].as_str()) {
        (Writer::Person, _) => true,
        // kubectl counts only after our apply, and only on an object that muster has created. Times in
        // UTC sort as text.
        (Writer::DeployTool, Some(name)) if name.starts_with("kubectl") => {
            !was_there && entry["time"].as_str() > ours["time"].as_str()
        }
        _ => false,
    };
    let mut found = Vec::new();
    for entry in entries.iter().filter(is_by_hand) {
        let name = entry["manager"].as_str().unwrap_or_default();
        collect(&absent(&fields_of(entry), manifest), "", name, &mut found);
    }
    let (named, rest) = found.split_at(found.len().min(MAX_FIELDS));
    let rest = if rest.is_empty() { "" } else { " and more" };
    (!named.is_empty()).then(|| format!("not in the manifest: {}{rest}", named.join(", ")))
}

/// Collects added values and list items, up to one more than are named.
fn collect(fields: &FieldSet, parent: &str, manager: &str, found: &mut Vec<String>) {
    for branch in fields.branches() {
        if found.len() > MAX_FIELDS {
            return;
        }
        let path = format!("{parent}{}", branch.step);
        match &branch.step {
            // kubectl's own notes, such as the time of a restart.
            Element::Field(name) if name.starts_with("kubectl.kubernetes.io/") => {}
            Element::Field(_) if !branch.below.is_empty() => {
                collect(&branch.below, &path, manager, found);
            }
            _ if !branch.member => collect(&branch.below, &path, manager, found),
            _ => found.push(format!("{} (by {manager})", path.trim_start_matches('.'))),
        }
    }
}
