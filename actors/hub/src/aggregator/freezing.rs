//! Copies a set's [freeze](muster_contract::freeze) to its works, and ends it on time.
//!
//! A freeze that is ended early stays on a work that is about to get another revision, and goes with
//! that write. Otherwise its agent would undo a hotfix before the fix has reached it.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::Context;
use jiff::Timestamp;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::{Api, Client};
use muster_api::ClusterName;
use muster_contract::annotations::PART_LABEL;
use muster_contract::freeze::{FROZEN_ANNOTATION, FROZEN_UNTIL_ANNOTATION, Freeze, WorkFreeze};
use muster_fleet::controller::SetView;
use serde_json::json;
use tracing::warn;

use super::lookup::{RETRY_DELAY, Wake};
use super::state::{Reconcile, ReplicaSetAggregator};
use super::work_annotations::annotate_works;
use crate::views::ObjectName;
use crate::write_error::WriteError;

/// The wall clock can jump, so no timer runs longer.
const MAX_DELAY: Duration = Duration::from_secs(60);

impl ReplicaSetAggregator {
    /// Starts the writes, unless the works have the freeze as it is.
    pub(super) fn reconcile_freeze(&mut self, ctx: &mut Context<Self>) {
        let now = Timestamp::now();
        let state = &mut self.lookups.freezing;
        let freeze = &state.on_set;
        let next_end = freeze.0.values().min().filter(|_| !state.timer.is_set());
        if let Some(end) = next_end.filter(|end| **end > now) {
            let delay = now.duration_until(*end).unsigned_abs().min(MAX_DELAY);
            state.timer.set(ctx, delay, Self::reconcile);
        }
        let is_copied =
            *freeze == state.on_works && !state.is_stale && freeze.0.values().all(|end| *end > now);
        // A work that is being created would be missed.
        let is_writing = || {
            self.controller
                .in_flight()
                .any(|it| freeze.until(&it.cluster).is_some())
        };
        if is_copied || state.lookup.is_busy() || is_writing() {
            return;
        }
        let freeze = freeze.clone();
        let clusters = self.controller.set().work_keys().map(|it| it.cluster);
        let behind: BTreeSet<_> = clusters
            .filter(|it| self.controller.set().awaits_revision(it))
            .collect();
        (state.is_extended, state.is_stale) = (!behind.is_empty(), false);
        let view = self.controller.object();
        let version = view.and_then(|it| it.metadata.resource_version.clone());
        let request = copy_to_works(
            self.deps.client.clone(),
            self.id.clone(),
            version,
            freeze,
            behind,
            self.controller.set().barred().clone(),
        );
        let response = self.request(request);
        self.lookups.freezing.lookup.start(
            ctx,
            |actor| &mut actor.lookups.freezing.lookup,
            response,
            |actor, ctx| {
                actor.lookups.freezing.timer.cancel(ctx);
                actor.reconcile(ctx);
            },
            Self::freeze_copied,
        );
    }

    fn freeze_copied(&mut self, result: Result<Freeze, WriteError>, _: &mut Context<Self>) -> Wake {
        let state = &mut self.lookups.freezing;
        match result {
            Ok(copied) => state.on_works = copied,
            Err(error) if error.is_conflict() => {}
            Err(error) => warn!(
                replica_set = %self.id, error = error.text(),
                "failed to freeze or unfreeze works, retrying"
            ),
        }
        if state.on_works == state.on_set {
            Wake::Now
        } else {
            // After a success, the watch has yet to bring the set without the entries that have ended.
            Wake::After(RETRY_DELAY)
        }
    }
}

/// Annotates the works, and then removes what has ended from the set. Returns the rest.
async fn copy_to_works(
    client: Client,
    set: ObjectName,
    version: Option<String>,
    stored: Freeze,
    behind: BTreeSet<ClusterName>,
    barred: BTreeSet<ClusterName>,
) -> Result<Freeze, WriteError> {
    let now = Timestamp::now();
    let freeze = stored.at(now);
    let until = |work: &ObjectMeta| {
        let cluster = work.namespace.as_deref().unwrap_or_default();
        // A surplus part is never written again, and would keep the other parts frozen.
        let is_first = work.labels.iter().all(|it| !it.contains_key(PART_LABEL));
        let own = work
            .annotations
            .as_ref()
            .and_then(|it| it.get(FROZEN_UNTIL_ANNOTATION));
        if barred.contains(cluster) {
            return own.cloned();
        }
        match (
            freeze.until(cluster),
            own.and_then(|it| WorkFreeze::parse(it)),
        ) {
            (Some(until), Some(known)) if known.until == until => own.cloned(),
            (Some(until), _) => Some(WorkFreeze::new(until, now).to_string()),
            // An agent that restarts would measure the length of an expired freeze again.
            (None, Some(known)) if known.until > now && is_first && behind.contains(cluster) => {
                own.cloned()
            }
            (None, _) => None,
        }
    };
    annotate_works(&client, &set, FROZEN_UNTIL_ANNOTATION, until).await?;
    if freeze != stored {
        let annotations = json!({FROZEN_ANNOTATION: freeze.annotation()});
        let patch = json!({"metadata": {"resourceVersion": version, "annotations": annotations}});
        let sets = Api::<SetView>::namespaced(client, &set.namespace);
        sets.patch_metadata(&set.name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
    }
    Ok(freeze)
}
