//! The graph of imports between files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::finding::Finding;
use crate::repo::Repo;
use crate::rust::{Resolver, collect, targets};

/// Which file names items of which other file of the same crate. Displays as Graphviz DOT.
#[derive(Debug, Default)]
pub struct Graph {
    edges: BTreeMap<String, BTreeMap<String, Edge>>,
}

#[derive(Debug)]
pub(crate) struct Edge {
    /// The line of the first use.
    pub(crate) line: usize,
    pub(crate) names: BTreeSet<String>,
}

impl Graph {
    /// Builds the graph of every target, or of those whose package or own name is `only`.
    pub fn of_imports(repo: &Repo, only: Option<&str>) -> Result<Self, Finding> {
        let mut targets = targets(repo)?;
        if let Some(name) = only {
            targets.retain(|target| target.package == name || target.name == name);
            if targets.is_empty() {
                return Err(Finding::new(
                    "Cargo.toml",
                    1,
                    format!("unknown crate {name:?}"),
                ));
            }
        }
        let mut graph = Self::default();
        for target in targets {
            let symbols = collect(repo, &target.root)?;
            let resolver = Resolver::new(&symbols);
            for reference in &symbols.references {
                let from = &symbols.scopes[reference.scope].file;
                for (to, name) in resolver.definitions(reference) {
                    graph.add(from, to, reference.line, name);
                }
            }
        }
        Ok(graph)
    }

    fn add(&mut self, from: &str, to: &str, line: usize, name: String) {
        if from != to {
            let edges = self.edges.entry(from.to_owned()).or_default();
            let edge = edges.entry(to.to_owned()).or_insert(Edge {
                line,
                names: BTreeSet::new(),
            });
            edge.names.insert(name);
        }
    }

    pub(crate) fn edges(&self) -> impl Iterator<Item = (&str, &str, &Edge)> {
        self.edges.iter().flat_map(|(from, edges)| {
            edges
                .iter()
                .map(move |(to, edge)| (from.as_str(), to.as_str(), edge))
        })
    }

    /// Returns the number of files in the shortest cycle through an edge, if there is one.
    pub(crate) fn cycle_len(&self, from: &str, to: &str) -> Option<usize> {
        let mut seen = BTreeSet::from([to]);
        let mut frontier = vec![to];
        let mut len = 1;
        while !frontier.contains(&from) {
            frontier = frontier
                .into_iter()
                .filter_map(|file| self.edges.get(file))
                .flat_map(|edges| edges.keys().map(String::as_str))
                .filter(|file| seen.insert(file))
                .collect();
            if frontier.is_empty() {
                return None;
            }
            len += 1;
        }
        Some(len)
    }
}

impl fmt::Display for Graph {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "digraph imports {{\n  rankdir=LR\n  node [shape=box]")?;
        for (from, to, _) in self.edges() {
            let style = self.cycle_len(from, to).map_or("", |_| " [color=red]");
            writeln!(f, "  {from:?} -> {to:?}{style}")?;
        }
        writeln!(f, "}}")
    }
}
