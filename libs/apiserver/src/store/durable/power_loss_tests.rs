//! Cuts the power at a random operation. Each sector that was not synced is then kept or lost.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;

use super::journal::JOURNAL_BYTES;
use super::simulated::open;
use super::{DiskFault, SimulatedDisk};
use crate::store::tests::{LIMITS, WORKS, put_work, sharing, used_bases, work};
use crate::store::{Limits, ObjectKey, Scope, Store, Stored};

const OUTAGES: usize = 40;
const ROOMY: Limits = Limits {
    object_bytes: 1 << 30,
    ..LIMITS
};

/// What the disk must have after an outage.
#[derive(Default)]
struct Expected {
    /// Each whole object, with its resource version.
    acknowledged: BTreeMap<ObjectKey, Bytes>,
    /// That of the last acknowledged write.
    revision: u64,
    /// The write that was under way, which may or may not have happened, and whether it removes.
    attempted: Option<(Stored, bool)>,
}

/// Returns a work with a shared spec, or an object that may be large enough to cause a checkpoint.
fn random_draft(random: &mut StdRng) -> Stored {
    let place = format!("n{}", random.random_range(0..4));
    if random.random_bool(0.5) {
        let value = ["any", place.as_str()][random.random_range(0..2)];
        return work(&place, random.random_range(0..3), value);
    }
    let bytes = [10, 3_000, JOURNAL_BYTES / 5][random.random_range(0..3)];
    let object = json!({"apiVersion": "v1", "kind": "Work", "data": "x".repeat(bytes),
        "metadata": {"namespace": place, "name": "plain", "uid": "u"}});
    Stored::new(object, &[])
}

impl Expected {
    /// Returns whether a store that has just been opened has the right objects.
    fn is_in(&mut self, store: &Store) -> bool {
        if let Some((draft, removes)) = self.attempted.take() {
            let key = draft.key.clone();
            match store.get(WORKS, &key) {
                None if removes => drop(self.acknowledged.remove(&key)),
                Some(found) if !removes => {
                    let whole = draft.at_revision(found.revision).bytes();
                    if found.revision > self.revision && found.bytes() == whole {
                        self.acknowledged.insert(key, whole);
                    }
                }
                _ => {}
            }
        }
        let (objects, _) = store.list(WORKS, &Scope::All);
        let found = objects.iter().map(|it| (it.key.clone(), it.bytes()));
        found.eq(self.acknowledged.clone())
    }

    async fn write_until_the_outage(
        &mut self,
        store: &Store,
        device: &SimulatedDisk,
        random: &mut StdRng,
    ) {
        loop {
            let draft = random_draft(random);
            let (key, copy) = (draft.key.clone(), draft.unlinked());
            let removed = store.get(WORKS, &key).filter(|_| random.random_bool(0.2));
            let outcome = match &removed {
                Some(old) => store.remove(&WORKS.into(), old.revision, draft).await,
                None => put_work(store, draft).await,
            };
            let Ok(stored) = outcome else {
                assert!(device.has_stopped(), "{outcome:?}");
                self.attempted = Some((copy, removed.is_some()));
                return;
            };
            self.revision = stored.revision;
            if removed.is_some() {
                self.acknowledged.remove(&key);
            } else {
                assert_eq!(stored.is_outlined(), &*key.name == "web");
                let whole = copy.at_revision(stored.revision).bytes();
                self.acknowledged.insert(key, whole);
            }
            if !device.has_stopped() {
                used_bases(store);
            }
        }
    }
}

fn survive(seed: u64) {
    let (mut random, device) = (StdRng::seed_from_u64(seed), SimulatedDisk::default());
    open(&device).unwrap();

    let mut expected = Expected::default();
    for outage in 0..OUTAGES {
        device.set_fault(Some(DiskFault::StopAfter(random.random_range(0..80))));
        match Store::simulated(ROOMY, &device).map(sharing) {
            Err(error) => assert!(
                device.has_stopped(),
                "seed {seed}, outage {outage}: {error}"
            ),
            Ok(store) => {
                assert!(expected.is_in(&store), "seed {seed}, outage {outage}");
                // Its end also ends the store's attempts to recover.
                let mut builder = tokio::runtime::Builder::new_current_thread();
                let runtime = builder.enable_time().build().unwrap();
                runtime.block_on(expected.write_until_the_outage(&store, &device, &mut random));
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
