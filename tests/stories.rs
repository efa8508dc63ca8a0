//! End-to-end tests, called stories, against real and embedded servers.
//!
//! Each subject has a file or folder under `stories/`. `tests/README.md` explains how they run and
//! what is skipped when a part is missing.

use std::process::ExitCode;

mod support;

/// The subjects.
mod stories {
    #[macro_use]
    mod macros;

    pub(crate) mod agent_flags;
    pub(crate) mod api_semantics;
    pub(crate) mod applications;
    pub(crate) mod benches;
    pub(crate) mod bundles;
    pub(crate) mod chart;
    pub(crate) mod clients;
    pub(crate) mod commands;
    pub(crate) mod conformance;
    pub(crate) mod crds;
    pub(crate) mod dashboard;
    pub(crate) mod demo;
    pub(crate) mod deploy;
    pub(crate) mod docs;
    pub(crate) mod embedded_hub;
    pub(crate) mod events;
    pub(crate) mod explain_command;
    pub(crate) mod full_disk;
    pub(crate) mod gauges;
    pub(crate) mod guarded;
    pub(crate) mod health;
    pub(crate) mod hub_lease;
    pub(crate) mod image;
    pub(crate) mod joining;
    pub(crate) mod kubectl;
    pub(crate) mod living;
    pub(crate) mod mosquitto;
    pub(crate) mod networks;
    pub(crate) mod parts;
    pub(crate) mod prometheus;
    pub(crate) mod promises;
    pub(crate) mod reasons;
    pub(crate) mod reload;
    pub(crate) mod replica_sets;
    pub(crate) mod rights;
    pub(crate) mod rollout;
    pub(crate) mod rollout_command;
    pub(crate) mod selection;
    pub(crate) mod soak;
    pub(crate) mod status_command;
    pub(crate) mod store_identity;
    pub(crate) mod stores;
    pub(crate) mod strategies;
    pub(crate) mod systemd;
    pub(crate) mod test_bed;
    pub(crate) mod watch_rules;
    pub(crate) mod watching;
    pub(crate) mod works;
}

fn main() -> anyhow::Result<ExitCode> {
    // Only for `tests/run --all`. These build other programs, or run for long.
    let slow = support::runs_all().then(|| {
        [
            stories::benches::stories(),
            stories::image::stories(),
            stories::soak::stories(),
            stories::systemd::stories(),
        ]
    });
    let subjects = [
        // These have the longest stories, which would keep the run waiting at its end.
        stories::applications::stories(),
        stories::watching::stories(),
        stories::networks::stories(),
        stories::living::stories(),
        stories::health::stories(),
        stories::selection::stories(),
        stories::store_identity::stories(),
        stories::test_bed::stories(),
        stories::agent_flags::stories(),
        stories::api_semantics::stories(),
        stories::bundles::stories(),
        stories::chart::stories(),
        stories::clients::stories(),
        stories::commands::stories(),
        stories::conformance::stories(),
        stories::crds::stories(),
        stories::dashboard::stories(),
        stories::demo::stories(),
        stories::docs::stories(),
        stories::deploy::stories(),
        stories::embedded_hub::stories(),
        stories::events::stories(),
        stories::explain_command::stories(),
        stories::full_disk::stories(),
        stories::gauges::stories(),
        stories::guarded::stories(),
        stories::hub_lease::stories(),
        stories::joining::stories(),
        stories::kubectl::stories(),
        stories::mosquitto::stories(),
        stories::parts::stories(),
        stories::prometheus::stories(),
        stories::promises::stories(),
        stories::reasons::stories(),
        stories::reload::stories(),
        stories::replica_sets::stories(),
        stories::rights::stories(),
        stories::rollout::stories(),
        stories::rollout_command::stories(),
        stories::status_command::stories(),
        stories::stores::stories(),
        stories::strategies::stories(),
        stories::watch_rules::stories(),
        stories::works::stories(),
    ];
    let all = slow.into_iter().flatten().chain(subjects);
    support::run(all.flatten().collect())
}
