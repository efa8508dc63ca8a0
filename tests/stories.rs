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

    pub(crate) mod agents;
    pub(crate) mod api_semantics;
    pub(crate) mod applications;
    pub(crate) mod benches;
    pub(crate) mod charts;
    pub(crate) mod clients;
    pub(crate) mod conformance;
    pub(crate) mod containers;
    pub(crate) mod embedded_hub;
    pub(crate) mod events;
    pub(crate) mod fleet;
    pub(crate) mod full_disk;
    pub(crate) mod gauges;
    pub(crate) mod health;
    pub(crate) mod hub_lease;
    pub(crate) mod installing;
    pub(crate) mod joining;
    pub(crate) mod large_works;
    pub(crate) mod living;
    pub(crate) mod networks;
    pub(crate) mod operator;
    pub(crate) mod parts;
    pub(crate) mod prometheus;
    pub(crate) mod promises;
    pub(crate) mod queries;
    pub(crate) mod recipes;
    pub(crate) mod rollouts;
    pub(crate) mod soak;
    pub(crate) mod store_identity;
    pub(crate) mod stores;
    pub(crate) mod teams;
    pub(crate) mod test_bed;
    pub(crate) mod tools;
    pub(crate) mod upgrading;
    pub(crate) mod watch_rules;
    pub(crate) mod watching;
}

fn main() -> anyhow::Result<ExitCode> {
    // Only for `tests/run --all`. These build other programs, or run for long.
    let slow = support::runs_all().then(|| {
        [
            stories::benches::stories(),
            stories::containers::manual::slow_stories(),
            stories::installing::artifacts::stories(),
            stories::installing::image::stories(),
            stories::soak::stories(),
            stories::installing::systemd::stories(),
        ]
    });
    let subjects = [
        // These have the longest stories, which would keep the run waiting at its end.
        stories::containers::manual::stories(),
        stories::operator::stories(),
        stories::charts::stories(),
        stories::fleet::stories(),
        stories::applications::stories(),
        stories::watching::stories(),
        stories::networks::stories(),
        stories::teams::stories(),
        stories::queries::stories(),
        stories::upgrading::stories(),
        stories::living::stories(),
        stories::health::stories(),
        stories::rollouts::selection::stories(),
        stories::store_identity::stories(),
        stories::test_bed::stories(),
        stories::agents::agent_flags::stories(),
        stories::agents::pace::stories(),
        stories::api_semantics::stories(),
        stories::agents::bundles::stories(),
        stories::installing::chart::stories(),
        stories::clients::stories(),
        stories::tools::commands::stories(),
        stories::conformance::stories(),
        stories::installing::crd_updates::stories(),
        stories::installing::crds::stories(),
        stories::tools::dashboard::stories(),
        stories::tools::demo::stories(),
        stories::tools::docs::stories(),
        stories::tools::examples::stories(),
        stories::installing::backups::stories(),
        stories::installing::defaults::stories(),
        stories::installing::deploy::stories(),
        stories::embedded_hub::stories(),
        stories::events::stories(),
        stories::tools::explain_command::stories(),
        stories::full_disk::stories(),
        stories::gauges::stories(),
        stories::rollouts::guarded::stories(),
        stories::hub_lease::stories(),
        stories::joining::stories(),
        stories::tools::kubectl::stories(),
        stories::installing::mosquitto::stories(),
        stories::installing::oldest::stories(),
        stories::parts::stories(),
        stories::prometheus::stories(),
        stories::promises::stories(),
        stories::recipes::stories(),
        stories::rollouts::offline::stories(),
        stories::rollouts::reasons::stories(),
        stories::agents::reload::stories(),
        stories::rollouts::replica_sets::stories(),
        stories::installing::rights::stories(),
        stories::rollouts::rollout::stories(),
        stories::rollouts::rollout_command::stories(),
        stories::tools::reading::stories(),
        stories::tools::status_command::stories(),
        // Late, because their shared node runs until the end.
        stories::containers::stories(),
        stories::stores::stories(),
        stories::agents::strategies::stories(),
        stories::watch_rules::stories(),
        stories::agents::works::stories(),
    ];
    let all = slow.into_iter().flatten().chain(subjects);
    support::run(all.flatten().collect())
}
