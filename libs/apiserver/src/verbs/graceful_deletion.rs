//! Deletes one object: removes it, or marks it until its finalizers and grace period are done.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use super::call::Call;
use super::state::{ServerState, draft};
use super::{decode, previous};
use crate::authz::admission::Operation;
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::field_error::FieldError;
use crate::model::object::{self, FOREGROUND, Json, ORPHAN};
use crate::resources::builtin::{CRDS, NAMESPACES};
use crate::resources::crd;
use crate::resources::registry::ResourceDef;
use crate::store::{Expect, Partial, Stored, WriteError};

/// The default grace period of a running pod.
const DEFAULT_POD_GRACE_SECONDS: i64 = 30;

/// The body of a deletion, `meta.k8s.io/v1` `DeleteOptions`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DeleteOptions {
    grace_period_seconds: Option<i64>,
    propagation_policy: Option<String>,
    orphan_dependents: Option<bool>,
    preconditions: Option<Preconditions>,
    dry_run: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Preconditions {
    uid: Option<String>,
    resource_version: Option<String>,
}

impl DeleteOptions {
    pub(super) fn of(call: &Call) -> ApiResult<Self> {
        let mut options: Self = if call.body.iter().all(u8::is_ascii_whitespace) {
            Self::default()
        } else {
            serde_json::from_value(decode::body(call)?.0).map_err(|e| {
                ApiError::bad_request(format!("couldn't decode the deletion's options: {e}"))
            })?
        };
        if let Some(text) = call.query.get("gracePeriodSeconds") {
            let seconds = text.parse().map_err(|e| {
                ApiError::bad_request(format!("invalid gracePeriodSeconds {text:?}: {e}"))
            })?;
            options.grace_period_seconds.get_or_insert(seconds);
        }
        if let Some(policy) = call.query.get("propagationPolicy") {
            options
                .propagation_policy
                .get_or_insert_with(|| policy.to_owned());
        }
        if let Some(policy) = options.propagation_policy.as_deref()
            && !matches!(policy, "Foreground" | "Background" | "Orphan")
        {
            return Err(ApiError::invalid(
                &Subject::new("meta.k8s.io", "DeleteOptions", ""),
                &[FieldError::not_supported(
                    "propagationPolicy",
                    &json!(policy),
                    &["Foreground", "Background", "Orphan"].map(str::to_owned),
                )],
            ));
        }
        if let (Some(policy), Some(_)) = (&options.propagation_policy, options.orphan_dependents) {
            let error = FieldError::invalid(
                "propagationPolicy",
                &json!(policy),
                "orphanDependents and deletionPropagation cannot be both set",
            );
            return Err(ApiError::invalid(
                &Subject::new("meta.k8s.io", "DeleteOptions", ""),
                &[error],
            ));
        }
        if call.builtin_kind() == "Job"
            && options.propagation_policy.is_none()
            && options.orphan_dependents.is_none()
        {
            call.warnings.add("child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning");
        }
        Ok(options)
    }

    /// Deletes exactly this revision. There is no kubelet to wait for.
    pub(super) fn of_collector(object: &Stored, finalizer: Option<&str>) -> Self {
        let policy = match finalizer {
            Some(ORPHAN) => "Orphan",
            Some(_) => "Foreground",
            None => "Background",
        };
        Self {
            grace_period_seconds: Some(0),
            propagation_policy: Some(policy.to_owned()),
            preconditions: Some(Preconditions {
                uid: None,
                resource_version: Some(object.revision.to_string()),
            }),
            ..Self::default()
        }
    }

    /// Returns the collector's finalizer: by option, else the present one, else the kind's default.
    fn finalizer(&self, kind: &str, present: &[&str]) -> Option<&'static str> {
        match (self.propagation_policy.as_deref(), self.orphan_dependents) {
            (Some("Foreground"), _) => Some(FOREGROUND),
            (Some("Orphan"), _) | (_, Some(true)) => Some(ORPHAN),
            (None, None) => [ORPHAN, FOREGROUND]
                .into_iter()
                .find(|name| present.contains(name))
                .or(matches!(kind, "Job" | "ReplicationController").then_some(ORPHAN)),
            _ => None,
        }
    }
}

/// The result of deleting one object.
pub(super) enum Deleted {
    /// The object was removed. This is its final state.
    Gone(Arc<Stored>),
    /// The object is waiting for finalizers or its grace period.
    Waiting(Arc<Stored>),
    /// An earlier deletion has marked it, so nothing was written.
    AlreadyWaiting(Arc<Stored>),
    /// A dry run. This is the state that would result.
    DryRun(Value),
}

pub(super) fn success(call: &Call, stored: &Stored) -> Value {
    let mut details = json!({
        "name": stored.key.name, "kind": call.def.plural, "uid": stored.uid(),
    });
    if !call.def.group.is_empty() {
        details["group"] = json!(call.def.group);
    }
    json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
        "details": details,
    })
}

/// Deletes an object as the server's own user.
pub(crate) async fn delete_as_server(
    server: &Arc<ServerState>,
    def: &Arc<ResourceDef>,
    stored: Arc<Stored>,
) -> ApiResult<()> {
    let call = Call::of_server(server, &def.key, &stored.key)?;
    match delete_object(&call, stored, &DeleteOptions::default()).await {
        Err(error) if error.reason != "NotFound" => Err(error),
        _ => Ok(()),
    }
}

pub(super) async fn delete_object(
    call: &Call,
    mut current: Arc<Stored>,
    options: &DeleteOptions,
) -> ApiResult<Deleted> {
    if &*call.def.key == NAMESPACES
        && matches!(
            &*current.key.name,
            "default" | "kube-system" | "kube-public"
        )
    {
        return Err(ApiError::forbidden(
            &call.subject(&current.key.name),
            "this namespace may not be deleted",
        ));
    }
    let dry_run = call.dry_run() || options.dry_run.as_ref().is_some_and(|d| !d.is_empty());

    loop {
        check_preconditions(call, &current, options)?;
        let Partial {
            object: old,
            omitted,
        } = previous::for_deletion(call, &current, dry_run)?;
        call.admit(
            Operation::Delete,
            &current.key.name,
            &Value::Null,
            Some(&old),
        )?;
        let new = marked(call, &old, options);
        let finished = is_finished(&call.def.key, &new);
        // Only a pod is marked even if nothing holds it.
        let mut new = if finished && call.builtin_kind() != "Pod" {
            old.clone()
        } else {
            new
        };
        if dry_run {
            let has_object = !finished || call.def.builtin.is_some_and(|b| b.returns_deleted);
            return Ok(Deleted::DryRun(if has_object {
                new
            } else {
                success(call, &current)
            }));
        }
        if !finished && new == old {
            return Ok(Deleted::AlreadyWaiting(current));
        }
        let server = &call.server;
        let removes = finished && (current.deleting || call.builtin_kind() != "Pod");
        let (key, new) = (&call.def.key, draft(&call.def, &mut new, &omitted));
        let result = if removes {
            server.store.remove(key, current.revision, new).await
        } else {
            let unchanged = Expect::Revision(current.revision);
            server.store.put(key, unchanged, new).await
        };
        match result {
            Ok(marked) if finished && !removes => {
                // The garbage collector may have been faster.
                return match server
                    .remove(&call.def, marked.revision, marked.value())
                    .await
                {
                    Ok(gone) => Ok(Deleted::Gone(gone)),
                    Err(WriteError::Missing) => Ok(Deleted::Gone(marked)),
                    Err(error) => Err(call.write_error(&marked.key.name, error)),
                };
            }
            Ok(stored) => {
                return Ok(if finished {
                    Deleted::Gone(stored)
                } else {
                    Deleted::Waiting(stored)
                });
            }
            Err(WriteError::Modified) => {
                current = server
                    .store
                    .get(&call.def.key, &current.key)
                    .ok_or_else(|| ApiError::not_found(&call.subject(&current.key.name)))?;
            }
            Err(error) => return Err(call.write_error(&current.key.name, error)),
        }
    }
}

fn check_preconditions(call: &Call, current: &Stored, options: &DeleteOptions) -> ApiResult<()> {
    let Some(preconditions) = &options.preconditions else {
        return Ok(());
    };
    // As in kube-apiserver, this conflict names the kind rather than the resource.
    let subject = call.kind_subject(&current.key.name);
    if let Some(uid) = preconditions
        .uid
        .as_ref()
        .filter(|uid| **uid != current.uid())
    {
        return Err(ApiError::conflict(
            &subject,
            &format!(
                "the UID in the precondition ({uid}) does not match the UID in record ({}). The object might have been deleted and then recreated",
                current.uid()
            ),
        ));
    }
    let revision = current.revision.to_string();
    if let Some(wanted) = preconditions
        .resource_version
        .as_ref()
        .filter(|r| **r != revision)
    {
        return Err(ApiError::conflict(
            &subject,
            &format!(
                "the ResourceVersion in the precondition ({wanted}) does not match the ResourceVersion in record ({revision}). The object might have been modified"
            ),
        ));
    }
    Ok(())
}

/// Returns the object marked for deletion.
fn marked(call: &Call, old: &Value, options: &DeleteOptions) -> Value {
    let mut new = old.clone();
    let wanted = options.finalizer(call.builtin_kind(), &object::finalizers(old));
    new["metadata"].retain_items("finalizers", |name| {
        name.as_str() == wanted || !matches!(name.text(), ORPHAN | FOREGROUND)
    });
    if let Some(finalizer) = wanted {
        new["metadata"].add_item("finalizers", finalizer);
    }
    let grace = grace_seconds(call, old, options);
    if object::is_deleting(old) {
        // A second deletion can only shorten the wait.
        let left = old
            .pointer("/metadata/deletionGracePeriodSeconds")
            .and_then(Value::as_i64)
            .unwrap_or_default();
        if options.grace_period_seconds.is_some() && grace < left {
            object::set_meta(&mut new, "deletionGracePeriodSeconds", json!(grace));
        }
        return new;
    }
    let at = Timestamp::now().saturating_add(SignedDuration::from_secs(grace));
    let at = at.map_or_else(|_| object::now(), object::time_text);
    object::set_meta(&mut new, "deletionTimestamp", json!(at));
    object::set_meta(&mut new, "deletionGracePeriodSeconds", json!(grace));
    if object::generation(old) > 0 {
        object::set_meta(&mut new, "generation", json!(object::generation(old) + 1));
    }
    if &*call.def.key == CRDS {
        new["metadata"].add_item("finalizers", crd::CLEANUP_FINALIZER);
    }
    if &*call.def.key == NAMESPACES {
        new["metadata"].remove("deletionGracePeriodSeconds");
        new["status"]["phase"] = json!("Terminating");
    }
    new
}

/// Only pods running on a node have a grace period.
fn grace_seconds(call: &Call, old: &Value, options: &DeleteOptions) -> i64 {
    if &*call.def.key != "pods" {
        return 0;
    }
    let text = |path: &str| {
        old.pointer(path)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let ended = matches!(text("/status/phase"), "Succeeded" | "Failed");
    if text("/spec/nodeName").is_empty() || ended {
        return 0;
    }
    let of_pod = old
        .pointer("/spec/terminationGracePeriodSeconds")
        .and_then(Value::as_i64);
    options
        .grace_period_seconds
        .or(of_pod)
        .unwrap_or(DEFAULT_POD_GRACE_SECONDS)
        .max(0)
}

/// Returns whether a deletion has nothing left to wait for.
pub(crate) fn is_finished(resource: &str, object: &Value) -> bool {
    let grace = object
        .pointer("/metadata/deletionGracePeriodSeconds")
        .and_then(Value::as_i64)
        .unwrap_or_default();
    let namespace_holds = resource == NAMESPACES
        && object
            .pointer("/spec/finalizers")
            .and_then(Value::as_array)
            .is_some_and(|f| !f.is_empty());
    object::is_deleting(object)
        && grace == 0
        && object::finalizers(object).is_empty()
        && !namespace_holds
}
