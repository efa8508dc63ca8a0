//! Finds the clusters that have and would get the same, so that their manifests are compared once.

use std::sync::Arc;

use muster_api::work::{ManifestResourceMeta, ManifestWorkStatus, StatusFeedbackResult};
use muster_contract::conditions::notes::LEAVING;
use serde_json::value::RawValue;

use super::sides::{Sides, parse};

/// A cluster is compared with this many earlier groups. With values for each cluster, none fits.
const RECENT_GROUPS: usize = 8;

/// What a preview reads of the status of a cluster's first work.
#[derive(PartialEq)]
struct Reported {
    leaving: Option<String>,
    feedback: Vec<(ManifestResourceMeta, StatusFeedbackResult)>,
}

impl Reported {
    fn of(sides: &Sides) -> Self {
        let status: ManifestWorkStatus =
            parse(sides.old.first().and_then(|it| it.status.as_deref()));
        let manifests = status.resource_status.manifests.into_iter();
        Self {
            leaving: (LEAVING.find(&status.conditions)).map(|it| it.message.clone()),
            feedback: manifests
                .filter(|it| !it.status_feedback.values.is_empty())
                .map(|it| (it.resource_meta, it.status_feedback))
                .collect(),
        }
    }
}

/// Returns whether two clusters differ at most in their statuses.
fn have_same_specs(one: &Sides, other: &Sides) -> bool {
    let is_same = |a: &Arc<RawValue>, b: &Arc<RawValue>| Arc::ptr_eq(a, b) || a.get() == b.get();
    let Sides {
        old,
        new,
        error,
        is_offline,
        runs_hooks,
        orphaned,
        unreported,
    } = one;
    error.is_none()
        && other.error.is_none()
        && (is_offline, runs_hooks) == (&other.is_offline, &other.runs_hooks)
        && (orphaned, unreported) == (&other.orphaned, &other.unreported)
        && (old.len(), new.len()) == (other.old.len(), other.new.len())
        && (old.iter().zip(&other.old)).all(|(a, b)| is_same(&a.spec, &b.spec))
        && new.iter().zip(&other.new).all(|(a, b)| is_same(a, b))
}

/// Returns the clusters group by group, each with the sides of the first in its group.
pub(super) fn grouped<'a>(
    clusters: impl Iterator<Item = (&'a str, &'a Sides)>,
) -> Vec<(&'a str, &'a Sides)> {
    let mut groups: Vec<(&Sides, Reported, Vec<&str>)> = Vec::new();
    for (name, sides) in clusters {
        let reported = Reported::of(sides);
        let mut recent = groups.iter_mut().rev().take(RECENT_GROUPS);
        match recent.find(|it| it.1 == reported && have_same_specs(it.0, sides)) {
            Some(group) => group.2.push(name),
            None => groups.push((sides, reported, vec![name])),
        }
    }
    (groups.into_iter())
        .flat_map(|(sides, _, names)| names.into_iter().map(move |name| (name, sides)))
        .collect()
}

/// A result for the last of the [groups](grouped). Keeping more would take the memory of parsed
/// manifests for each cluster.
pub(super) struct Last<'a, T>(Option<(&'a Sides, T)>);

impl<'a, T> Last<'a, T> {
    pub(super) const fn new() -> Self {
        Self(None)
    }

    /// Returns the result for these sides, and works it out if the last one is for others.
    pub(super) fn get(&mut self, sides: &'a Sides, result: impl FnOnce() -> T) -> &mut T {
        self.0.take_if(|it| !std::ptr::eq(it.0, sides));
        &mut self.0.get_or_insert_with(|| (sides, result())).1
    }
}

#[cfg(test)]
mod tests {
    use serde_json::value::to_raw_value;
    use serde_json::{Value, json};

    use super::super::sides::Work;
    use super::*;

    fn sides(old: u8, new: u8, status: &Value) -> Sides {
        let work = Work {
            name: String::new(),
            spec: to_raw_value(&old).unwrap().into(),
            status: to_raw_value(status).ok(),
            is_protected: false,
        };
        Sides {
            old: vec![work],
            new: vec![to_raw_value(&new).unwrap().into()],
            ..Sides::default()
        }
    }

    fn status(replicas: u8, message: &str) -> Value {
        let value = json!({"name": "n", "fieldValue": {"type": "Integer", "integer": replicas}});
        json!({"conditions": [{"type": "Applied", "status": "True", "reason": "R",
                "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            "resourceStatus": {"manifests": [
                {"resourceMeta": {"ordinal": 0}, "statusFeedback": {"values": [value]}}]}})
    }

    #[test]
    fn clusters_are_alike_only_if_nothing_that_a_preview_reads_differs() {
        let usual = || sides(1, 2, &status(3, ""));
        let all = [
            ("a", usual()),
            ("old", sides(0, 2, &status(3, ""))),
            ("new", sides(1, 3, &status(3, ""))),
            ("scaled", sides(1, 2, &status(4, ""))),
            (
                "offline",
                Sides {
                    is_offline: true,
                    ..usual()
                },
            ),
            (
                "ocm",
                Sides {
                    orphaned: Some([].into()),
                    ..usual()
                },
            ),
            ("b", sides(1, 2, &status(3, "another message"))),
        ];
        let found = grouped(all.iter().map(|it| (it.0, &it.1)));
        let (mut last, mut compared) = (Last::new(), Vec::new());
        for &(name, sides) in &found {
            last.get(sides, || compared.push(name));
        }
        assert_eq!((found.len(), found[1].0), (all.len(), "b"));
        assert_eq!(compared, ["a", "old", "new", "scaled", "offline", "ocm"]);
    }
}
