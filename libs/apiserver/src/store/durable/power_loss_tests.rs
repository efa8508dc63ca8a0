//! Cuts the power at a random operation. Each sector that was not synced is then kept or lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;

use super::file::Opened;
use super::journal::JOURNAL_BYTES;
use super::simulated::open;
use super::{DiskFault, SimulatedDisk};
use crate::store::Stored;
use crate::store::change::Change;

const OUTAGES: usize = 40;

/// The revision of each object.
type Revisions = BTreeMap<String, u64>;

/// Returns a change, which is occasionally large enough to cause a checkpoint.
fn random_change(random: &mut StdRng, revision: u64) -> Change {
    let bytes = [10, 10, 3_000, 3_000, JOURNAL_BYTES / 5][random.random_range(0..5)];
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": "x".repeat(bytes),
        "metadata": {"namespace": "a", "name": format!("m{}", random.random_range(0..4)), "uid": "u"}});
    Change {
        resource: "configmaps".into(),
        previous: None,
        object: Arc::new(Stored::new(object, &[]).at_revision(revision)),
        removed: random.random_bool(0.2),
    }
}

fn survive(seed: u64) {
    let (mut random, device) = (StdRng::seed_from_u64(seed), SimulatedDisk::default());
    open(&device).unwrap();

    // They differ by the commit that was under way, which may or may not have happened.
    let (mut acknowledged, mut attempted) = (Revisions::new(), Revisions::new());
    for outage in 0..OUTAGES {
        device.set_fault(Some(DiskFault::StopAfter(random.random_range(0..80))));
        match open(&device) {
            Err(error) => assert!(
                device.has_stopped(),
                "seed {seed}, outage {outage}: {error}"
            ),
            Ok(Opened { mut disk, objects }) => {
                let objects = objects.into_values().flatten();
                let found: Revisions = objects
                    .map(|(key, it)| (key.name.to_string(), it.revision))
                    .collect();
                assert!(
                    found == acknowledged || found == attempted,
                    "seed {seed}, outage {outage}: {found:?} instead of {acknowledged:?}"
                );
                attempted = found;
                loop {
                    acknowledged.clone_from(&attempted);
                    let change = random_change(&mut random, disk.revision + 1);
                    let name = change.object.key.name.to_string();
                    match change.stored() {
                        Some(object) => attempted.insert(name, object.revision),
                        None => attempted.remove(&name),
                    };
                    if disk.commit(&[change]).is_err() {
                        break;
                    }
                }
            }
        }
        // A process that is only killed leaves its unsynced writes for the next one.
        if random.random_bool(0.7) {
            device.lose_power(&mut random);
        }
    }
}

#[test]
fn no_acknowledged_commit_is_lost_with_the_power() {
    let seeds = std::env::var("MUSTER_POWER_LOSS_SEEDS").map_or(3, |it| it.parse().unwrap());
    (0..seeds).for_each(survive);
}
