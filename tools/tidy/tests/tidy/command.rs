//! The command line.

use std::process::Command;

use crate::fixture::checkout;

/// Runs the program on a package with a string as an error. Returns its exit code and output.
fn run(args: &[&str]) -> (i32, String) {
    let root = checkout(&[("src/lib.rs", "type A = Result<(), String>;")]);
    let output = Command::new(env!("CARGO_BIN_EXE_muster-tidy"))
        .args(args)
        .current_dir(&root)
        .output()
        .unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn the_exit_code_distinguishes_findings_from_usage_errors() {
    assert_eq!(run(&["modules", "locks"]), (0, String::new()));
    let (code, output) = run(&[]);
    assert_eq!(code, 1);
    assert!(output.starts_with("src/lib.rs:1: String"), "{output}");
    assert_eq!(run(&["unknown"]).0, 2);
}
