//! The checks of modules, locks and errors.

use crate::fixture::{MANIFEST, places};

#[test]
fn a_module_file_next_to_its_submodules_is_reported() {
    let files = [
        "src/bad.rs",
        "src/bad/child.rs",
        "src/good/mod.rs",
        "src/good/child.rs",
        "src/page.rs",
        "src/page/index.html",
        "tests/root.rs",
        "tests/root/child.rs",
        "target/built.rs",
        "target/built/child.rs",
    ];
    assert_eq!(
        places("modules", &files.map(|path| (path, ""))),
        ["src/bad.rs:1"]
    );
}

#[test]
fn locks_in_actors_are_reported_unless_exempt() {
    let lock = "use std::sync::Mutex;";
    let lib = "use std::sync::Mutex as Guarded;
        struct A(std::sync::RwLock<u8>);
        fn f() { vec![Notify::new(); 2]; }
        struct B(#[cfg(test)] Mutex<u8>); // Mutex
        mod supervision; mod listed; #[cfg(test)] mod tests;";
    let files = [
        ("actors/runtime/Cargo.toml", MANIFEST),
        ("actors/runtime/src/lib.rs", lib),
        ("actors/runtime/src/supervision/mod.rs", lock),
        ("actors/runtime/src/listed.rs", lock),
        ("actors/runtime/src/tests.rs", lock),
        ("actors/runtime/tests/one.rs", lock),
        ("src/lib.rs", lock),
        ("docs/adr/0019-locks.md", "`actors/runtime/src/listed.rs`"),
        ("docs/adr/0001-other.md", "`actors/runtime/src/lib.rs`"),
    ];
    assert_eq!(
        places("locks", &files),
        [1, 2, 3].map(|line| format!("actors/runtime/src/lib.rs:{line}"))
    );
}

#[test]
fn string_errors_are_reported_outside_tests() {
    let lib = r#"fn a() -> Result<Map<u8, u8>, String> {}
        type B = Option<std::result::Result<(), std::string::String>>;
        impl FromStr for C { type Err = String; }
        #[rtype(result = "Result<(), String>")] struct D;
        fn e() { assert!(Ok::<_, String>(())); }
        fn fine(_: Result<String>) -> Result<Map<u8, String>, Error> {}
        #[cfg(test)] mod tests { type T = Result<(), String>; }"#;
    let files = [("src/lib.rs", lib), ("tests/one.rs", lib)];
    assert_eq!(
        places("errors", &files),
        [1, 2, 3, 4, 5].map(|line| format!("src/lib.rs:{line}"))
    );
}
