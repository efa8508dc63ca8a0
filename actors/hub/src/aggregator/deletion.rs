//! The finalizer of a set, and the requests that come before the works of a deleted set are deleted.

use std::sync::Arc;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client, CustomResourceExt};
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_FINALIZER as FINALIZER;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::annotations::NO_HOOKS_ANNOTATION;
use muster_fleet::controller::{Input, SetView};
use muster_fleet::replicaset::RemovalCause;
use muster_workqueue::Retry;
use serde_json::json;
use tracing::{debug, warn};

use super::lookup::{Prerequisite, RETRY_DELAY, Wake};
use super::revisions;
use super::state::{Reconcile, ReplicaSetAggregator};
use super::work_annotations::annotate_works;
use crate::metrics;
use crate::write_error::WriteError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FinalizerWrite {
    Add,
    Remove,
}

impl ReplicaSetAggregator {
    pub(super) fn write_finalizer(&mut self, write: FinalizerWrite, ctx: &mut Context<Self>) {
        let Some(view) = self.controller.object() else {
            return;
        };
        if std::mem::replace(&mut self.is_writing_finalizer, true) {
            return;
        }
        let mut finalizers = view.metadata.finalizers.clone().unwrap_or_default();
        finalizers.retain(|finalizer| finalizer != FINALIZER);
        if write == FinalizerWrite::Add {
            finalizers.push(FINALIZER.to_owned());
        }
        // A merge patch replaces the whole list, so guard it with the resource version.
        let version = &view.metadata.resource_version;
        let response =
            self.patch_metadata(&json!({"resourceVersion": version, "finalizers": finalizers}));
        ctx.spawn(response.into_actor(self).map(move |result, actor, ctx| {
            actor.is_writing_finalizer = false;
            match result {
                Ok(metadata) => {
                    let known = actor.controller.object().zip(actor.controller.compiled());
                    if let Some((view, compiled)) = known {
                        let mut view = SetView::clone(view);
                        view.metadata.finalizers = metadata.finalizers;
                        view.metadata.resource_version = metadata.resource_version;
                        actor.take(Input::Set(Arc::new(view), Arc::clone(compiled)));
                    }
                    if write == FinalizerWrite::Add {
                        actor.reconcile(ctx);
                    }
                }
                Err(error) if error.is_not_found() => {} // the set was deleted
                Err(error) => {
                    // After a conflict, the watch delivers the newer set and triggers a reconcile.
                    let delay = actor.status.backoff.failed();
                    debug!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to update the finalizer"
                    );
                    ctx.run_later(delay, Self::reconcile);
                }
            }
        }));
    }

    /// If the set's deletion skips hooks, annotates its works, including those that are being
    /// deleted already. Is met once they all have the annotation.
    pub(super) fn pass_on_no_hooks(&mut self, ctx: &mut Context<Self>) -> Prerequisite {
        let Some(set) = self.controller.object().map(|it| &it.metadata) else {
            return Prerequisite::Met;
        };
        let annotations = set.annotations.as_ref();
        let value = annotations.and_then(|all| all.get(NO_HOOKS_ANNOTATION));
        if value.is_none_or(|it| it != "true") || self.lookups.no_hooks.annotated_uid == set.uid {
            return Prerequisite::Met;
        }
        // A work that is being created would be missed.
        if self.lookups.no_hooks.lookup.is_busy() || self.controller.in_flight().len() > 0 {
            return Prerequisite::Pending;
        }
        let client = self.deps.client.clone();
        let id = self.id.clone();
        let uid = set.uid.clone();
        let response = self.request(async move {
            let value = |_: &ObjectMeta| Some("true".to_owned());
            annotate_works(&client, &id, NO_HOOKS_ANNOTATION, value).await
        });
        self.lookups.no_hooks.lookup.start(
            ctx,
            |actor| &mut actor.lookups.no_hooks.lookup,
            response,
            Self::reconcile,
            |actor, annotated, _| {
                if let Err(error) = annotated {
                    warn!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to tell works to skip hooks, retrying"
                    );
                    return Wake::After(RETRY_DELAY);
                }
                actor.lookups.no_hooks.annotated_uid = uid;
                Wake::Now
            },
        );
        Prerequisite::Pending
    }

    /// Deletes the revisions of a terminating set. Is met once that is done.
    ///
    /// A garbage collector would delete them after the set, but a bare API server has none.
    pub(super) fn clean_up_revisions(&mut self, ctx: &mut Context<Self>) -> Prerequisite {
        let (controller, state) = (&self.controller, &self.lookups.clean_up);
        let uid = controller.object().and_then(|it| it.metadata.uid.clone());
        let Some(uid) = uid.filter(|_| !state.is_done) else {
            return Prerequisite::Met;
        };
        if state.lookup.is_busy() || controller.is_writing_revisions() {
            return Prerequisite::Pending;
        }
        let (known, own) = (controller.revisions(), controller.blueprint());
        let has_parts = known.is_none_or(|all| all.iter().any(|it| !it.parts.is_empty()))
            || own.is_some_and(|it| !it.variations().parts.is_empty());
        let has_secrets = known.is_some_and(|all| all.iter().any(|it| !it.secrets.is_empty()))
            || own.is_some_and(|it| !it.variations().secret_refs.is_empty());
        let (client, id) = (self.deps.client.clone(), self.id.clone());
        let response = self.request(revisions::delete_all(
            client,
            id,
            uid,
            has_parts,
            has_secrets,
        ));
        self.lookups.clean_up.lookup.start(
            ctx,
            |actor| &mut actor.lookups.clean_up.lookup,
            response,
            Self::reconcile,
            |actor, deleted, _| {
                // A missing permission must not block the set's deletion.
                let is_final = deleted.as_ref().is_err_and(|it| it.retry() == Retry::Never);
                metrics::revision_written("delete", deleted.is_ok());
                actor.lookups.clean_up.is_done = deleted.is_ok() || is_final;
                let Err(error) = deleted else {
                    return Wake::Now;
                };
                let next = if is_final {
                    "leaving them to garbage collection"
                } else {
                    "retrying"
                };
                warn!(replica_set = %actor.id, error = error.text(), "failed to delete revisions, {next}");
                if is_final { Wake::Now } else { Wake::AfterBackoff }
            },
        );
        Prerequisite::Pending
    }

    /// Finds out why the set is being deleted. Is met once that is known.
    pub(super) fn find_deletion_cause(&mut self, ctx: &mut Context<Self>) -> Prerequisite {
        if self.lookups.deletion_cause.is_busy() {
            return Prerequisite::Pending;
        }
        if self.controller.set().is_being_deleted() {
            return Prerequisite::Met;
        }
        if !self.controller.set().is_widespread() {
            self.take(Input::Deletion(RemovalCause::SetDeleted));
            return Prerequisite::Met;
        }
        let request = deletion_cause(self.deps.client.clone(), self.id.namespace.clone());
        let response = self.request(request);
        self.lookups.deletion_cause.start(
            ctx,
            |actor| &mut actor.lookups.deletion_cause,
            response,
            |actor, ctx| {
                actor.status.dirty = true;
                actor.reconcile(ctx);
            },
            |actor, cause, _| match cause {
                Ok(cause) => {
                    actor.take(Input::Deletion(cause));
                    Wake::Now
                }
                Err(error) => {
                    warn!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to check why the set is being deleted, retrying"
                    );
                    Wake::After(actor.status.backoff.failed())
                }
            },
        );
        Prerequisite::Pending
    }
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
        data: RawExtension(json!({})),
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
