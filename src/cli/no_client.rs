//! Replaces `client::dispatch` in builds without the `client` feature.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Command, Subcommand};

use crate::features::Feature;
use muster_ctl::exit::{USAGE_ERROR, fail};

const OTHER_NAMES: [&str; 27] = [
    "accept",
    "apply",
    "backup",
    "ca",
    "clusters",
    "completions",
    "crds",
    "delete",
    "detach",
    "diff",
    "events",
    "explain",
    "get",
    "init",
    "kept",
    "kubeconfig",
    "logs",
    "man",
    "reference",
    "restore",
    "rollout",
    "schema",
    "store",
    "team",
    "token",
    "uninstall",
    "upgrade",
];

// Accepts every client command with any arguments, so that the error can name the feature.
#[derive(Debug, Subcommand)]
pub(super) enum ClientCommand {
    #[command(name = "status", aliases = OTHER_NAMES, hide = true, disable_help_flag = true)]
    Any {
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
}

impl ClientCommand {
    pub(super) const fn required_feature(&self) -> (&'static str, Feature) {
        match self {
            Self::Any { .. } => ("this command", Feature::Client),
        }
    }

    pub(super) fn run(self, _: fn() -> Command) -> ExitCode {
        let (name, feature) = self.required_feature();
        fail(USAGE_ERROR, &feature.missing(name))
    }
}
