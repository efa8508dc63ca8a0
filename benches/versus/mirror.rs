//! A watched copy of the objects of one type, to time when a change shows.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::support::machine::millis;
use crate::support::rounds::median;
use crate::tests_support::Cluster;

const LIMIT: Duration = Duration::from_secs(400);
/// A change that takes longer counts as this long.
pub(super) const CUT_OFF: Duration = Duration::from_secs(20);

/// Objects by `namespace/name`.
pub(super) type Objects = HashMap<String, Value>;

pub(super) struct Mirror {
    objects: watch::Receiver<Objects>,
    _task: AbortOnDropHandle<()>,
}

impl Mirror {
    pub(super) fn of<K: Resource<DynamicType = ()>>(server: &Cluster, labels: &str) -> Self {
        let api = Api::<DynamicObject>::all_with(server.client(), &ApiResource::erase::<K>(&()));
        let events = muster_kubeclient::watcher(api, watcher::Config::default().labels(labels));
        let (sender, objects) = watch::channel(Objects::new());
        let task = events
            .default_backoff()
            .applied_objects()
            .for_each(move |it| {
                if let Ok(it) = it {
                    let key = format!("{}/{}", it.namespace().unwrap_or_default(), it.name_any());
                    sender.send_modify(|all| drop(all.insert(key, json!(it))));
                }
                std::future::ready(())
            });
        Self {
            objects,
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
        }
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.objects.borrow().keys().cloned().collect()
    }

    pub(super) async fn until(
        &self,
        what: &str,
        holds: impl FnMut(&Objects) -> bool,
    ) -> Result<()> {
        let mut objects = self.objects.clone();
        let seen = timeout(LIMIT, objects.wait_for(holds)).await;
        drop(seen.with_context(|| format!("waited {LIMIT:?} for {what}"))??);
        Ok(())
    }

    pub(super) async fn shows(&self, key: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
        self.until(key, |all| all.get(key).is_some_and(&holds))
            .await
    }
}

/// Returns the median of the [`latencies`].
pub(super) async fn latency(
    count: usize,
    gap: Duration,
    change: impl AsyncFn(usize) -> Result<()>,
) -> Result<f64> {
    Ok(median(&latencies(count, gap, change).await?))
}

/// Starts changes on a schedule, and returns the milliseconds that they take.
pub(super) async fn latencies(
    count: usize,
    gap: Duration,
    change: impl AsyncFn(usize) -> Result<()>,
) -> Result<Vec<f64>> {
    let (began, change) = (Instant::now(), &change);
    let all = (0..count).map(|index| async move {
        let due = began + gap * u32::try_from(index)?;
        sleep_until(due).await;
        timeout(CUT_OFF, change(index)).await.unwrap_or(Ok(()))?;
        anyhow::Ok(millis(due.elapsed().min(CUT_OFF)))
    });
    try_join_all(all).await
}

/// Runs `write` for each index, four at a time.
pub(super) async fn write_all(
    count: usize,
    write: impl AsyncFn(usize) -> Result<()>,
) -> Result<()> {
    let write = &write;
    let writes = stream::iter(0..count).map(|index| async move { write(index).await });
    writes.buffer_unordered(4).try_collect().await
}

/// Creates an object from its `apiVersion` and kind.
pub(super) async fn create(server: &Cluster, object: Value) -> Result<()> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_lowercase();
    let path = match &*text(&object["kind"]) {
        "namespace" => "/api/v1/namespaces".to_owned(),
        kind => format!(
            "/apis/{}/namespaces/{}/{kind}s",
            text(&object["apiVersion"]),
            text(&object["metadata"]["namespace"])
        ),
    };
    server
        .rest()
        .post(&path, &object)
        .await?
        .created()
        .map(drop)
}
