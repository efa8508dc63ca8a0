//! Prints each distinct diff once, with the clusters that have it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use muster_work::preview::Preview;

/// The most cluster names in a heading.
const MAX_NAMES: usize = 5;

/// The distinct previews, the most common first.
pub(crate) struct Report(Vec<(Preview, Vec<String>)>);

impl Report {
    pub(crate) fn new(previews: BTreeMap<String, Preview>) -> Self {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (cluster, preview) in previews {
            groups.entry(preview).or_default().push(cluster);
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, clusters)| (Reverse(clusters.len()), clusters.first().cloned()));
        Self(groups)
    }

    pub(super) fn has_changes(&self) -> bool {
        self.0.iter().any(|(it, _)| !it.changes.is_empty())
    }

    pub(super) fn deletes_data(&self) -> bool {
        self.0.iter().any(|(it, _)| !it.data.is_empty())
    }

    pub(super) fn has_errors(&self) -> bool {
        self.0.iter().any(|(it, _)| !it.errors.is_empty())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("no clusters are selected");
        }
        for (index, (preview, clusters)) in self.0.iter().enumerate() {
            let (count, gap) = (clusters.len(), if index == 0 { "" } else { "\n\n" });
            let names = clusters[..count.min(MAX_NAMES)].join(", ");
            let s = if count == 1 { "" } else { "s" };
            let more = if count > MAX_NAMES { ", …" } else { "" };
            write!(f, "{gap}in {count} cluster{s} ({names}{more})")?;
            if let Some(why) = &preview.estimated {
                write!(f, ", estimated because {why}")?;
            }
            f.write_str(":")?;
            if preview.changes.is_empty() && preview.errors.is_empty() {
                f.write_str(" no changes")?;
            }
            for (object, error) in &preview.errors {
                write!(f, "\n  {object}: error: {error}")?;
            }
            for (object, change) in &preview.changes {
                write!(
                    f,
                    "\n  {object}: {}",
                    change.trim_end().replace('\n', "\n    ")
                )?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_diffs_are_summed_and_the_most_common_is_first() {
        let changed = Preview {
            changes: [("ConfigMap a".to_owned(), "update\n+ data.a: 2".to_owned())].into(),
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
        assert_eq!(
            Report::new(previews).to_string(),
            "in 7 clusters (c1, c2, c3, c4, c5, …):\n  ConfigMap a: update\n    + data.a: 2\n\n\
             in 1 cluster (a), estimated because the agent is offline: no changes"
        );
    }
}
