//! What one cluster has and would get. All works of a set count as one.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::work::{ManifestResourceMeta, StatusFeedbackResult};
use muster_api::{Condition, null_as_default};
use muster_contract::conditions::notes::LEAVING;
use muster_contract::consent::key_of;
use muster_contract::inventory::Item;
use muster_fleet::blueprint::{RenderError, is_restartable};
use muster_work::preview::{Diffs, Manifests, Preview};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::spec::{Spec, manifests};

/// Reads a spec or status. One that is absent or invalid is empty.
pub(crate) fn parse<T: DeserializeOwned + Default>(raw: Option<&RawValue>) -> T {
    raw.and_then(|raw| serde_json::from_str(raw.get()).ok())
        .unwrap_or_default()
}

/// What a preview reads of the status of a cluster's first work.
#[derive(Default, PartialEq)]
pub(super) struct Reported {
    leaving: Option<String>,
    feedback: Vec<(ManifestResourceMeta, StatusFeedbackResult)>,
}

impl Reported {
    pub(super) fn read(status: Option<&RawValue>) -> Self {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Status {
            #[serde(deserialize_with = "null_as_default")]
            conditions: Vec<Condition>,
            #[serde(deserialize_with = "null_as_default")]
            resource_status: Resources,
        }
        #[derive(Default, Deserialize)]
        struct Resources {
            #[serde(default, deserialize_with = "null_as_default")]
            manifests: Vec<Entry>,
        }
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Entry {
            #[serde(deserialize_with = "null_as_default")]
            resource_meta: ManifestResourceMeta,
            #[serde(deserialize_with = "null_as_default")]
            status_feedback: StatusFeedbackResult,
        }
        let status: Status = parse(status);
        let mut feedback = Vec::new();
        for entry in status.resource_status.manifests {
            if !entry.status_feedback.values.is_empty() {
                feedback.push((entry.resource_meta, entry.status_feedback));
            }
        }
        let leaving = (LEAVING.find(&status.conditions)).map(|it| it.message.clone());
        Self { leaving, feedback }
    }
}

/// A work that the cluster has.
#[derive(Default)]
pub(super) struct Work {
    pub(super) name: String,
    pub(super) spec: Arc<Spec>,
    pub(super) reported: Reported,
    pub(super) is_protected: bool,
}

#[derive(Default)]
pub(super) struct Sides {
    /// By name, so the work with the template's own manifests is first.
    pub(super) old: Vec<Work>,
    /// The specs that it would get. There are none if no placement selects it.
    pub(super) new: Vec<Arc<Spec>>,
    /// Why these could not be rendered.
    pub(super) error: Option<RenderError>,
    /// Whether the hub has lost its agent.
    pub(super) is_offline: bool,
    /// Whether deleting its works runs their delete hooks.
    pub(super) runs_hooks: bool,
    /// If its agent does not know the protection, the keys of the objects that the hub has orphaned.
    pub(super) orphaned: Option<BTreeSet<String>>,
    /// The same for the works on which no agent has reported, in case it turns out to be such an agent.
    pub(super) unreported: BTreeSet<String>,
}

/// The manifests of both sides.
pub(super) struct Contents {
    pub(super) old: Manifests,
    pub(super) new: Manifests,
    /// Those of `old` that no new work has.
    pub(super) gone: Manifests,
}

impl Contents {
    /// Returns whether the change may take data or its operator away. Only the cluster knows for sure.
    pub(super) fn risk_data(&self) -> bool {
        self.gone.may_hold_data()
            || !self.gone.is_empty() && self.gone.has_any(&self.old.keys())
            || !self.new.scaled_claims(&self.old).is_empty()
            || !self.new.unmanaged(&self.old).is_empty()
    }
}

impl Sides {
    /// Returns stubs of the objects that an earlier revision has dropped, and that are still there.
    fn leaving(&self) -> Vec<Arc<Value>> {
        let text = self.old.first().and_then(|it| it.reported.leaving.as_ref());
        let items = text.and_then(|it| serde_json::from_str(it).ok());
        let items: Vec<Item> = items.unwrap_or_default();
        items.iter().map(|it| Arc::new(it.stub())).collect()
    }

    pub(super) fn old_specs(&self) -> impl Iterator<Item = &Arc<Spec>> {
        self.old.iter().map(|it| &it.spec)
    }

    pub(super) fn contents(&self) -> Contents {
        let mut old: Vec<_> = self
            .old_specs()
            .flat_map(|it| it.manifests.clone())
            .collect();
        // An object that moves between works is a stub in the one that it leaves.
        let is_bare = |it: &Value| it.as_object().is_some_and(|it| it.len() <= 3);
        let whole: BTreeSet<_> = manifests(self.old_specs())
            .filter(|it| !is_bare(it))
            .map(key_of)
            .collect();
        old.retain(|it| !is_bare(it) || !whole.contains(&key_of(it)));
        let new: Vec<_> = self
            .new
            .iter()
            .flat_map(|it| it.manifests.clone())
            .collect();
        let wanted: BTreeSet<_> = manifests(&self.new).map(key_of).collect();
        let leaving = self.leaving();
        let gone = old.iter().chain(&leaving);
        let mut seen = BTreeSet::new();
        let gone = gone.filter(|it| !wanted.contains(&key_of(it)) && seen.insert(key_of(it)));
        Contents {
            gone: Manifests::new(gone.cloned().collect::<Vec<_>>()),
            old: Manifests::new(old),
            new: Manifests::new(new),
        }
    }

    /// Returns whether a workload is new, or gets another pod template.
    pub(super) fn replaces_pods(&self) -> bool {
        let pods = |it: &'_ Value| (key_of(it), it["spec"]["template"].clone());
        let old = manifests(self.old_specs()).filter(|it| is_restartable(it));
        let old: Vec<_> = old.map(pods).collect();
        manifests(&self.new).any(|it| is_restartable(it) && !old.contains(&pods(it)))
    }

    /// Returns the options under which objects would leave, as a spec without manifests.
    pub(super) fn spec_of_removal(&self) -> Value {
        let first = self.new.first().or(self.old.first().map(|it| &it.spec));
        let options = first.and_then(|it| it.options.as_object());
        let mut spec = options.cloned().unwrap_or_default();
        spec.insert("workload".to_owned(), json!({}));
        spec.into()
    }

    /// Compares the manifests, with the values that the first work has reported.
    pub(super) fn estimate(&self, contents: &Contents, why: &str, diffs: &mut Diffs) -> Preview {
        let mut old = contents.old.clone();
        if let Some(Work { spec, reported, .. }) = self.old.first()
            && !reported.feedback.is_empty()
        {
            let options = Deserialize::deserialize(&*spec.options).unwrap_or_default();
            old.update_from_feedback(&options, &reported.feedback);
        }
        Preview::estimate_with(&old, &contents.new, Some(why), diffs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_moves_between_works_has_not_changed() {
        let whole =
            |name| json!({"apiVersion": "v1", "kind": "K", "metadata": {"name": name}, "n": 1});
        let stub = json!({"apiVersion": "v1", "kind": "K", "metadata": {"name": "a"}});
        let spec = |all: Value| super::super::spec::of(&json!({"workload": {"manifests": all}}));
        let old = [json!([whole("a"), whole("b")]), json!([whole("c"), stub])].map(|it| Work {
            spec: spec(it),
            ..Work::default()
        });
        let sides = Sides {
            old: old.into(),
            new: [json!([whole("a")]), json!([whole("b")])].map(spec).into(),
            ..Sides::default()
        };
        let changes = sides
            .estimate(&sides.contents(), "", &mut Diffs::default())
            .changes;
        assert_eq!(json!(changes), json!({"K c": "delete"}));
    }
}
