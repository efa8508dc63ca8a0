//! Cuts the power at a random operation. Each sector that was not synced is then kept or lost.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use redb::{Database, StorageBackend};
use serde_json::json;

use super::file::{Opened, initialise, load};
use super::journal::{JOURNAL_BYTES, Journal};
use crate::store::Stored;
use crate::store::change::Change;
use crate::store::packer::Packer;

const SECTOR_BYTES: usize = 512;
const OUTAGES: usize = 40;

#[derive(Debug, Default)]
struct Content {
    /// What a read sees.
    cached: Vec<u8>,
    synced: Vec<u8>,
}

#[derive(Debug, Clone, Default)]
struct File {
    content: Arc<Mutex<Content>>,
    /// The writes and syncs until the process stops. Both files share it.
    operations_left: Arc<AtomicI64>,
}

impl File {
    #[allow(clippy::unwrap_in_result, reason = "no test panics with the lock")]
    fn change(&self, change: impl FnOnce(&mut Content)) -> io::Result<()> {
        if self.operations_left.fetch_sub(1, Relaxed) <= 0 {
            return Err(io::Error::other("the process has stopped"));
        }
        change(&mut self.content.lock().unwrap());
        Ok(())
    }

    fn lose_power(&self, random: &mut StdRng) {
        let Content { cached, synced } = &mut *self.content.lock().unwrap();
        if random.random() {
            synced.resize(cached.len(), 0);
        }
        let kept_share = [0.0, 0.5, 0.95][random.random_range(0..3)];
        for (old, new) in synced
            .chunks_exact_mut(SECTOR_BYTES)
            .zip(cached.chunks_exact(SECTOR_BYTES))
        {
            if old != new && random.random_bool(kept_share) {
                old.copy_from_slice(new);
            }
        }
        cached.clone_from(synced);
    }
}

#[allow(
    clippy::unwrap_in_result,
    reason = "offsets fit, and no test panics with the lock"
)]
impl StorageBackend for File {
    fn len(&self) -> io::Result<u64> {
        Ok(self.content.lock().unwrap().cached.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (content, start) = (
            self.content.lock().unwrap(),
            usize::try_from(offset).unwrap(),
        );
        let bytes = content.cached.get(start..start + out.len());
        out.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(|it| {
            let mut resized = vec![0; usize::try_from(len).unwrap()];
            let kept = resized.len().min(it.cached.len());
            resized[..kept].copy_from_slice(&it.cached[..kept]);
            it.cached = resized;
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.change(|it| it.synced.clone_from(&it.cached))
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap();
        self.change(|it| it.cached[start..][..data.len()].copy_from_slice(data))
    }
}

/// The revision of each object.
type Revisions = BTreeMap<String, u64>;

fn open(database: &File, journal: &File) -> Result<Opened, Box<dyn std::error::Error>> {
    let mut database = Database::builder().create_with_backend(database.clone())?;
    database.check_integrity()?;
    let journal = || Ok(Journal::new(journal.clone()));
    Ok(load(
        database,
        Path::new("hub.redb"),
        &mut Packer::default(),
        journal,
    )?)
}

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
    let (mut random, database) = (StdRng::seed_from_u64(seed), File::default());
    let operations_left = &database.operations_left;
    let journal = File {
        content: Arc::default(),
        ..database.clone()
    };
    operations_left.store(i64::MAX, Relaxed);
    let empty = Database::builder().create_with_backend(database.clone());
    initialise(&empty.unwrap(), 1, std::iter::empty()).unwrap();

    // They differ by the commit that was under way, which may or may not have happened.
    let (mut acknowledged, mut attempted) = (Revisions::new(), Revisions::new());
    for outage in 0..OUTAGES {
        operations_left.store(random.random_range(0..80), Relaxed);
        match open(&database, &journal) {
            Err(error) => assert!(
                operations_left.load(Relaxed) < 0,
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
            database.lose_power(&mut random);
            journal.lose_power(&mut random);
        }
    }
}

#[test]
fn no_acknowledged_commit_is_lost_with_the_power() {
    let seeds = std::env::var("MUSTER_POWER_LOSS_SEEDS").map_or(3, |it| it.parse().unwrap());
    (0..seeds).for_each(survive);
}
