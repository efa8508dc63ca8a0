//! Which sets depend on which, and where those sets are.

use std::collections::{BTreeSet, HashMap};

use muster_fleet::replicaset::{Dependencies, Neighbour, Presence, find_cycle, qualified};

use crate::views::ObjectName;

#[derive(Debug, Default)]
struct Node {
    /// `None` if the set is only named by others.
    generation: Option<i64>,
    /// Each as `NAMESPACE/NAME`.
    needs: Vec<String>,
    /// Likewise.
    dependents: BTreeSet<String>,
    /// What its aggregator has reported for that generation.
    presence: Option<Presence>,
}

/// Has a node for each set, and for each name in a `dependsOn`.
#[derive(Debug, Default)]
pub(super) struct DependencyGraph(HashMap<ObjectName, Node>);

/// Returns the set that an entry in the `dependsOn` of `id` means.
pub(super) fn neighbour(id: &ObjectName, entry: &str) -> ObjectName {
    let (namespace, name) = qualified(&id.namespace, entry);
    ObjectName {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

impl DependencyGraph {
    /// Records a set's generation and what it needs. Without a generation, it is gone. Returns the
    /// sets whose [`Dependencies`] may have changed.
    pub(super) fn set_changed(
        &mut self,
        id: &ObjectName,
        generation: Option<i64>,
        needs: &[String],
    ) -> BTreeSet<ObjectName> {
        let needs = &needs
            .iter()
            .map(|it| neighbour(id, it).to_string())
            .collect::<Vec<_>>();
        let node = self.0.entry(id.clone()).or_default();
        if (node.generation, &node.needs) == (generation, needs) {
            return BTreeSet::new();
        }
        (node.generation, node.presence) = (generation, None);
        let before = std::mem::replace(&mut node.needs, needs.clone());
        // Reports lag, and the new generation may delete works that a dependent has just followed.
        for name in node.dependents.clone() {
            self.0.entry(neighbour(id, &name)).or_default().presence = None;
        }
        for name in &before {
            let needed = self.0.entry(neighbour(id, name)).or_default();
            needed.dependents.remove(&id.to_string());
        }
        for name in needs {
            let needed = self.0.entry(neighbour(id, name)).or_default();
            needed.dependents.insert(id.to_string());
        }
        // Any set that the old or the new edges lead to may have joined or left a cycle.
        let mut affected = BTreeSet::new();
        let mut next: Vec<_> = before.iter().chain(needs).collect();
        while let Some(name) = next.pop() {
            if affected.insert(neighbour(id, name)) {
                next.extend(self.needs(&neighbour(id, name)));
            }
        }
        affected.extend(self.neighbours(id));
        if !affected.is_empty() {
            affected.insert(id.clone());
        }
        for id in before
            .iter()
            .map(|it| neighbour(id, it))
            .chain([id.clone()])
        {
            let is_unused = |it: &Node| it.generation.is_none() && it.dependents.is_empty();
            if self.0.get(&id).is_some_and(is_unused) {
                self.0.remove(&id);
            }
        }
        affected
    }

    /// Records where a generation of a set is. Returns the sets that must learn of it.
    pub(super) fn presence_changed(
        &mut self,
        id: &ObjectName,
        generation: i64,
        presence: Presence,
    ) -> Vec<ObjectName> {
        match self.0.get_mut(id) {
            Some(node)
                if node.generation == Some(generation)
                    && node.presence.as_ref() != Some(&presence) =>
            {
                node.presence = Some(presence);
                self.neighbours(id)
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn dependencies(&self, id: &ObjectName) -> Dependencies {
        let Some(node) = self.0.get(id) else {
            return Dependencies::default();
        };
        let prefix = format!("{}/", id.namespace);
        let shown = |name: &String| name.strip_prefix(&prefix).unwrap_or(name).to_owned();
        let state = |name: &String| {
            let node = self.0.get(&neighbour(id, name));
            match node.filter(|it| it.generation.is_some()) {
                Some(node) => node
                    .presence
                    .clone()
                    .map_or(Neighbour::Unknown, Neighbour::Known),
                None => Neighbour::Missing,
            }
        };
        // Otherwise a team could keep the set of another from ever leaving a cluster.
        let dependent = |name: &String| {
            let own = name.starts_with(&prefix).then(|| state(name));
            (shown(name), own.unwrap_or(Neighbour::Missing))
        };
        let cycle = find_cycle(&id.to_string(), |name| self.needs(&neighbour(id, name)));
        Dependencies {
            needs: node.needs.iter().map(|it| (shown(it), state(it))).collect(),
            dependents: node.dependents.iter().map(dependent).collect(),
            cycle: cycle.map(|all| all.iter().map(shown).collect()),
        }
    }

    /// Returns the names of the sets that a set depends on.
    pub(super) fn needs<'a>(&'a self, id: &ObjectName) -> &'a [String] {
        self.0.get(id).map_or(&[], |node| &node.needs)
    }

    fn neighbours(&self, id: &ObjectName) -> Vec<ObjectName> {
        let nodes = self.0.get(id).into_iter();
        let names = nodes.flat_map(|node| node.needs.iter().chain(&node.dependents));
        names.map(|name| neighbour(id, name)).collect()
    }
}
