//! The short form of the simulation. `tests/simulate` is the long one.

#![cfg(target_os = "linux")]

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

fn simulate(args: &[&str]) -> Result<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_muster-simulation"))
        .args(args)
        .output()?;
    let (stdout, stderr) = (
        String::from_utf8(output.stdout)?,
        String::from_utf8(output.stderr)?,
    );
    ensure!(output.status.success(), "{args:?}: {stdout}{stderr}");
    Ok(stdout)
}

#[test]
fn the_first_seeds_keep_all_invariants() -> Result<()> {
    let output = simulate(&["search", "--seeds", "40"])?;
    let mut counts = output.split(", ");
    let rollbacks = counts.find_map(|it| it.strip_suffix(" with a rollback")?.parse::<u32>().ok());
    ensure!(rollbacks >= Some(4), "too few seeds roll back: {output}");
    Ok(())
}

#[test]
fn a_seed_gives_the_same_writes_at_the_same_times() -> Result<()> {
    for seed in ["1", "2", "3"] {
        let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("plan-{seed}.json"));
        std::fs::write(&file, simulate(&["plan", seed])?)?;
        let replay = || simulate(&["replay", &file.to_string_lossy()]);
        assert_eq!(replay()?, replay()?, "seed {seed}");
    }
    Ok(())
}

#[test]
fn the_plans_that_once_failed_pass() -> Result<()> {
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/regressions"))? {
        simulate(&["replay", &file?.path().to_string_lossy()])?;
    }
    Ok(())
}

#[test]
fn the_defects_can_still_be_planted() -> Result<()> {
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    simulate(&[
        "plant",
        sources,
        concat!(env!("CARGO_TARGET_TMPDIR"), "/planted"),
    ])
    .map(drop)
}
