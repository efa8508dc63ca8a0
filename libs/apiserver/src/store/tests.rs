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
