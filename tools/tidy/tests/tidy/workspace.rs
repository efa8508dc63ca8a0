//! This repository follows its conventions.

use std::path::Path;
use std::sync::LazyLock;

use muster_tidy::{Check, Repo};

static REPO: LazyLock<Repo> =
    LazyLock::new(|| Repo::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap());

#[track_caller]
fn assert_passes(check: &str) {
    let findings = Check::named(check).unwrap().run(&REPO);
    let lines: Vec<String> = findings.iter().map(ToString::to_string).collect();
    assert!(lines.is_empty(), "{}", lines.join("\n"));
}

/// The other tests would also pass on an empty directory.
#[test]
fn the_repository_is_found() {
    assert!(REPO.exists("tools/tidy/src/lib.rs"));
}

#[test]
fn modules_with_submodules_use_mod_rs() {
    assert_passes("modules");
}

#[test]
fn actors_have_no_undocumented_locks() {
    assert_passes("locks");
}

#[test]
fn errors_are_not_strings() {
    assert_passes("errors");
}

#[test]
fn ids_in_comments_are_defined() {
    assert_passes("ids");
}

#[test]
fn links_and_source_paths_resolve() {
    assert_passes("links");
}

#[test]
fn listed_words_are_not_used() {
    assert_passes("words");
}

#[test]
fn the_reference_pages_are_up_to_date() {
    assert_passes("reference");
}
