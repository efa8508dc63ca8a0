//! Reports broken links, pages missing from the book, and mentions of missing source files.

use std::collections::{BTreeMap, BTreeSet};

use crate::comments::comments;
use crate::finding::Finding;
use crate::markdown::Page;
use crate::repo::{Repo, extension, join, parent};

const SUMMARY: &str = "docs/SUMMARY.md";

type Pages<'a> = BTreeMap<&'a str, Page>;

pub(super) fn check(repo: &Repo) -> Vec<Finding> {
    let pages = repo
        .files_of_type("md")
        .map(|(path, text)| (path, Page::parse(text)))
        .collect();
    let mut findings = broken_links(repo, &pages);
    findings.extend(unlisted_pages(&pages));
    findings.extend(missing_sources(repo));
    findings
}

/// Returns the file and anchor that a link on `page` points to, unless the link is external.
fn destination<'a>(page: &str, url: &'a str) -> Option<(String, &'a str)> {
    let (file, anchor) = url.split_once('#').unwrap_or((url, ""));
    let file = match file {
        "" => page.to_owned(),
        _ if file.contains(':') => return None,
        _ if file.starts_with('/') => join("", file),
        _ => join(parent(page), file),
    };
    Some((file, anchor))
}

fn broken_links(repo: &Repo, pages: &Pages<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, page) in pages {
        for (line, url) in &page.links {
            let Some((file, anchor)) = destination(path, url) else {
                continue;
            };
            let missing = match pages.get(file.as_str()) {
                Some(page) if !anchor.is_empty() && !page.anchors.contains(anchor) => "anchor",
                None if !repo.exists(&file) => "file",
                _ => continue,
            };
            findings.push(Finding::new(
                path,
                *line,
                format!("broken link {url}: no such {missing}"),
            ));
        }
    }
    findings
}

fn unlisted_pages(pages: &Pages<'_>) -> Vec<Finding> {
    let links = pages.get(SUMMARY).into_iter().flat_map(|page| &page.links);
    let listed: BTreeSet<String> = links
        .filter_map(|(_, url)| Some(destination(SUMMARY, url)?.0))
        .collect();
    pages
        .keys()
        .filter(|path| path.starts_with("docs/") && **path != SUMMARY && !listed.contains(**path))
        .map(|path| Finding::new(path, 1, format!("not listed in {SUMMARY}")))
        .collect()
}

fn missing_sources(repo: &Repo) -> Vec<Finding> {
    let sources: Vec<String> = repo
        .files_of_type("rs")
        .map(|(path, _)| format!("/{path}"))
        .collect();
    let mut findings = Vec::new();
    for (path, text) in repo.files() {
        // It describes the past.
        if path == "CHANGELOG.md" {
            continue;
        }
        let lines = if extension(path) == "md" || path.starts_with("deploy/") {
            (1..).zip(text.lines()).collect()
        } else {
            comments(path, text)
        };
        for (line, text) in lines {
            for mention in source_paths(text) {
                let suffix = format!("/{}", mention.trim_start_matches(['.', '/']));
                if !sources.iter().any(|source| source.ends_with(&suffix)) {
                    findings.push(Finding::new(
                        path,
                        line,
                        format!("no such source file: {mention}"),
                    ));
                }
            }
        }
    }
    findings
}

/// Returns the paths of Rust files in a line. Skips URLs, and patterns such as `<name>/mod.rs`.
fn source_paths(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_ascii_alphanumeric() && !"_-./".contains(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| extension(word) == "rs" && !word.starts_with(['/', '_']))
        .filter(|word| ![".rs", "docs.rs"].contains(word))
}
