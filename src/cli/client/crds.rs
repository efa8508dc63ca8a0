//! `muster crds`.

use std::process::ExitCode;

use clap::ValueEnum;

use muster_ctl::exit::{FAILED, fail};
use muster_ctl::output::show;

/// Which CRDs to print.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(in crate::cli) enum CrdSet {
    /// CRDs for the hub.
    Hub,
    /// CRDs for a spoke.
    Spoke,
    /// Additional CRDs for watch rules.
    Rules,
    /// All CRDs.
    All,
}

pub(super) fn print(set: CrdSet) -> ExitCode {
    let crds = match set {
        CrdSet::Hub => muster_api::crds::hub(),
        CrdSet::Spoke => muster_api::crds::spoke(),
        CrdSet::Rules => muster_api::crds::rules(),
        CrdSet::All => muster_api::crds::all(),
    };
    match muster_api::crds::to_yaml_stream(&crds) {
        Ok(yaml) => show(yaml),
        Err(error) => fail(FAILED, &error),
    }
}
