//! What an aggregator exchanges with others before it can write: the content of its parts, that
//! its set still exists, the cause of its deletion, and its presence for the sets on both sides of
//! `dependsOn`.

use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::{Api, Client, CustomResourceExt, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::replicaset::RemovalCause;
use muster_runtime::supervision::tell;
use tracing::warn;

use super::parts;
use super::state::{ReplicaSetAggregator, SetCheck};
use crate::set_messages::FromSet;
use crate::views::SetView;
use crate::write_error::WriteError;

/// The least time between two reports of a set's presence.
const PRESENCE_INTERVAL: Duration = Duration::from_millis(100);
/// A report costs about 2 µs for each cluster here and in each receiver. Waiting this long for each
/// keeps a busy set's reports at a few percent of a core.
const PRESENCE_INTERVAL_PER_CLUSTER: Duration = Duration::from_micros(50);

/// Continues after a lookup.
pub(super) type Reconcile = fn(&mut ReplicaSetAggregator, &mut Context<ReplicaSetAggregator>);

impl ReplicaSetAggregator {
    /// Reads the parts of the set's template, unless they are known. Returns whether their first
    /// read is still under way.
    pub(super) fn load_parts(&mut self, then: Reconcile, ctx: &mut Context<Self>) -> bool {
        let Some(blueprint) = self
            .blueprint()
            .filter(|it| !it.is_loaded() && it.variations().is_pinned())
            .cloned()
        else {
            return false;
        };
        if !std::mem::replace(&mut self.parts.is_busy, true) {
            let (client, source) = (self.deps.client.clone(), self.parts.source);
            let request = parts::load(client, self.id.clone(), blueprint);
            let task = self.deps.io.run(request);
            let loaded = async move { task.await? }.into_actor(self);
            ctx.spawn(loaded.map(move |result, actor, ctx| {
                if actor.parts.source != source {
                    return; // the template has changed meanwhile
                }
                if let Err(error) = &result {
                    actor.pinning.is_due |= matches!(error, WriteError::NoSnapshot(..));
                    let error = error.text();
                    warn!(replica_set = %actor.id, error, "failed to read the parts, retrying");
                    ctx.run_later(actor.parts.backoff.failed(), move |actor, ctx| {
                        actor.parts.is_busy &= actor.parts.source != source;
                        then(actor, ctx);
                    });
                }
                actor.parts.result = Some(result);
                actor.course_changed();
                then(actor, ctx);
            }));
        }
        self.parts.result.is_none()
    }

    /// Returns whether the set is known to exist as it was last seen.
    ///
    /// A work vanishes when the hub's store is restored, and the watch on sets may learn of that
    /// later. A work that was recreated for a lost set would stay forever.
    pub(super) fn confirm_set(&mut self, then: Reconcile, ctx: &mut Context<Self>) -> bool {
        let SetCheck { is_due, is_running } = self.set_check;
        let Some(view) = self.view.clone().filter(|_| is_due && !is_running) else {
            return !is_running;
        };
        self.set_check = SetCheck {
            is_due: false,
            is_running: true,
        };
        let task = self.deps.io.run(is_current(self.deps.client.clone(), view));
        let found = async move { task.await? }.into_actor(self);
        ctx.spawn(found.map(move |result, actor, ctx| {
            if let Err(error) = &result {
                let error = error.text();
                warn!(replica_set = %actor.id, error, "failed to check that the set exists, retrying");
            }
            let delay = if matches!(result, Ok(true)) {
                Duration::ZERO
            } else {
                actor.set_check.is_due = true;
                actor.status_schedule.backoff.failed()
            };
            ctx.run_later(delay, move |actor, ctx| {
                actor.set_check.is_running = false;
                then(actor, ctx);
            });
        }));
        false
    }

    /// Finds out why the set is being deleted. Returns whether that is known.
    pub(super) fn begin_deletion(&mut self, then: Reconcile, ctx: &mut Context<Self>) -> bool {
        if self.set.is_being_deleted() || self.is_finding_cause {
            return !self.is_finding_cause;
        }
        if !self.set.is_widespread() {
            self.set.set_deletion(Some(RemovalCause::SetDeleted));
            return true;
        }
        self.is_finding_cause = true;
        let request = deletion_cause(self.deps.client.clone(), self.id.namespace.clone());
        let task = self.deps.io.run(request);
        let found = async move { task.await? }.into_actor(self);
        ctx.spawn(found.map(move |result, actor, ctx| {
            let delay = match result {
                Ok(cause) => {
                    actor.set.set_deletion(actor.deleting().then_some(cause));
                    Duration::ZERO
                }
                Err(error) => {
                    warn!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to check why the set is being deleted, retrying"
                    );
                    actor.status_schedule.backoff.failed()
                }
            };
            ctx.run_later(delay, move |actor, ctx| {
                actor.is_finding_cause = false;
                actor.status_schedule.dirty = true;
                then(actor, ctx);
            });
        }));
        false
    }

    /// Schedules a report of where the set is, if `dependsOn` concerns it.
    pub(super) fn schedule_presence(&mut self, ctx: &mut Context<Self>) {
        if self.set.dependencies().is_empty() || self.presence_timer.is_set() {
            return;
        }
        let clusters = u32::try_from(self.set.desired_total()).unwrap_or(u32::MAX);
        let delay = PRESENCE_INTERVAL.max(PRESENCE_INTERVAL_PER_CLUSTER * clusters);
        self.presence_timer.set(ctx, delay, |actor, ctx| {
            let Some(view) = &actor.view else {
                return;
            };
            let generation = view.metadata.generation.unwrap_or_default();
            let report = FromSet::Presence(actor.id.clone(), generation, actor.set.presence());
            if tell(&actor.router, report).is_err() {
                actor.schedule_presence(ctx);
            }
        });
    }
}

/// Returns whether the server has this set, at this generation or a later one. The hub may list
/// sets, but not get them.
async fn is_current(client: Client, set: Arc<SetView>) -> Result<bool, WriteError> {
    let sets: Api<SetView> = Api::namespaced(client, &set.namespace().unwrap_or_default());
    let params = ListParams::default().fields(&format!("metadata.name={}", set.name_any()));
    let mut found = sets.list_metadata(&params).await?.into_iter();
    Ok(found.any(|it| it.uid() == set.uid() && it.metadata.generation >= set.metadata.generation))
}

async fn deletion_cause(client: Client, namespace: String) -> Result<RemovalCause, WriteError> {
    Ok(
        if is_namespace_terminating(client.clone(), &namespace).await? {
            RemovalCause::NamespaceDeleted
        } else if is_crd_terminating(client).await? {
            RemovalCause::DefinitionDeleted
        } else {
            RemovalCause::SetDeleted
        },
    )
}

async fn is_crd_terminating(client: Client) -> Result<bool, WriteError> {
    let crds: Api<CustomResourceDefinition> = Api::all(client);
    match crds.get_metadata(ManifestWorkReplicaSet::crd_name()).await {
        // A missing right must not block every deletion.
        Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(false),
        other => Ok(other?.metadata.deletion_timestamp.is_some()),
    }
}

/// A terminating namespace refuses new objects. Asking with a dry run needs no right to read
/// namespaces.
async fn is_namespace_terminating(client: Client, namespace: &str) -> Result<bool, WriteError> {
    let probe = ControllerRevision {
        metadata: ObjectMeta {
            generate_name: Some("muster-".to_owned()),
            ..ObjectMeta::default()
        },
        data: RawExtension(serde_json::json!({})),
        revision: Some(0),
    };
    let params = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let api: Api<ControllerRevision> = Api::namespaced(client, namespace);
    match api.create(&params, &probe).await {
        Err(kube::Error::Api(status))
            if status.code < 500 && ![401, 429].contains(&status.code) =>
        {
            let mut causes = status.details.iter().flat_map(|details| &details.causes);
            Ok(causes.any(|it| it.reason == "NamespaceTerminating"))
        }
        other => Ok(other.map(|_| false)?),
    }
}
