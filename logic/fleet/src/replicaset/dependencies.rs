//! What a set knows of the sets that it depends on, of those that depend on it, and of those
//! that want its objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_api::ClusterName;

/// The most names in `dependsOn`.
pub const MAX_DEPENDENCIES: usize = 16;

/// Returns the namespace and the name of the set that an entry of `dependsOn` means in a namespace.
pub fn qualified<'a>(namespace: &'a str, entry: &'a str) -> (&'a str, &'a str) {
    entry.split_once('/').unwrap_or((namespace, entry))
}

/// The clusters in which a set has a work, and whether it is healthy there.
pub type Presence = Arc<BTreeMap<ClusterName, bool>>;

/// Another set that wants one of a set's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Successor {
    /// Its namespace and name.
    pub set: String,
    /// One of the objects that both sets have.
    pub object: String,
    /// Where it has yet to arrive. `None` while that may be anywhere.
    pub clusters: Option<BTreeSet<ClusterName>>,
}

/// The state of another set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Neighbour {
    /// It does not exist.
    Missing,
    /// Its current generation has not been processed.
    Unknown,
    /// It is in these clusters.
    Known(Presence),
}

/// The sets on both sides of `dependsOn`, by name. One of another namespace is `NAMESPACE/NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dependencies {
    /// The sets that must be healthy in a cluster first.
    pub needs: Vec<(String, Neighbour)>,
    /// The sets that must have left a cluster first.
    pub dependents: Vec<(String, Neighbour)>,
    /// A path of dependencies from the set back to itself.
    pub cycle: Option<Vec<String>>,
}

impl Dependencies {
    /// Returns whether `dependsOn` does not concern the set.
    pub const fn is_empty(&self) -> bool {
        self.needs.is_empty() && self.dependents.is_empty()
    }

    /// Completes "waits for", if a set that this one needs is not healthy in the cluster.
    pub fn awaited(&self, cluster: &str) -> Option<String> {
        Some(match self.first_unmet(cluster)? {
            (name, Neighbour::Missing) => format!("set {name}, which does not exist"),
            (name, Neighbour::Known(clusters)) if !clusters.contains_key(cluster) => {
                format!("set {name}, which has no work there")
            }
            (name, _) => format!("set {name} to be healthy"),
        })
    }

    pub(super) fn first_unmet(&self, cluster: &str) -> Option<&(String, Neighbour)> {
        self.needs.iter().find(|(_, set)| match set {
            Neighbour::Known(clusters) => clusters.get(cluster) != Some(&true),
            Neighbour::Missing | Neighbour::Unknown => true,
        })
    }

    /// Returns a set that depends on this one, and has or may have a work in the cluster. The sets
    /// of a cycle do not wait for each other, or none could be deleted.
    pub(super) fn first_dependent(&self, cluster: &str) -> Option<&str> {
        let mut all = self.dependents.iter().filter(|_| self.cycle.is_none());
        let found = all.find(|(_, set)| match set {
            Neighbour::Known(clusters) => clusters.contains_key(cluster),
            Neighbour::Unknown => true,
            Neighbour::Missing => false,
        });
        found.map(|(name, _)| &**name)
    }
}

/// Returns a path of dependencies that leads from `start` back to it, with `start` at both ends.
pub fn find_cycle<'a>(start: &'a str, needs: impl Fn(&str) -> &'a [String]) -> Option<Vec<String>> {
    let mut visited = BTreeSet::new();
    let mut path = vec![(start, needs(start).iter())];
    while let Some((_, untried)) = path.last_mut() {
        match untried.next() {
            None => drop(path.pop()),
            Some(next) if next == start => {
                let names = path.iter().map(|(name, _)| *name).chain([start]);
                return Some(names.map(str::to_owned).collect());
            }
            Some(next) if visited.insert(next) => path.push((next, needs(next).iter())),
            Some(_) => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_is_found_only_from_the_sets_on_it() {
        let edges = [
            ("a", "x b"),
            ("b", "c"),
            ("c", "x a"),
            ("d", "a"),
            ("e", "e"),
        ];
        let graph: BTreeMap<_, Vec<_>> = edges
            .map(|(name, needs)| (name, needs.split(' ').map(str::to_owned).collect()))
            .into();
        let cycle = |start| {
            let found = find_cycle(start, |name| graph.get(name).map_or(&[], Vec::as_slice));
            found.map(|names| names.join(" "))
        };
        assert_eq!(cycle("a").as_deref(), Some("a b c a"));
        assert_eq!(cycle("c").as_deref(), Some("c a b c"));
        assert_eq!(cycle("e").as_deref(), Some("e e"));
        assert_eq!((cycle("d"), cycle("x")), (None, None));
    }
}
