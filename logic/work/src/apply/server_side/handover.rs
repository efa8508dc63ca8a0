//! Edits `metadata.managedFields` so that a forced apply removes what its manifest has dropped.
//!
//! The server removes a field only if the applier owned it and no other manager does. A tool that
//! wrote the same value earlier still owns it, and so do all managers of the defaults that it got.
//!
//! | Fields | Who gives them up | When |
//! |---|---|---|
//! | applied by us | deploy tools | once the object is taken over |
//! | applied by us, and dropped | deploy tools, and managers that wrote by update | before the apply |
//! | in a dropped structure | deploy tools that wrote by update, if the object is taken over | before the apply |
//! | in a dropped probe or the like | all but agents | before the apply |
//! | displaced from a union, or the alias of a dropped field | all but agents; we become their owner | before the apply |
//!
//! Differs from upstream, where all these fields stay.

use muster_apimachinery::fieldpath::{Branch, Element, FieldSet};
use serde_json::{Value, json};

use super::managed::{KeySchemes, covers};
use super::takeover::entry_matches;
use super::unions::{displaced, is_indivisible};
use super::writers::{Writer, entries_of, fields_of};
use crate::apply::contains::contains;
use crate::protection::{Origin, is_custom};
use muster_contract::manifest::Gvk;

/// The maps of the built-in kinds. Each key is a field of its own, and no part of a structure.
const MAPS: [&str; 6] = [
    "annotations",
    "labels",
    "limits",
    "metadata",
    "nodeSelector",
    "requests",
];

/// Where workloads have the spec of their pods.
const POD_SPECS: [&[&str]; 2] = [
    &["spec", "template", "spec"],
    &["spec", "jobTemplate", "spec", "template", "spec"],
];

/// Where client-side apply keeps its manifest.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// One apply, and the `managedFields` entries as they must be before it.
pub(super) struct Handover<'a> {
    manager: &'a str,
    desired: &'a Value,
    live: &'a Value,
    /// The fields of the last apply.
    ours: FieldSet,
    pub(super) entries: Vec<Value>,
}

impl<'a> Handover<'a> {
    pub(super) fn new(manager: &'a str, desired: &'a Value, live: &'a Value) -> Self {
        let entries = entries_of(live).to_vec();
        let ours = entries
            .iter()
            .find(|it| entry_matches(it, manager, "Apply"));
        let owners = FieldSet::of_fields(&[&["metadata", "ownerReferences"]]);
        Self {
            ours: (ours.map(fields_of).unwrap_or_default()).recursive_difference(&owners),
            manager,
            desired,
            live,
            entries,
        }
    }

    /// Returns whether any entry has changed.
    pub(super) fn is_needed(&self) -> bool {
        self.entries != entries_of(self.live)
    }

    /// Ends the share of deploy tools in the fields that we apply.
    pub(super) fn end_sharing(&mut self) {
        // Without an origin annotation, only the earlier field managers show that an object was adopted.
        if Origin::annotated(self.live).is_some_and(|it| it != Origin::Created) {
            let ours = with_parents(&self.ours);
            self.release(|entry, theirs| match Writer::of(entry) {
                Writer::DeployTool => theirs.difference(&ours),
                _ => theirs.clone(),
            });
        }
    }

    /// Frees the fields that we applied and the manifest has dropped.
    pub(super) fn free_dropped(&mut self) {
        let dropped = absent(&self.ours, self.desired);
        if dropped.is_empty() {
            return;
        }
        let is_built_in = !is_custom(Gvk::of(self.desired).group);
        let indivisible = named(&dropped, &|name| is_built_in && is_indivisible(name));
        let is_taken_over = Origin::annotated(self.live) == Some(Origin::TakenOver);
        self.release(|entry, theirs| {
            let is_update = entry_matches(entry, entry["manager"].as_str().unwrap_or(""), "Update");
            let left = theirs.recursive_difference(&indivisible);
            match Writer::of(entry) {
                Writer::DeployTool if is_update && is_taken_over => {
                    let structures = structures(&dropped, theirs, true);
                    left.difference(&dropped).difference(&structures)
                }
                Writer::DeployTool => left.difference(&dropped),
                // An update records who wrote last. Only an apply says that a field is wanted.
                _ if is_update => left.difference(&dropped),
                _ => left,
            }
        });
    }

    /// Makes us the only owner of the union members that the manifest displaces.
    pub(super) fn claim_displaced(&mut self) {
        let displaced = displaced(self.desired, self.live).union(&self.stale_aliases());
        if displaced.is_empty() {
            return;
        }
        self.release(|_, theirs| theirs.recursive_difference(&displaced));
        let missing = displaced.difference(&with_parents(&self.ours));
        if missing.is_empty() {
            return;
        }
        let is_ours = |entry: &&mut Value| entry_matches(entry, self.manager, "Apply");
        if let Some(ours) = self.entries.iter_mut().find(is_ours) {
            ours["fieldsV1"] = fields_of(ours).union(&missing).to_json();
        } else {
            self.entries.push(json!({
                "manager": self.manager, "operation": "Apply",
                "apiVersion": self.desired["apiVersion"],
                "fieldsType": "FieldsV1", "fieldsV1": missing.to_json(),
            }));
        }
    }

    /// Returns the `serviceAccount` aliases of a dropped `serviceAccountName`. The server copies the
    /// name to that alias, which has no owner, and restores the name from it.
    fn stale_aliases(&self) -> FieldSet {
        let stale = POD_SPECS.into_iter().filter_map(|spec| {
            let [name, alias] =
                ["serviceAccountName", "serviceAccount"].map(|it| [spec, &[it]].concat());
            let has = |object: &Value, path: &[&str]| {
                !path.iter().fold(object, |it, step| &it[step]).is_null()
            };
            let is_ours =
                (self.ours).has(&name.iter().copied().map(Element::field).collect::<Vec<_>>());
            let is_dropped = !has(self.desired, &name) && !has(self.desired, &alias);
            (is_ours && is_dropped && has(self.live, &alias))
                .then(|| FieldSet::of_fields(&[&alias]))
        });
        stale.fold(FieldSet::default(), |all, it| all.union(&it))
    }

    /// Returns whether the apply changes a value that another manager owns.
    pub(super) fn has_conflict(&self) -> bool {
        let mut others =
            (entries_of(self.live).iter()).filter(|it| Writer::of(it) != Writer::Agent);
        others.any(|entry| differs(&fields_of(entry), self.desired, self.live))
    }

    /// Returns whether we have applied the whole content of a deploy tool's manifest, so that ours is
    /// its successor and no patch.
    pub(super) fn succeeds_a_tool(&self) -> bool {
        let ours = with_parents(&self.ours);
        let metadata = FieldSet::of_fields(&[&["metadata"]]);
        let is_covered = |entry: &Value| {
            let content = fields_of(entry).recursive_difference(&metadata);
            Writer::of(entry) == Writer::DeployTool
                && !content.is_empty()
                && content.difference(&ours).is_empty()
        };
        entries_of(self.live).iter().any(is_covered) || self.covers_last_applied().unwrap_or(false)
    }

    /// Returns whether we have applied all fields in kubectl's last-applied annotation. Unlike
    /// kubectl's entry in `managedFields`, the annotation lacks the server's defaults.
    fn covers_last_applied(&self) -> Option<bool> {
        let text = self.live["metadata"]["annotations"][LAST_APPLIED].as_str()?;
        let mut content: Value = serde_json::from_str(text).ok()?;
        let fields = content.as_object_mut()?;
        fields.retain(|name, _| !["apiVersion", "kind", "metadata", "status"].contains(&&**name));
        Some(!fields.is_empty() && covers(self.ours.to_json().as_object()?, &content))
    }

    /// Leaves each entry, except those of agents, with the fields that `keep` returns.
    fn release(&mut self, keep: impl Fn(&Value, &FieldSet) -> FieldSet) {
        self.entries.retain_mut(|entry| {
            if Writer::of(entry) == Writer::Agent {
                return true;
            }
            let theirs = fields_of(entry);
            let kept = keep(entry, &theirs);
            if kept == theirs {
                return true;
            }
            entry["fieldsV1"] = kept.to_json();
            !kept.is_empty()
        });
    }
}

/// Returns the paths of `fields` that `value` lacks. Each step from the first missing one is a path.
pub(super) fn absent(fields: &FieldSet, value: &Value) -> FieldSet {
    let index = KeySchemes::new(fields.branches().iter().map(|it| &it.step)).index(value);
    let branch = |branch: &Branch| {
        let found = index.find(&branch.step, value);
        Branch {
            step: branch.step.clone(),
            member: found.is_none(),
            below: match found {
                Some(value) => absent(&branch.below, value),
                None => with_parents(&branch.below),
            },
        }
    };
    fields.branches().iter().map(branch).collect()
}

/// Returns whether both objects have one of the leaves in `fields`, and the live value lacks
/// something of the desired one.
fn differs(fields: &FieldSet, desired: &Value, live: &Value) -> bool {
    let schemes = KeySchemes::new(fields.branches().iter().map(|it| &it.step));
    let (in_desired, in_live) = (schemes.index(desired), schemes.index(live));
    fields.branches().iter().any(|Branch { step, below, .. }| {
        match (in_desired.find(step, desired), in_live.find(step, live)) {
            (Some(desired), live @ Some(_)) if below.is_empty() => !contains(live, desired),
            (Some(desired), Some(live)) => differs(below, desired, live),
            _ => false,
        }
    })
}

/// Adds the parents of all paths. An update owns them too, which keeps them alive when empty.
fn with_parents(fields: &FieldSet) -> FieldSet {
    let branch = |branch: &Branch| Branch {
        step: branch.step.clone(),
        member: true,
        below: with_parents(&branch.below),
    };
    fields.branches().iter().map(branch).collect()
}

/// Returns the paths that end in a field with a wanted name.
fn named(fields: &FieldSet, is_wanted: &impl Fn(&str) -> bool) -> FieldSet {
    let branch = |branch: &Branch| Branch {
        step: branch.step.clone(),
        member: branch.member && matches!(&branch.step, Element::Field(name) if is_wanted(name)),
        below: named(&branch.below, is_wanted),
    };
    fields.branches().iter().map(branch).collect()
}

/// Returns the plain fields of `theirs` within the dropped structures. A top-level field, such as
/// `spec`, is the object itself rather than one of its structures.
fn structures(dropped: &FieldSet, theirs: &FieldSet, is_top: bool) -> FieldSet {
    let branch = |branch: &Branch| {
        let theirs = theirs.child(&branch.step)?;
        let below = match &branch.step {
            _ if !branch.member || is_top => structures(&branch.below, theirs, false),
            step if is_structure(step) => plain_fields(theirs),
            _ => return None,
        };
        Some(Branch {
            step: branch.step.clone(),
            member: false,
            below,
        })
    };
    dropped.branches().iter().filter_map(branch).collect()
}

/// Returns the paths that lead through no map and no list item.
fn plain_fields(fields: &FieldSet) -> FieldSet {
    let plain = fields.branches().iter().filter(|it| is_structure(&it.step));
    let branch = |branch: &Branch| Branch {
        step: branch.step.clone(),
        member: true,
        below: plain_fields(&branch.below),
    };
    plain.map(branch).collect()
}

fn is_structure(step: &Element) -> bool {
    matches!(step, Element::Field(name) if !MAPS.contains(&&**name))
}
