//! Reports ids in comments that a reader cannot look up.
//!
//! An id is a capital letter and up to three digits. A page in `docs/` defines one by starting a
//! table row, heading or list item with it.

use std::collections::BTreeSet;

use crate::comments::comments;
use crate::finding::Finding;
use crate::repo::Repo;

/// Storage, curves, certificates, protocols, versions and percentiles.
const REAL_WORDS: &[&str] = &[
    "S3", "P256", "P384", "P521", "X509", "H2", "V1", "V2", "V4", "V5", "V6", "P50", "P90", "P95",
    "P99",
];

pub(super) fn check(repo: &Repo) -> Vec<Finding> {
    let defined: BTreeSet<&str> = repo
        .files_of_type("md")
        .filter(|(path, _)| path.starts_with("docs/"))
        .flat_map(|(_, text)| text.lines())
        .filter(|line| line.starts_with(['|', '#', '-']))
        .filter_map(|line| words(line).next())
        .chain(REAL_WORDS.iter().copied())
        .collect();
    let mut findings = Vec::new();
    for (path, text) in repo.files() {
        for (line, comment) in comments(path, text) {
            // Skip code spans: `[A-Z0-9]` is not an id.
            let prose = comment.split('`').step_by(2);
            let ids: Vec<&str> = prose
                .flat_map(words)
                .filter(|word| is_id(word) && !defined.contains(word))
                .collect();
            if !ids.is_empty() {
                let message = format!(
                    "undefined id {}: give the reason, or define it in docs/",
                    ids.join(", ")
                );
                findings.push(Finding::new(path, line, message));
            }
        }
    }
    findings
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

fn is_id(word: &str) -> bool {
    matches!(word.as_bytes(), [b'A'..=b'Z', digits @ ..]
        if (1..=3).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit))
}
