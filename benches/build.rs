//! Sets the variables that cargo sets only for tests, because the benches share `tests/support`.

use std::path::PathBuf;

fn main() {
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets it"));
    let mut folders = out.ancestors().skip_while(|it| !it.ends_with("build"));
    let profile = folders.nth(1).expect("build is in the folder of a profile");
    println!(
        "cargo::rustc-env=CARGO_BIN_EXE_muster={}/muster",
        profile.display()
    );
    println!("cargo::rustc-env=CARGO_TARGET_TMPDIR={}", out.display());
    println!("cargo::rerun-if-changed=build.rs");
}
