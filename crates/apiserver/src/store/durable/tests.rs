//! Tests of disk failures.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redb::StorageBackend;
use redb::backends::InMemoryBackend;
use serde_json::json;

use super::file::{initialise, load};
use super::*;
use crate::store::change::Change;
use crate::store::{Expect, ObjectKey, Scope, Store, Stored};

/// A disk with fault injection.
#[derive(Debug, Clone, Default)]
struct Disk {
    inner: Arc<InMemoryBackend>,
    /// If set, writes succeed during a fault and only the sync fails.
    keeps_writes: bool,
    broken: Arc<AtomicBool>,
    /// A sync blocks while this is locked.
    stall: Arc<tokio::sync::Mutex<()>>,
}

impl Disk {
    fn open(&self) -> Result<Database, redb::DatabaseError> {
        Database::builder().create_with_backend(self.clone())
    }

    fn check(&self) -> io::Result<()> {
        if self.broken.load(Ordering::SeqCst) {
            return Err(io::Error::other("no space left on device"));
        }
        Ok(())
    }
}

impl StorageBackend for Disk {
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

fn store_on(disk: Disk) -> Store {
    let database = disk.open().unwrap();
    initialise(&database, 1, std::iter::empty()).unwrap();
    let cache = Cache::new(crate::store::tests::LIMITS, 1);
    let durable = spawn_writer(
        database,
        PathBuf::from("hub.redb"),
        cache.clone(),
        move |_| disk.open(),
    );
    Store {
        cache,
        durable: Some(durable),
    }
}

fn object(name: &str, revision: u64) -> Stored {
    let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
        "namespace": "a", "name": name, "uid": "u", "resourceVersion": revision.to_string()}});
    Stored::new(value, &[])
}

#[tokio::test]
async fn a_failed_write_is_rolled_back_and_reads_continue() {
    let broken = Arc::new(AtomicBool::new(false));
    let store = store_on(Disk {
        broken: broken.clone(),
        ..Disk::default()
    });
    let maps: Arc<str> = Arc::from("configmaps");
    let key = |name: &str| ObjectKey::new("a", name);
    let put = async |name: &'static str| {
        store
            .put(&maps, &key(name), Expect::Absent, |revision| {
                object(name, revision)
            })
            .await
    };
    put("kept").await.unwrap();
    let watch = store
        .watch(&maps, Scope::All, Some(store.revision()))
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
    store.durable.as_ref().unwrap().close().await;
}

#[test]
fn a_full_queue_refuses_instead_of_waiting() {
    let (queue, _records) = crossbeam_channel::bounded(1);
    let handle = DurableHandle {
        queue: Mutex::new(Some(queue)),
        stopped: watch::channel(false).1,

        failure: watch::channel(None).1,
    };
    let record = || Change {
        resource: Arc::from("configmaps"),
        previous: None,
        object: Arc::new(object("a", 2)),
        removed: false,
    };
    assert!(handle.submit(record()).is_ok());
    assert!(matches!(handle.submit(record()), Err(WriteError::Busy)));
    handle.queue.lock().unwrap().take();
    let closed = handle.submit(record()).map(|_| ()).unwrap_err().to_string();
    assert_eq!(closed, "storage failed: the server is shutting down");
}

#[tokio::test]
async fn writes_resume_when_the_disk_recovers_and_rejected_ones_stay_out() {
    for keeps_writes in [false, true] {
        let disk = Disk {
            keeps_writes,
            ..Disk::default()
        };
        let store = store_on(disk.clone());
        let mut failure = store.failure().unwrap();
        let maps: Arc<str> = Arc::from("configmaps");
        let put = async |name: &str, expect| {
            let key = ObjectKey::new("a", name);
            store
                .put(&maps, &key, expect, |revision| object(name, revision))
                .await
        };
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

        let (_, objects) = load(&disk.open().unwrap(), Path::new("hub.redb")).unwrap();
        let on_disk: Vec<_> = objects
            .iter()
            .map(|(_, object)| (&*object.key.name, object.revision))
            .collect();
        assert_eq!(on_disk, [("kept", kept), ("later", later)]);
    }
}

#[test]
fn recovery_rejects_a_file_that_another_process_has_written() {
    let change = |revision| Change {
        resource: Arc::from("configmaps"),
        previous: None,
        object: Arc::new(object("a", revision)),
        removed: false,
    };
    let disk = Disk::default();
    let database = disk.open().unwrap();
    commit(&database, &[change(9)]).unwrap();
    let mut recovery = Recovery::new(database, vec![change(2)]);
    let error = recovery.attempt(|| disk.open()).unwrap_err().to_string();
    assert!(error.contains("another process has written"), "{error}");
}

#[tokio::test]
async fn a_stalled_disk_is_reported_and_its_write_stays_invisible() {
    let disk = Disk::default();
    let store = store_on(disk.clone());
    let mut failure = store.failure().unwrap();
    let put = async |name: &str| {
        store
            .put(
                &"maps".into(),
                &ObjectKey::new("a", name),
                Expect::Absent,
                |revision| object(name, revision),
            )
            .await
    };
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
