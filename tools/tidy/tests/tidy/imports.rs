//! What counts as a dependency between files.

use crate::fixture::{findings, places};

const LIB: &str = "#[macro_use] mod b; mod a; mod c; pub use b::{B as Renamed, b}; pub use c::*;";
const B: &str = "
    use crate::a::A;
    pub struct B;
    pub enum Kind { One }
    pub const LIMIT: u8 = 1;
    pub fn b() {}
    fn private() {}
    impl A { pub fn method(&self) {} }
    macro_rules! shout { () => {} }
    generate!(Generated);
";

/// Module `b` depends on module `a`. Returns whether this code in `a` closes the cycle.
fn closes_cycle(code: &str) -> bool {
    let a = format!("pub struct A; {code}");
    let c = "pub use crate::b::*; pub use crate::*; pub use std::fmt::Debug;";
    let files = [
        ("src/lib.rs", LIB),
        ("src/a.rs", &a),
        ("src/b.rs", B),
        ("src/c.rs", c),
    ];
    let found = places("imports", &files);
    assert!(
        found.is_empty() || found == ["src/a.rs:1", "src/b.rs:2"],
        "{code}: {found:?}"
    );
    !found.is_empty()
}

#[test]
fn naming_an_item_is_a_dependency() {
    for code in [
        "use crate::b::B;",
        "use super::{b::{B as _}};",
        "use crate::Renamed;",
        "use crate::Kind;",
        "use crate::b::Kind::*;",
        "use crate::b::Generated;",
        "use crate::b::{self as other}; type T = Vec<other::B>;",
        "use crate::b::*; fn f(x: u8) { match x { LIMIT => {} } }",
        "use crate::b::*; fn f() { let b = b(); }",
        "use crate::b::*; fn f() { g(|b| b); b(); }",
        "pub use crate::b::B; fn f(_: B) {}",
        "fn f() { crate::b(); }",
        "fn f() { use crate::c; c::Kind::One; }",
        "mod inner { use super::super::b::B; }",
        "fn f() { assert!(crate::b::LIMIT > 0); }",
        "fn f() { json!({ \"key\": crate::b::LIMIT }); }",
        "use crate::b::*; fn f() { format!(\"{LIMIT:?}\"); }",
        "fn f() { shout!(); }",
        "macro_rules! m { () => { $crate::b::B } }",
        "struct S { #[serde(default = \"crate::b::b\")] x: u8 }",
        "struct S { #[arg(value_parser = crate::b::b)] x: u8 }",
        "impl A { fn f(&self) { self.method(); } }",
        "impl A { fn f(&self) { warn!(x = %self.method()); } }",
        "fn f() { A::method(&A); }",
        "#[cfg(not(test))] use crate::b::B;",
        "#[cfg(any(test, unix))] use crate::b::B;",
    ] {
        assert!(closes_cycle(code), "{code}");
    }
}

#[test]
fn re_exports_tests_and_other_meanings_of_a_name_are_not_dependencies() {
    for code in [
        "pub use crate::b::B;",
        "pub(crate) use crate::b::*;",
        "use crate::c::Debug;",
        "#[cfg(test)] mod tests { use crate::b::B; }",
        "#[cfg(all(unix, test))] mod tests;",
        "impl A { #[cfg(test)] fn f(_: crate::b::B) {} }",
        "/** [`crate::b::B`] */ const S: &str = \"crate::b::B\";",
        "use crate::b::*; struct B; fn f(_: B) {}",
        "use crate::b::*; fn f<B>(b: B) { g(b); warn!(%b, b = x.b()); }",
        "use crate::b::*; use other::*; fn f() { private(); }",
        "use crate::*; type T = ::b::B;",
    ] {
        assert!(!closes_cycle(code), "{code}");
    }
}

#[test]
fn only_the_edges_of_a_cycle_are_reported_with_their_names() {
    let files = [
        ("src/lib.rs", "mod a; use a::A;"),
        ("src/a/mod.rs", "mod b; mod c;\npub struct A(b::B);"),
        ("src/a/b.rs", "pub struct B(super::c::C, super::c::D);"),
        ("src/a/c.rs", "pub struct C(super::A); pub struct D;"),
    ];
    assert_eq!(
        findings("imports", &files),
        [
            "src/a/b.rs:1: cycle of 3 files: uses src/a/c.rs (C, D)",
            "src/a/c.rs:1: cycle of 3 files: uses src/a/mod.rs (A)",
            "src/a/mod.rs:2: cycle of 3 files: uses src/a/b.rs (B)",
        ]
    );
}

#[test]
fn every_kind_of_target_is_checked() {
    let manifest = "
        package = { name = 'fixture', autobenches = false }
        bench = [{ name = 'declared' }, { name = 'moved', path = 'other/moved.rs' }]";
    for (root, expected) in [
        ("src/main.rs", 2),
        ("src/bin/tool.rs", 2),
        ("tests/one.rs", 2),
        ("tests/many/main.rs", 2),
        ("examples/one.rs", 2),
        ("benches/declared.rs", 2),
        ("other/moved.rs", 2),
        ("benches/undeclared.rs", 0),
    ] {
        let up = "../".repeat(root.matches('/').count());
        let code = format!("#[path = \"{up}support/mod.rs\"] mod support;");
        let files = [
            ("Cargo.toml", manifest),
            ("other/moved.rs", ""),
            (root, &code),
            ("support/mod.rs", "mod b; struct A(b::B);"),
            ("support/b.rs", "pub struct B(super::A);"),
        ];
        assert_eq!(findings("imports", &files).len(), expected, "{root}");
    }
}

#[test]
fn unreadable_code_fails_the_check() {
    for (file, place) in [
        (("src/lib.rs", "\nfn 1() {}"), "src/lib.rs:2"),
        (("src/lib.rs", "mod missing;"), "src/missing.rs:1"),
        (("src/lib.rs", "mod lib;"), "src/lib.rs:1"),
        (("Cargo.toml", "["), "Cargo.toml:1"),
    ] {
        assert_eq!(places("imports", &[file]), [place]);
    }
}
