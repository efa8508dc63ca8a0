//! Reports every edge of the import graph that is part of a cycle.

use crate::finding::{Finding, Result};
use crate::graph::Graph;
use crate::repo::Repo;

pub(super) fn check(repo: &Repo) -> Result<Vec<Finding>> {
    let graph = Graph::of_imports(repo, None)?;
    let findings = graph.edges().filter_map(|(from, to, edge)| {
        let len = graph.cycle_len(from, to)?;
        let names: Vec<&str> = edge.names.iter().map(String::as_str).collect();
        let message = format!("cycle of {len} files: uses {to} ({})", names.join(", "));
        Some(Finding::new(from, edge.line, message))
    });
    Ok(findings.collect())
}
