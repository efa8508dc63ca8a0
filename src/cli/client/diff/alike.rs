//! Finds the clusters that have and would get the same, so that their manifests are compared once.

use super::sides::{Sides, Work};

/// A cluster is compared with this many earlier groups. With values for each cluster, none fits.
const RECENT_GROUPS: usize = 8;

/// Returns whether two clusters differ in nothing that a preview reads.
fn are_alike(one: &Sides, other: &Sides) -> bool {
    let is_same = |(a, b): (&Work, &Work)| a.spec == b.spec && a.reported == b.reported;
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
        && (old.len(), new) == (other.old.len(), &other.new)
        && old.iter().zip(&other.old).all(is_same)
}

/// Returns the clusters group by group, each with the sides of the first in its group.
pub(super) fn grouped<'a>(
    clusters: impl Iterator<Item = (&'a str, &'a Sides)>,
) -> Vec<(&'a str, &'a Sides)> {
    let mut groups: Vec<(&Sides, Vec<&str>)> = Vec::new();
    for (name, sides) in clusters {
        let mut recent = groups.iter_mut().rev().take(RECENT_GROUPS);
        match recent.find(|it| are_alike(it.0, sides)) {
            Some(group) => group.1.push(name),
            None => groups.push((sides, vec![name])),
        }
    }
    (groups.into_iter())
        .flat_map(|(sides, names)| names.into_iter().map(move |name| (name, sides)))
        .collect()
}

/// A result for the last of the [groups](grouped). Keeping more would take its memory for each
/// cluster.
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

    use super::super::sides::Reported;
    use super::super::spec;
    use super::*;

    fn sides(old: u8, new: u8, status: &Value) -> Sides {
        let work = Work {
            spec: spec::of(&json!(old)),
            reported: Reported::read(to_raw_value(status).ok().as_deref()),
            ..Work::default()
        };
        Sides {
            old: vec![work],
            new: vec![spec::of(&json!(new))],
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
