//! What one cluster has and would get. All works of a set count as one.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::work::ManifestWorkStatus;
use muster_contract::conditions::notes::LEAVING;
use muster_contract::consent::key_of;
use muster_contract::inventory::Item;
use muster_contract::safeguard::unseal;
use muster_fleet::blueprint::{RenderError, is_restartable};
use muster_work::health::by_feedback::unstamp;
use muster_work::preview::{Manifests, Preview};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// Reads a spec or status. One that is absent or invalid is empty.
pub(crate) fn parse<T: DeserializeOwned + Default>(raw: Option<&RawValue>) -> T {
    raw.and_then(|raw| serde_json::from_str(raw.get()).ok())
        .unwrap_or_default()
}

/// A work that the cluster has.
pub(super) struct Work {
    pub(super) name: String,
    pub(super) spec: Arc<RawValue>,
    pub(super) status: Option<Box<RawValue>>,
    pub(super) is_protected: bool,
}

#[derive(Default)]
pub(super) struct Sides {
    /// By name, so the work with the template's own manifests is first.
    pub(super) old: Vec<Work>,
    /// The specs that it would get. There are none if no placement selects it.
    pub(super) new: Vec<Arc<RawValue>>,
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
            || self.gone.has_any(&self.old.keys())
            || !self.new.scaled_claims(&self.old).is_empty()
            || !self.new.unmanaged(&self.old).is_empty()
    }
}

impl Sides {
    /// Returns stubs of the objects that an earlier revision has dropped, and that are still there.
    fn leaving(&self) -> Vec<Value> {
        let status: ManifestWorkStatus =
            parse(self.old.first().and_then(|it| it.status.as_deref()));
        let items = LEAVING
            .find(&status.conditions)
            .map(|it| serde_json::from_str(&it.message));
        let items: Vec<Item> = items.and_then(Result::ok).unwrap_or_default();
        items.iter().map(Item::stub).collect()
    }

    pub(super) fn contents(&self) -> Contents {
        let mut old = manifests(self.old.iter().map(|it| &it.spec));
        // An object that moves between works is a stub in the one that it leaves.
        let is_bare = |it: &Value| it.as_object().is_some_and(|it| it.len() <= 3);
        let whole: BTreeSet<_> = old.iter().filter(|it| !is_bare(it)).map(key_of).collect();
        old.retain(|it| !is_bare(it) || !whole.contains(&key_of(it)));
        let new = manifests(&self.new);
        let wanted: BTreeSet<_> = new.iter().map(key_of).collect();
        let leaving = self.leaving();
        let gone = old.iter().chain(&leaving);
        let mut seen = BTreeSet::new();
        let gone = gone.filter(|it| !wanted.contains(&key_of(it)) && seen.insert(key_of(it)));
        Contents {
            gone: Manifests::new(gone.cloned().collect()),
            old: Manifests::new(old),
            new: Manifests::new(new),
        }
    }

    /// Returns whether a workload is new, or gets another pod template.
    pub(super) fn replaces_pods(&self) -> bool {
        let pods = |all: Vec<Value>| {
            let workloads = all.into_iter().filter(is_restartable);
            workloads
                .map(|mut it| (key_of(&it), it["spec"]["template"].take()))
                .collect::<Vec<_>>()
        };
        let old = pods(manifests(self.old.iter().map(|it| &it.spec)));
        pods(manifests(&self.new))
            .iter()
            .any(|it| !old.contains(it))
    }

    /// Returns the options under which objects would leave, as a spec without manifests.
    pub(super) fn spec_of_removal(&self) -> Value {
        let first = self.new.first().or(self.old.first().map(|it| &it.spec));
        let mut spec: serde_json::Map<_, _> = parse(first.map(|it| &**it));
        spec.insert("workload".to_owned(), json!({}));
        spec.into()
    }

    /// Compares the manifests, with the values that the first work has reported.
    pub(super) fn estimate(&self, mut contents: Contents, why: &str) -> Preview {
        if let Some(Work { spec, status, .. }) = self.old.first() {
            let (spec, status) = (parse(Some(spec)), parse(status.as_deref()));
            contents.old.update_from_feedback(&spec, &status);
        }
        Preview::estimate(&contents.old, &contents.new, Some(why))
    }
}

pub(super) fn manifests<'a>(specs: impl IntoIterator<Item = &'a Arc<RawValue>>) -> Vec<Value> {
    let of_spec = |spec: &Arc<RawValue>| {
        let mut spec: Value = parse(Some(spec));
        match spec.pointer_mut("/workload/manifests").map(Value::take) {
            Some(Value::Array(all)) => all,
            _ => Vec::new(),
        }
    };
    let mut all: Vec<_> = specs.into_iter().flat_map(of_spec).collect();
    for manifest in &mut all {
        unstamp(manifest);
        unseal(manifest);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_moves_between_works_has_not_changed() {
        let whole =
            |name| json!({"apiVersion": "v1", "kind": "K", "metadata": {"name": name}, "n": 1});
        let stub = json!({"apiVersion": "v1", "kind": "K", "metadata": {"name": "a"}});
        let spec = |manifests: Value| -> Arc<RawValue> {
            let spec = json!({"workload": {"manifests": manifests}});
            serde_json::value::to_raw_value(&spec).unwrap().into()
        };
        let old = [json!([whole("a"), whole("b")]), json!([whole("c"), stub])].map(|it| Work {
            name: String::new(),
            spec: spec(it),
            status: None,
            is_protected: false,
        });
        let sides = Sides {
            old: old.into(),
            new: [json!([whole("a")]), json!([whole("b")])].map(spec).into(),
            ..Sides::default()
        };
        let changes = sides.estimate(sides.contents(), "").changes;
        assert_eq!(json!(changes), json!({"K c": "delete"}));
    }
}
