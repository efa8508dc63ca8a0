//! The checks of ids, links and words.

use crate::fixture::{findings, places};

#[test]
fn undefined_ids_in_comments_are_reported() {
    let code = r##"/// C148: why.
        f('"', '\"', '\\', "\""); // K16
        /* /* nested */
           S65 */
        fn f<'a>() { "// K1"; r#"" // K2 \"#; K3 }
        // C10, P4, S3, P256, MD5, `[A-Z0-9]`
        // C11"##;
    let register = "| C10 | Unlike C11 |\n\n## P4: speed";
    let files = [
        ("a.rs", code),
        ("b.yaml", "a: K1\nb: 1 # K2"),
        ("docs/ids.md", register),
    ];
    assert_eq!(
        places("ids", &files),
        ["a.rs:1", "a.rs:2", "a.rs:4", "a.rs:7", "b.yaml:2"]
    );
}

#[test]
fn broken_links_are_reported() {
    let page = "[a](missing.md)
[b](../b.md#missing)
[c](#missing)
![d](missing.png)
e <img src=\"missing.png\">
[f](../../b.md)
# Fine
[a](#fine) [b](../b.md#why-max_age) [c](/b.md#why-max_age-1) [d](../b.md#custom) [e](../dir/)
[f](https://example.com/missing) <a@example.com> `[g](missing.md)`";
    let other = "# Why `max_age`?\n# Why `max_age`?\n<a id=\"custom\"></a>";
    assert_eq!(
        places("links", &[("dir/a.md", page), ("b.md", other)]),
        [1, 2, 3, 4, 5, 6].map(|line| format!("dir/a.md:{line}"))
    );
}

#[test]
fn pages_missing_from_the_book_are_reported() {
    let files = [
        ("docs/SUMMARY.md", "- [A](a.md)"),
        ("docs/a.md", ""),
        ("docs/adr/a.md", ""),
    ];
    assert_eq!(
        findings("links", &files),
        ["docs/adr/a.md:1: not listed in docs/SUMMARY.md"]
    );
}

#[test]
fn mentions_of_missing_source_files_are_reported() {
    let files = [
        ("src/store/disk.rs", "// See gone.rs.\nf(\"gone.rs\");"),
        (
            "README.md",
            "`ore/disk.rs`\n`store/disk.rs` disk.rs *.rs https://kube.rs <a>/mod.rs",
        ),
        ("deploy/a.yaml", "source: src/gone.rs"),
        ("CHANGELOG.md", "gone.rs"),
        ("docs/adr/a.md", "gone.rs"),
        ("docs/SUMMARY.md", "[A](adr/a.md)"),
    ];
    assert_eq!(
        places("links", &files),
        [
            "README.md:1",
            "deploy/a.yaml:1",
            "docs/adr/a.md:1",
            "src/store/disk.rs:1"
        ]
    );
}

const LIST: (&str, &str) = (
    ".ci/words.txt",
    "# A list\nfrob, frobs -> edit\nbig cat -> lion\nallow: big cat food",
);

#[test]
fn listed_words_are_found_in_prose_and_identifiers() {
    for text in [
        "Frob.",
        "fn a_frob_b",
        "MAX_FROB",
        "HTTPFrobError",
        "é frob",
        r"a\nfrob",
    ] {
        assert_eq!(
            findings("words", &[LIST, ("a", text)]),
            ["a:1: \"frob\" -> edit"],
            "{text}"
        );
    }
    for text in [
        "frobs",
        "BigCat",
        "big_cat",
        "//! big\n//! cat",
        "# big\n# cat",
    ] {
        assert_eq!(places("words", &[LIST, ("a", text)]), ["a:1"], "{text}");
    }
    assert_eq!(places("words", &[LIST, ("frob.rs", "")]), ["frob.rs:1"]);
}

#[test]
fn parts_of_words_and_allowed_phrases_pass() {
    let text = "frobnicate, unfrob, big. Cat, big cat food";
    assert!(findings("words", &[LIST, ("a", text)]).is_empty());
}

#[test]
fn verbatim_data_may_use_any_word() {
    let files = [
        LIST,
        ("tests/golden/a.json", "frob"),
        ("tests/golden/README.md", "frob"),
    ];
    assert_eq!(places("words", &files), ["tests/golden/README.md:1"]);
}

#[test]
fn a_missing_or_malformed_word_list_fails_the_check() {
    assert_eq!(places("words", &[]), [".ci/words.txt:1"]);
    for list in ["frob", "Frob -> edit", "frob, -> edit"] {
        assert_eq!(places("words", &[(LIST.0, list)]), [".ci/words.txt:1"]);
    }
}
