//! Prints each distinct diff once, with the clusters that have it.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use muster_work::preview::Preview;
use serde_json::{Value, json};

/// The most cluster names in a heading.
const MAX_NAMES: usize = 5;

/// Returns a text such as `2 clusters (a, b)`.
pub(super) fn counted(clusters: &[impl Borrow<str>]) -> String {
    let count = clusters.len();
    let names = clusters[..count.min(MAX_NAMES)].join(", ");
    let s = if count == 1 { "" } else { "s" };
    let more = if count > MAX_NAMES { ", …" } else { "" };
    format!("{count} cluster{s} ({names}{more})")
}

/// The preview of each cluster.
pub(crate) struct Report(BTreeMap<String, Preview>);

impl Report {
    pub(crate) const fn new(previews: BTreeMap<String, Preview>) -> Self {
        Self(previews)
    }

    pub(super) const fn previews_mut(&mut self) -> &mut BTreeMap<String, Preview> {
        &mut self.0
    }

    pub(super) fn has_changes(&self) -> bool {
        self.0.values().any(|it| !it.changes.is_empty())
    }

    pub(super) fn deletes_data(&self) -> bool {
        self.0.values().any(|it| !it.data.is_empty())
    }

    pub(super) fn keep_data(&mut self) {
        self.0.values_mut().for_each(Preview::keep_data);
    }

    /// Returns whether an agent would delete data unasked, because it does not know the protection.
    pub(super) fn has_unprotected_data(&self) -> bool {
        (self.0.values()).any(|it| it.ignores_protection && !it.data.is_empty())
    }

    pub(super) fn has_errors(&self) -> bool {
        self.0.values().any(|it| !it.errors.is_empty())
    }

    /// Returns each distinct diff as text, with its clusters. The most common one is first.
    fn groups(&self) -> Vec<(String, Vec<&str>)> {
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        for (cluster, preview) in &self.0 {
            groups
                .entry(Body(preview).to_string())
                .or_default()
                .push(cluster);
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, clusters)| (Reverse(clusters.len()), clusters.first().copied()));
        groups
    }

    pub(super) fn as_json(&self) -> Value {
        let diffs = self.groups().into_iter().map(|(_, clusters)| {
            let preview = &self.0[clusters[0]];
            let changes = preview
                .changes
                .iter()
                .map(|(object, it)| (object, it.to_string()));
            json!({"clusters": clusters, "estimated": preview.estimated,
                "changes": changes.collect::<BTreeMap<_, _>>(), "deletedData": preview.data,
                "hooks": preview.hooks, "warnings": preview.warnings, "errors": preview.errors})
        });
        json!({"hasChanges": self.has_changes(), "diffs": diffs.collect::<Value>()})
    }
}

/// What follows the names of the clusters that have a preview.
struct Body<'a>(&'a Preview);

impl fmt::Display for Body<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let preview = self.0;
        if let Some(why) = &preview.estimated {
            write!(f, ", estimated because {why}")?;
        }
        f.write_str(":")?;
        if preview.changes.is_empty() && preview.errors.is_empty() && preview.hooks.is_empty() {
            f.write_str(" no changes")?;
        }
        for (object, error) in &preview.errors {
            write!(f, "\n  {object}: error: {error}")?;
        }
        for (object, change) in &preview.changes {
            let change = change.to_string();
            write!(
                f,
                "\n  {object}: {}",
                change.trim_end().replace('\n', "\n    ")
            )?;
        }
        for (object, events) in &preview.hooks {
            write!(
                f,
                "\n  {object}: run as a {} hook, unless a workload stays",
                events.join(" and ")
            )?;
        }
        for (object, warning) in &preview.warnings {
            write!(f, "\n  {object}: warning: {warning}")?;
        }
        for warning in preview.without_operator() {
            write!(f, "\n  warning: {warning}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("no clusters are selected");
        }
        for (index, (body, clusters)) in self.groups().iter().enumerate() {
            let gap = if index == 0 { "" } else { "\n\n" };
            write!(f, "{gap}in {}{body}", counted(clusters))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use muster_work::preview::Change;

    use super::*;

    #[test]
    fn equal_diffs_are_summed_and_the_most_common_is_first() {
        let changed = Preview {
            changes: [(
                "ConfigMap a".to_owned(),
                Change::Reported("update\n+ data.a: 2".to_owned()),
            )]
            .into(),
            ..Preview::default()
        };
        let mut previews: BTreeMap<_, _> = (1..=7)
            .map(|n| (format!("c{n}"), changed.clone()))
            .collect();
        let estimated = Some("the agent is offline".to_owned());
        previews.insert(
            "a".to_owned(),
            Preview {
                estimated,
                ..Preview::default()
            },
        );
        let report = Report::new(previews);
        let diffs = report.as_json()["diffs"].take();
        assert_eq!(diffs[0]["clusters"][6], "c7");
        assert_eq!(diffs[0]["changes"]["ConfigMap a"], "update\n+ data.a: 2");
        assert_eq!(diffs[1]["estimated"], "the agent is offline");
        assert_eq!(
            report.to_string(),
            "in 7 clusters (c1, c2, c3, c4, c5, …):\n  ConfigMap a: update\n    + data.a: 2\n\n\
             in 1 cluster (a), estimated because the agent is offline: no changes"
        );
    }
}
