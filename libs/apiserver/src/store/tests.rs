use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use serde_json::json;

use super::change::Write;
use super::driver::Commit;
use super::specs::{SPECS, base_tombstone};
use super::*;

pub(super) const LIMITS: Limits = Limits {
    history_events: 4096,
    object_bytes: 1 << 20,
    history_bytes: 1 << 20,
};

/// Creates or replaces an object of 100 KB.
async fn write(store: &Store, resource: &str, name: &str) -> Result<Arc<Stored>, WriteError> {
    let key = ObjectKey::new("", name);
    let expect = store
        .get(resource, &key)
        .map_or(Expect::Absent, |old| Expect::Revision(old.revision));
    let object = json!({"metadata": {"name": name}, "data": "x".repeat(100_000)});
    let draft = Stored::new(object, &[]);
    store.put(&resource.into(), expect, draft).await
}

#[tokio::test]
async fn history_and_watcher_queues_are_bounded_in_bytes() {
    let store = Store::in_memory(LIMITS);
    let watch = |after| store.watch(&"a".into(), Scope::All, after, 16);
    write(&store, "a", "x").await.unwrap();
    let (stalled, reading) = (watch(None).unwrap(), watch(Some(2)).unwrap());
    for _ in 0..30 {
        let revision = write(&store, "a", "x").await.unwrap().revision;
        write(&store, "b", "x").await.unwrap();
        assert_eq!(reading.events.pop().unwrap().revision(), revision);
        assert!(store.memory().1 <= LIMITS.history_bytes);
    }
    assert!(stalled.initial.as_ref().unwrap().get(0).is_none());
    assert!(stalled.events.pop().is_none() && !stalled.events.is_caught_up());
    assert!(watch(Some(2)).is_err());
    assert!(
        watch(Some(store.revision() - 4))
            .unwrap()
            .events
            .pop()
            .is_some()
    );
    drop((stalled, reading));
    assert!(store.cache.lock().collections["a"].watchers.is_empty());
}

#[tokio::test]
async fn a_full_store_rejects_creates_until_objects_are_deleted() {
    let store = Store::in_memory(LIMITS);
    for number in 0..9 {
        write(&store, "a", &number.to_string()).await.unwrap();
    }
    assert!(matches!(
        write(&store, "a", "new").await,
        Err(WriteError::Full(_))
    ));
    let old = write(&store, "a", "0").await.unwrap();
    let last = Stored::new(json!({"metadata": {"name": "0"}}), &[]);
    store.remove(&"a".into(), old.revision, last).await.unwrap();
    write(&store, "a", "new").await.unwrap();
}

#[tokio::test]
async fn a_full_store_takes_an_update_of_the_same_size_and_no_byte_more() {
    let store = Store::in_memory(LIMITS);
    let labelled = |text: &str| json!({"text": text});
    write_labelled(&store, "a/x", labelled("a")).await;
    let held = store.memory().0;
    store.cache.lock().limits.object_bytes = held;
    // The version gains a digit meanwhile.
    for _ in 0..10 {
        write_labelled(&store, "a/x", labelled("b")).await;
    }
    let metadata = json!({"namespace": "a", "name": "x", "labels": labelled("bb")});
    let larger = Stored::new(json!({"metadata": metadata}), &[]);
    let expect = Expect::Revision(store.revision());
    let outcome = store.put(&"a".into(), expect, larger).await;
    assert!(matches!(outcome, Err(WriteError::Full(_))), "{outcome:?}");
}

/// Creates or replaces the object `namespace/name` of the resource `a`.
async fn write_labelled(store: &Store, path: &str, labels: serde_json::Value) -> Arc<Stored> {
    let (namespace, name) = path.split_once('/').unwrap();
    let object = json!({"metadata": {"namespace": namespace, "name": name, "labels": labels}});
    let draft = Stored::new(object, &[]);
    let old = store.get("a", &draft.key);
    let expect = old.map_or(Expect::Absent, |old| Expect::Revision(old.revision));
    store.put(&"a".into(), expect, draft).await.unwrap()
}

/// Returns a store with 100 objects labelled `set=large`, and an index of that label.
async fn indexed_store() -> Store {
    let store = Store::in_memory(LIMITS);
    for n in 0..100 {
        write_labelled(&store, &format!("b/other-{n}"), json!({"set": "large"})).await;
    }
    write_labelled(&store, "c/x", json!({"set": "web"})).await;
    store.index_label(&"a".into(), "set");
    store
}

fn candidates(store: &Store, scope: &Scope, selector: &str) -> Vec<String> {
    let (objects, _) = store.list_candidates("a", scope, &Selector::parse(selector).unwrap());
    let path = |it: &Arc<Stored>| format!("{}/{}", it.key.namespace, it.key.name);
    objects.iter().map(path).collect()
}

#[tokio::test]
async fn the_label_index_follows_writes() {
    let store = indexed_store().await;
    let all = |selector| candidates(&store, &Scope::All, selector);
    for path in ["b/y", "b/x", "a/x"] {
        write_labelled(&store, path, json!({"set": "web"})).await;
    }
    assert_eq!(all("set=web"), ["a/x", "b/x", "b/y", "c/x"]);
    let (namespace, object) = (Scope::Namespace("b".into()), ObjectKey::new("b", "y"));
    assert_eq!(candidates(&store, &namespace, "set=web"), ["b/x", "b/y"]);
    assert_eq!(
        candidates(&store, &Scope::Object(object), "set=web"),
        ["b/y"]
    );

    write_labelled(&store, "a/x", json!({"set": ""})).await;
    write_labelled(&store, "b/x", json!({})).await;
    let old = write_labelled(&store, "b/y", json!({"set": "web", "more": "1"})).await;
    assert_eq!(all("more,set=web"), ["b/y", "c/x"]);
    assert_eq!(all("set="), ["a/x"]);

    let last = Stored::new(json!({"metadata": {"namespace": "b", "name": "y"}}), &[]);
    store.remove(&"a".into(), old.revision, last).await.unwrap();
    write_labelled(&store, "b/y", json!({})).await;
    assert_eq!(all("set=web"), ["c/x"]);
}

#[tokio::test]
async fn other_selectors_and_common_values_get_all_objects() {
    let store = indexed_store().await;
    for selector in [
        "",
        "set",
        "set!=web",
        "set in (db,web)",
        "app=web",
        "set=large",
    ] {
        assert_eq!(
            candidates(&store, &Scope::All, selector).len(),
            101,
            "{selector}"
        );
    }
}

#[tokio::test]
async fn the_label_index_is_rebuilt_when_all_objects_are_replaced() {
    let store = indexed_store().await;
    let earlier = store.cache.lock().collections["a"].objects.clone();
    write_labelled(&store, "c/x", json!({"set": "db"})).await;
    store
        .cache
        .lock()
        .replace(1_000, [("a".into(), earlier)].into());
    assert_eq!(candidates(&store, &Scope::All, "set=web"), ["c/x"]);
    assert!(candidates(&store, &Scope::All, "set=db").is_empty());
}

/// The resource whose objects share their specs.
pub(super) const WORKS: &str = "works";

pub(super) fn sharing(mut store: Store) -> Store {
    store.share_specs(vec![SharedSpecs {
        resource: WORKS,
        outline: |_| Some("{}".to_owned()),
        origin: |all| all.get("release").map(String::as_str),
        generated_label: None,
    }]);
    store
}

/// Returns a draft with a large spec. Those of one release are equal, or edits of each other.
pub(super) fn work(namespace: &str, release: u8, value: &str) -> Stored {
    let object = json!({"apiVersion": "v1", "kind": "Work",
        "metadata": {"namespace": namespace, "name": "web", "uid": "u",
            "annotations": {"release": release.to_string()}},
        "spec": {"option": value, "text": release.to_string().repeat(3_000)}});
    Stored::new(object, &[])
}

/// Creates or replaces an object of [`WORKS`].
pub(super) async fn put_work(store: &Store, draft: Stored) -> Result<Arc<Stored>, WriteError> {
    let old = store.get(WORKS, &draft.key);
    let expect = old.map_or(Expect::Absent, |old| Expect::Revision(old.revision));
    store.put(&WORKS.into(), expect, draft).await
}

/// Checks that the store has the bases of its works and no others, and returns their number.
pub(super) fn used_bases(store: &Store) -> usize {
    let [works, bases] = [WORKS, SPECS].map(|it| store.list(it, &Scope::All).0);
    let needed: BTreeSet<_> = works.iter().filter_map(|it| it.base_name()).collect();
    let stored: BTreeSet<_> = bases.iter().map(|it| &*it.key.name).collect();
    assert_eq!(stored, needed);
    stored.len()
}

/// A database in which another server can remove the base of the next work before its commit.
struct Contested {
    cache: Arc<Cache>,
    removes: Arc<AtomicBool>,
}

impl Driver for Contested {
    fn submit(&self, _: &mut State, write: Write) -> Result<Commit, WriteError> {
        let (cache, removes) = (self.cache.clone(), self.removes.clone());
        let task = tokio::spawn(async move {
            let mut state = cache.lock();
            state.settle(&write.id);
            cache.settled.notify_waiters();
            let base = write.draft.base_name();
            if let Some(name) = base.filter(|_| removes.swap(false, Ordering::SeqCst)) {
                let draft = base_tombstone(name);
                let id = ObjectId {
                    resource: SPECS.into(),
                    key: draft.key.clone(),
                };
                let change = state.assign(Write {
                    id,
                    expect: Expect::Absent,
                    draft,
                    removed: true,
                });
                state.publish(change);
                return Err(WriteError::Busy);
            }
            let change = state.assign(write);
            let object = change.object.clone();
            state.publish(change);
            Ok(object)
        });
        Ok(Box::pin(async { task.await.unwrap() }))
    }

    fn failure(&self) -> watch::Receiver<Option<String>> {
        watch::channel(None).1
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

fn contested() -> (Store, Arc<AtomicBool>) {
    let (cache, removes) = (Cache::new(LIMITS, 1), Arc::new(AtomicBool::new(false)));
    let driver = Contested {
        cache: cache.clone(),
        removes: removes.clone(),
    };
    (sharing(Store::new(cache, Some(Box::new(driver)))), removes)
}

#[tokio::test]
async fn a_base_that_another_server_has_removed_is_written_again() {
    let (store, removes) = contested();
    for release in [1, 2] {
        removes.store(true, Ordering::SeqCst);
        let stored = put_work(&store, work("a", release, "a")).await.unwrap();
        let whole = work("a", release, "a").at_revision(stored.revision);
        assert_eq!(
            store.get(WORKS, &stored.key).unwrap().bytes(),
            whole.bytes()
        );
        assert_eq!(used_bases(&store), 1);
    }
}

#[tokio::test]
async fn a_base_that_a_cancelled_request_has_left_does_not_keep_the_store_full() {
    let (store, _) = contested();
    put_work(&store, work("a", 1, "a")).await.unwrap();
    assert!(futures::FutureExt::now_or_never(put_work(&store, work("a", 2, "a"))).is_none());
    while store.has_pending("a") {
        tokio::task::yield_now().await;
    }
    let held = store.memory().0;
    store.cache.lock().limits.object_bytes = held;
    let outcome = put_work(&store, work("b", 2, "b")).await;
    assert!(matches!(outcome, Err(WriteError::Full(_))), "{outcome:?}");
    assert_eq!(used_bases(&store), 1);
    put_work(&store, work("b", 2, "b")).await.unwrap();
}

#[tokio::test]
async fn an_outlined_object_has_its_selectable_fields_also_from_the_log_of_another_server() {
    let (store, selectable) = (
        sharing(Store::in_memory(LIMITS)),
        [Arc::from("spec.option")],
    );
    store.reindex(&WORKS.into(), &selectable);
    let written = put_work(&store, work("a", 1, "red")).await.unwrap();
    assert_eq!(written.field("spec.option"), "red");

    let logged = Write {
        id: ObjectId {
            resource: WORKS.into(),
            key: written.key.clone(),
        },
        expect: Expect::Absent,
        draft: Stored::from_draft(written.text(), &selectable).unwrap(),
        removed: false,
    };
    let read = store.cache.lock().change(logged, written.revision).object;
    assert_eq!(read.value(), written.value());
    assert_eq!(read.field("spec.option"), "red");
}
