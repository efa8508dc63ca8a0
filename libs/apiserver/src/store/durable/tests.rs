//! Tests of disk failures.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use redb::StorageBackend;
use redb::backends::InMemoryBackend;
use serde_json::json;

use super::file::{Opened, initialise, load};
use super::journal::{JOURNAL_BYTES, Journal};
use super::*;
use crate::encryption::Cipher;
use crate::store::change::Change;
use crate::store::packer::Packer;
use crate::store::tests::{WORKS, put_work, sharing, used_bases, work};
use crate::store::{Expect, ObjectKey, Scope, Store, Stored};

/// The files of one store, with fault injection. As a backend, it is the database.
#[derive(Debug, Clone, Default)]
struct Drive {
    inner: Arc<InMemoryBackend>,
    journal: Arc<InMemoryBackend>,
    /// If set, writes succeed during a fault and only the sync fails.
    keeps_writes: bool,
    broken: Arc<AtomicBool>,
    /// A sync blocks while this is locked.
    stall: Arc<tokio::sync::Mutex<()>>,
}

impl Drive {
    fn open(&self) -> Result<Database, redb::DatabaseError> {
        Database::builder().create_with_backend(self.clone())
    }

    #[allow(clippy::unwrap_in_result, reason = "no test expects this to fail")]
    fn load(&self) -> Result<Opened, OpenError> {
        let journal = Self {
            inner: self.journal.clone(),
            ..self.clone()
        };
        let path = Path::new("hub.redb");
        load(
            self.open().unwrap(),
            path,
            &mut Packer::default(),
            &Keyring::default(),
            || Ok(Journal::new(journal)),
        )
    }

    /// Returns the files as a crash would leave them.
    fn copy(&self) -> Self {
        let copy = Self::default();
        for (from, to) in [(&self.inner, &copy.inner), (&self.journal, &copy.journal)] {
            let mut content = vec![0; usize::try_from(from.len().unwrap()).unwrap()];
            from.read(0, &mut content).unwrap();
            to.set_len(content.len() as u64).unwrap();
            to.write(0, &content).unwrap();
        }
        copy
    }

    /// Returns the name and revision of each object.
    fn contents(&self) -> Vec<(String, u64)> {
        let objects = self.load().unwrap().objects.into_values().flatten();
        objects
            .map(|(key, object)| (key.name.to_string(), object.revision))
            .collect()
    }

    fn check(&self) -> io::Result<()> {
        if self.broken.load(Ordering::SeqCst) {
            return Err(io::Error::other("no space left on device"));
        }
        Ok(())
    }
}

impl StorageBackend for Drive {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.inner.read(offset, out)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check()?;
        self.inner.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        if self.stall.try_lock().is_err() {
            drop(self.stall.blocking_lock());
        }
        self.check()?;
        self.inner.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if !self.keeps_writes {
            self.check()?;
        }
        self.inner.write(offset, data)
    }
}

fn empty_disk(drive: &Drive) -> Disk {
    initialise(
        &drive.open().unwrap(),
        1,
        &Cipher::default(),
        std::iter::empty(),
    )
    .unwrap();
    drive.load().unwrap().disk
}

fn store_on(disk: Drive) -> Store {
    let cache = Cache::new(crate::store::tests::LIMITS, 1);
    let durable = spawn_writer(
        empty_disk(&disk),
        PathBuf::from("hub.redb"),
        cache.clone(),
        Keyring::default(),
        move |_| disk.open(),
    );
    Store::new(cache, Some(Box::new(durable)))
}

fn draft(name: &str) -> Stored {
    let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
        "namespace": "a", "name": name, "uid": "u"}});
    Stored::new(value, &[])
}

fn object(name: &str, revision: u64) -> Stored {
    draft(name).at_revision(revision)
}

#[tokio::test]
async fn a_failed_write_is_rolled_back_and_reads_continue() {
    let broken = Arc::new(AtomicBool::new(false));
    let store = store_on(Drive {
        broken: broken.clone(),
        ..Drive::default()
    });
    let maps: Arc<str> = Arc::from("configmaps");
    let key = |name: &str| ObjectKey::new("a", name);
    let put = async |name: &str| store.put(&maps, Expect::Absent, draft(name)).await;
    put("kept").await.unwrap();
    let watch = store
        .watch(&maps, Scope::All, Some(store.revision()), 16)
        .unwrap();

    broken.store(true, Ordering::SeqCst);
    let refused = put("lost").await.unwrap_err();
    let text = refused.to_string();
    assert!(
        text.contains("hub.redb") && text.contains("no space left"),
        "{text}"
    );
    assert!(
        store.get(&maps, &key("lost")).is_none(),
        "nobody sees what was not acknowledged"
    );
    assert!(store.get(&maps, &key("kept")).is_some());
    assert!(watch.events.is_caught_up(), "watches see nothing and go on");
    assert!(
        put("later").await.is_err(),
        "writes are refused for as long as the disk is broken"
    );
    store.close().await;
}

#[test]
fn a_full_queue_refuses_instead_of_waiting() {
    let (queue, _records) = crossbeam_channel::bounded(1);
    let handle = DurableHandle {
        queue: Mutex::new(Some(queue)),
        running: watch::channel(()).1,
        failure: watch::channel(None).1,
    };
    let cache = Cache::new(crate::store::tests::LIMITS, 1);
    let submit = || {
        let write = Write {
            id: change("a", 2).id(),
            expect: Expect::Absent,
            draft: draft("a"),
            removed: false,
        };
        handle.submit(&mut cache.lock(), write).map(drop)
    };
    assert!(submit().is_ok());
    assert!(matches!(submit(), Err(WriteError::Busy)));
    handle.queue.lock().unwrap().take();
    let closed = submit().unwrap_err().to_string();
    assert_eq!(closed, "storage failed: the server is shutting down");
}

#[tokio::test]
async fn writes_resume_when_the_disk_recovers_and_rejected_ones_stay_out() {
    for keeps_writes in [false, true] {
        let disk = Drive {
            keeps_writes,
            ..Drive::default()
        };
        let store = store_on(disk.clone());
        let mut failure = store.failure().unwrap();
        let maps: Arc<str> = Arc::from("configmaps");
        let put = async |name: &str, expect| store.put(&maps, expect, draft(name)).await;
        let kept = put("kept", Expect::Absent).await.unwrap().revision;
        for (name, expect) in [("new", Expect::Absent), ("kept", Expect::Revision(kept))] {
            disk.broken.store(true, Ordering::SeqCst);
            put(name, expect).await.unwrap_err();
            assert!(failure.borrow_and_update().is_some());
            failure.changed().await.unwrap();
            assert!(failure.borrow().is_some(), "the first attempt fails, too");
            disk.broken.store(false, Ordering::SeqCst);
            let recovered = failure.wait_for(Option::is_none);
            tokio::time::timeout(Duration::from_secs(60), recovered)
                .await
                .unwrap()
                .unwrap();
        }
        let later = put("later", Expect::Absent).await.unwrap().revision;
        store.close().await;

        let expected = [("kept".to_owned(), kept), ("later".to_owned(), later)];
        assert_eq!(disk.contents(), expected);
    }
}

#[tokio::test]
async fn a_full_disk_leaves_shared_specs_whole_and_no_base_over() {
    for keeps_writes in [false, true] {
        let disk = Drive {
            keeps_writes,
            ..Drive::default()
        };
        let store = sharing(store_on(disk.clone()));
        let mut failure = store.failure().unwrap();
        let mut expected = Vec::new();
        let mut put = async |namespace: &str, release: u8, value: &str| {
            let stored = put_work(&store, work(namespace, release, value)).await?;
            expected.push(
                work(namespace, release, value)
                    .at_revision(stored.revision)
                    .bytes(),
            );
            Ok::<_, WriteError>(())
        };
        for (namespace, value) in [("a", "any"), ("b", "any"), ("c", "edited")] {
            put(namespace, 1, value).await.unwrap();
        }
        disk.broken.store(true, Ordering::SeqCst);
        let refused = put("a", 2, "any").await.unwrap_err().to_string();
        assert!(refused.contains("no space left"), "{refused}");
        assert_eq!(used_bases(&store), 1);
        disk.broken.store(false, Ordering::SeqCst);
        failure.wait_for(Option::is_none).await.unwrap();
        put("d", 3, "any").await.unwrap();
        assert_eq!(used_bases(&store), 2);
        store.close().await;

        let objects = disk.load().unwrap().objects;
        assert!(objects[WORKS].values().map(|it| it.bytes()).eq(expected));
        assert_eq!(objects[crate::store::specs::SPECS].len(), 2);
    }
}

fn change(name: &str, revision: u64) -> Change {
    Change {
        resource: Arc::from("configmaps"),
        previous: None,
        object: Arc::new(object(name, revision)),
        removed: false,
    }
}

/// Returns a crashed store whose database has `a`, and whose journal has `b`, `c` and `d` in one
/// sector each.
fn crashed() -> Drive {
    let drive = Drive::default();
    let mut disk = empty_disk(&drive);
    for (name, revision) in [("a", 2), ("b", 3), ("c", 4), ("d", 5)] {
        disk.commit(&[change(name, revision)]).unwrap();
    }
    drive.copy()
}

fn names(drive: &Drive) -> String {
    drive.contents().into_iter().map(|(name, _)| name).collect()
}

#[test]
fn every_commit_survives_a_crash_before_and_after_checkpoints() {
    let mut drive = Drive::default();
    let (mut disk, mut expected) = (empty_disk(&drive), std::collections::BTreeMap::new());
    // Forty commits of this size fill the journal three times.
    let data = "x".repeat(JOURNAL_BYTES / 10);
    for revision in 2..42 {
        let name = format!("m{}", revision * 7 % 5);
        let mut value = object(&name, revision).value();
        value["data"] = data.as_str().into();
        let change = Change {
            object: Arc::new(Stored::new(value, &[])),
            removed: revision % 4 == 0,
            ..change(&name, revision)
        };
        disk.commit(std::slice::from_ref(&change)).unwrap();
        match change.stored() {
            Some(_) => expected.insert(name, revision),
            None => expected.remove(&name),
        };
        if revision % 3 == 0 {
            drive = drive.copy();
            assert_eq!(drive.copy().contents(), Vec::from_iter(expected.clone()));
            disk = drive.load().unwrap().disk;
            assert_eq!(disk.revision, revision);
        }
    }
}

#[test]
fn a_torn_last_entry_is_dropped_and_overwritten() {
    let drive = crashed();
    drive.journal.write(2 * 512 + 100, b"torn").unwrap();
    assert_eq!(names(&drive.copy()), "abc");
    let mut disk = drive.load().unwrap().disk;
    disk.commit(&[change("e", 5)]).unwrap();
    assert_eq!(names(&drive.copy()), "abce");
}

#[test]
fn a_damaged_truncated_or_missing_journal_is_refused() {
    type Damage = fn(&InMemoryBackend) -> io::Result<()>;
    let cases: [(Damage, &str); 4] = [
        (|file| file.write(512, b"epoch"), "entry at byte 512"),
        (|file| file.write(100, b"payload"), "entry at byte 0"),
        (|file| file.set_len(1024), "it has 1024 bytes"),
        (|file| file.set_len(0), "it has 0 bytes"),
    ];
    for (damage, expected) in cases {
        let drive = crashed();
        damage(&drive.journal).unwrap();
        let error = drive.load().err().unwrap().to_string();
        for part in [expected, "hub.redb-journal", "restore a backup"] {
            assert!(error.contains(part), "{error}");
        }
    }
}

#[test]
fn a_closed_database_needs_no_journal_and_ignores_that_of_another() {
    let drive = crashed();
    drive.load().unwrap().disk.close().unwrap();
    drive.journal.set_len(0).unwrap();
    assert_eq!(names(&drive), "abcd");

    let restored = Drive {
        journal: crashed().journal,
        ..Drive::default()
    };
    let mut disk = empty_disk(&restored);
    disk.commit(&[change("z", 2)]).unwrap();
    assert_eq!(names(&restored.copy()), "z");
}

#[test]
fn a_rejected_journal_entry_stays_out_after_a_crash() {
    let drive = Drive {
        keeps_writes: true,
        ..crashed()
    };
    let mut disk = drive.load().unwrap().disk;
    drive.broken.store(true, Ordering::SeqCst);
    disk.commit(&[change("e", 6)]).unwrap_err();
    drive.broken.store(false, Ordering::SeqCst);
    disk.recover(|| drive.open(), 0).unwrap();
    assert_eq!(names(&drive.copy()), "abcd");
    assert_eq!(drive.copy().load().unwrap().disk.revision, 6);
}

#[tokio::test]
async fn a_stalled_disk_is_reported_and_its_write_stays_invisible() {
    let disk = Drive::default();
    let store = store_on(disk.clone());
    let mut failure = store.failure().unwrap();
    let put = async |name: &str| store.put(&"maps".into(), Expect::Absent, draft(name)).await;
    let stall = disk.stall.lock().await;
    assert!(futures::FutureExt::now_or_never(put("slow")).is_none());
    failure.wait_for(Option::is_some).await.unwrap();
    assert!(matches!(put("rejected").await, Err(WriteError::Failed(_))));
    assert!(store.list("maps", &Scope::All).0.is_empty());

    drop(stall);
    failure.wait_for(Option::is_none).await.unwrap();
    put("later").await.unwrap();
    assert_eq!(store.list("maps", &Scope::All).0.len(), 2);
}
