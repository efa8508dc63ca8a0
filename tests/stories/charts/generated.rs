//! Turns a seed into a chart and its life. Nothing but the seed decides them.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use super::chart::{BEFORE_CREATION, Chart, FAILED, Hook, Kind, Release, SUCCEEDED};
use super::step::Step;

const EVENTS: [&str; 8] = [
    "pre-install",
    "post-install",
    "pre-upgrade",
    "post-upgrade",
    "pre-rollback",
    "post-rollback",
    "pre-delete",
    "post-delete",
];
/// The name of the Job that fails in the last upgrade. Those of the others sort on both sides.
const FAILING: &str = "migrate";

pub(super) struct Life {
    pub(super) chart: Chart,
    pub(super) steps: Vec<Step>,
}

impl Life {
    pub(super) fn new(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let chart = chart(rng);
        let first = Release::good(1);
        let mut steps = vec![
            if rng.random_bool(0.3) {
                Step::InstallWithHelm(first)
            } else {
                Step::Apply(first)
            },
            Step::Again,
            Step::Apply(Release::good(2)),
            Step::Undo,
            Step::Apply(Release::good(3)),
        ];
        let (hook, workload) = (
            Release::with_failing_hook(4, FAILING),
            Release::with_failing_workload(4),
        );
        steps.extend(match rng.random_range(0..4) {
            0 => vec![Step::ApplyAndRollBack(hook)],
            1 => vec![Step::Apply(hook), Step::Undo],
            2 => vec![Step::Apply(workload), Step::Undo],
            _ => vec![Step::Apply(workload), Step::Abort],
        });
        steps.insert(rng.random_range(2..steps.len()), Step::Restart);
        steps.push(Step::Uninstall);
        Self { chart, steps }
    }
}

/// Each event has at least one hook.
fn chart(rng: &mut StdRng) -> Chart {
    let mut events = EVENTS;
    events.shuffle(rng);
    let mut names = ["a", "b", "c", "d", "w", "x", "y", "z"];
    names.shuffle(rng);
    let mut hooks = Vec::new();
    for (event, name) in events.into_iter().zip(names) {
        let mut events = vec![event];
        let more = EVENTS.choose(rng).filter(|it| **it != event);
        events.extend(more.filter(|_| rng.random_bool(0.6)));
        let kind = if rng.random_bool(0.6) {
            Kind::Job
        } else {
            Kind::ConfigMap
        };
        let hook = Hook::new(kind, name, &events.join(","));
        // A hook that has left never returns, since only Helm would still have its object.
        hooks.push(match rng.random_range(0..6) {
            0 => hook.versions(1..=2),
            1 => hook.versions(3..=4),
            _ => hook,
        });
    }
    let upgrades = ["pre-upgrade", "post-upgrade", "pre-upgrade,post-upgrade"];
    let events = upgrades.choose(rng).copied().unwrap_or_default();
    hooks.push(Hook::new(Kind::Job, FAILING, events));
    for hook in &mut hooks {
        hook.weight = rng.random_range(-1..=1);
        let policies = [BEFORE_CREATION, SUCCEEDED, FAILED].into_iter();
        hook.policies = policies.filter(|_| rng.random_bool(0.35)).collect();
    }
    if rng.random_bool(0.5) {
        hooks.push(Hook::new(Kind::Secret, "login", "pre-install"));
    }
    Chart {
        hooks,
        has_storage: false,
    }
}
