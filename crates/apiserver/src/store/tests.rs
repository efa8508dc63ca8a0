use serde_json::json;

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
