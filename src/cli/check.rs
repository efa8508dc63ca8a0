//! `muster check`: says what is wrong with an installation, and what to do about it.

use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::agent::AgentArgs;
use crate::daemon::checks::{
    Report, check_agents, check_data_dir, check_hub, check_machine, check_route,
};
use crate::daemon::{self, Roles};
use muster_ctl::access::HubArgs;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::output::{Output, document, print_line};
use muster_settings::HubApi;

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    #[command(subcommand)]
    side: Side,
    /// Output format.
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
}

#[derive(Debug, Subcommand)]
enum Side {
    /// Check a hub: its API, CRDs, rights, disk and limits, and the health of its clusters.
    Hub(HubArgs),
    /// Check the settings of an agent against its clusters, its hub and its broker.
    ///
    /// Pass the same flags as to `muster agent`.
    Agent(Box<AgentArgs>),
}

impl CheckArgs {
    pub(super) fn run(self) -> ExitCode {
        muster_ctl::progress::enable();
        finish(daemon::block_on(async {
            let mut report = Report::default();
            match &self.side {
                Side::Hub(args) => Box::pin(hub(args, &mut report)).await,
                Side::Agent(args) => Box::pin(agent(args, &mut report)).await,
            }
            let shown = match self.output {
                Some(output @ (Output::Json | Output::Yaml)) => {
                    document(&report, "the checks", output).and_then(print_line)
                }
                None | Some(Output::Wide) => report.lines().into_iter().try_for_each(print_line),
            };
            // A closed pipe must not hide a failure.
            match report.failures() {
                (0, _) => shown,
                (failed, all) => Err(CommandError::Incomplete(format!(
                    "{failed} of {all} checks failed"
                ))),
            }
        }))
    }
}

async fn hub(args: &HubArgs, report: &mut Report) {
    // Invalid settings are reported below, because they also locate the hub.
    let settings = args.settings().ok().flatten();
    if let Some(settings) = &settings {
        check_data_dir(settings, report);
    }
    match args.client().await {
        Ok(client) => check_hub(client, settings.as_ref(), report).await,
        Err(error) => report.fail(
            "hub API",
            error,
            "pass the hub's settings with --config, or a kubeconfig",
        ),
    }
    if let Ok(config) = args.client_config().await {
        check_route("hub", muster_kubeclient::route(&config), report);
    }
    if settings.is_some() {
        check_machine(settings.as_ref(), report);
    }
}

async fn agent(args: &AgentArgs, report: &mut Report) {
    let hint = "docs/settings.md describes every key";
    let settings = match args.settings().map(|(settings, _)| settings) {
        Ok(settings) if settings.clusters.is_empty() => {
            let hint =
                "pass the agent's settings with --config, and in a pod its --spoke-cluster-name";
            return report.fail("settings", "no cluster is configured", hint);
        }
        Ok(settings) => settings,
        Err(error) => return report.fail("settings", error, hint),
    };
    settings.proxy.install();
    match daemon::preflight(&args.unchecked_sources(), &settings, Roles::Agents).await {
        Ok(()) => report.ok("settings", "valid"),
        Err(error) => report.fail("settings", error, hint),
    }
    check_machine(None, report);
    // These are the settings of `muster run`.
    let hub = &settings.hub;
    let has_hub = hub.api == HubApi::Embedded && hub.data_dir.is_some() && hub.kubeconfig.is_none();
    check_agents(&settings, has_hub, report).await;
}
