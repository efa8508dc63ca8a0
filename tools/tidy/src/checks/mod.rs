//! The checks, one per file.

mod errors;
mod ids;
mod links;
mod locks;
mod modules;
mod reference;
mod words;

use crate::finding::{Finding, Result};
use crate::repo::Repo;

/// A convention and the code that enforces it.
#[derive(Clone, Copy, Debug)]
pub struct Check {
    /// The name on the command line.
    pub name: &'static str,
    /// The convention in one line.
    pub rule: &'static str,
    find: fn(&Repo) -> Result<Vec<Finding>>,
}

/// All checks.
pub const CHECKS: [Check; 7] = [
    Check {
        name: "modules",
        rule: "A module with submodule files is a mod.rs",
        find: |repo| Ok(modules::check(repo)),
    },
    Check {
        name: "locks",
        rule: "Actors share no locks, except those in ADR 0019",
        find: locks::check,
    },
    Check {
        name: "errors",
        rule: "Errors are not strings",
        find: errors::check,
    },
    Check {
        name: "ids",
        rule: "Comments cite only ids that docs/ defines",
        find: |repo| Ok(ids::check(repo)),
    },
    Check {
        name: "links",
        rule: "Links and source paths resolve, and the book lists every page",
        find: |repo| Ok(links::check(repo)),
    },
    Check {
        name: "reference",
        rule: "The reference pages match the CRDs and the code",
        find: reference::check,
    },
    Check {
        name: "words",
        rule: "Nothing uses the words in .ci/words.txt",
        find: words::check,
    },
];

impl Check {
    /// Returns the check with this name.
    pub fn named(name: &str) -> Option<Self> {
        CHECKS.into_iter().find(|check| check.name == name)
    }

    /// Returns the findings, sorted by path and line. A parse error ends the check and is its
    /// only finding.
    pub fn run(&self, repo: &Repo) -> Vec<Finding> {
        let mut findings = (self.find)(repo).unwrap_or_else(|error| vec![error]);
        findings.sort();
        findings.dedup();
        findings
    }
}
