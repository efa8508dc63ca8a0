//! Stands in for the agents of all clusters, and reports every work as available at once.

use anyhow::Result;
use futures::channel::mpsc;
use futures::future::join;
use futures::{FutureExt, StreamExt};
use kube::api::{Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use muster_api::work::RawManifestWork;
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// Writes in flight at a time: as many as one set has.
pub const CONCURRENCY: usize = 32;

/// The agents. They stop when this is dropped.
pub struct InstantAgents {
    written: watch::Receiver<usize>,
    _task: AbortOnDropHandle<()>,
}

impl InstantAgents {
    /// Answers each generation of each work with the merge patch that `status` makes for it.
    pub fn start(client: Client, status: fn(i64) -> Value) -> Self {
        let (count, written) = watch::channel(0);
        let works: Api<RawManifestWork> = Api::all(client.clone());
        let works = watcher(works, watcher::Config::default())
            .default_backoff()
            .applied_objects();
        // The watch must not wait for the writes. If it fell behind, it would relist the works of
        // all clusters, which no real agent does, and the cost would count as the hub's.
        let (queue, unanswered) = mpsc::unbounded();
        let reads = works.for_each(move |work| {
            match work {
                Ok(work) if is_unanswered(&work) => {
                    let cluster = work.namespace().unwrap_or_default();
                    let generation = work.metadata.generation.unwrap_or_default();
                    drop(queue.unbounded_send((cluster, work.name_any(), generation)));
                }
                Ok(_) => {}
                Err(error) => eprintln!("the watch of the instant agents failed: {error}"),
            }
            std::future::ready(())
        });
        let writes =
            unanswered.for_each_concurrent(CONCURRENCY, move |(cluster, name, generation)| {
                let (client, count) = (client.clone(), count.clone());
                // Each in a task of its own, as the hub's writes are.
                let answer = tokio::spawn(async move {
                    match report(client, &cluster, &name, &status(generation)).await {
                        Ok(()) => count.send_modify(|count| *count += 1),
                        Err(error) => eprintln!("{cluster}: {error}"),
                    }
                });
                async move { drop(answer.await) }
            });
        Self {
            written,
            _task: AbortOnDropHandle::new(tokio::spawn(join(reads, writes).map(drop))),
        }
    }

    /// Returns how many statuses they have written.
    pub fn written(&self) -> usize {
        *self.written.borrow()
    }

    /// Waits until they have written this many statuses.
    pub async fn have_written(&mut self, count: usize) -> Result<()> {
        self.written.wait_for(|written| *written >= count).await?;
        Ok(())
    }
}

/// Returns whether a work has no status of its generation.
fn is_unanswered(work: &RawManifestWork) -> bool {
    let generation = work.metadata.generation.unwrap_or_default();
    let status = work.status.as_ref().map_or("", |status| status.get());
    !status.contains(&format!("\"observedGeneration\":{generation},"))
}

/// Patches the status of a work.
pub async fn report(client: Client, cluster: &str, name: &str, patch: &Value) -> Result<()> {
    let works: Api<RawManifestWork> = Api::namespaced(client, cluster);
    works
        .patch_status(name, &PatchParams::default(), &Patch::Merge(patch))
        .await?;
    Ok(())
}
