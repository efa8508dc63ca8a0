//! Reads and patches the cluster's works on the hub.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, HeaderValue};
use jiff::Timestamp;
use kube::api::{DeleteParams, GetParams, ObjectMeta, Patch, PatchParams, Preconditions};
use kube::core::Request;
use muster_api::Condition;
use muster_api::constants::{DEFAULT_FIELD_MANAGER, MANIFEST_WORK_FINALIZER};
use muster_api::work::{ManifestCondition, ManifestWorkStatus, RawManifestWork};
use muster_contract::extensions;
use muster_kubeclient::OwnWrites;
use muster_work::feedback::{RefusedValues, StatusBudget};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::time::timeout;

use crate::cache::claims::Claims;
use crate::client::calls::{ApiError, Calls, if_found};
use crate::metrics::{self, PatchResult};
use crate::work::Work;

/// Maximum number of attempts when patches conflict.
const TRIES: usize = 4;
/// How long the watch may take to bring the state that a write has conflicted with.
const WATCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Only muster's API server knows the first. It has the UID, the resource version, the generation and
/// the finalizers, which are less than a tenth of the metadata of a set's work.
const METADATA: &str = "application/json;as=Receipt;g=muster.dev;v=v1,\
    application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

/// The parts of a work's status that the hub has rejected.
#[derive(Debug, Default)]
pub(crate) struct Refused {
    values: RefusedValues,
    budget: StatusBudget,
}

/// The works of one cluster on the hub. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Hub {
    calls: Calls,
    namespace: String,
    own_writes: OwnWrites,
    /// Has each work as the watch has brought it.
    claims: Arc<Claims>,
}

impl Hub {
    pub(crate) fn new(client: kube::Client, cluster: &str, claims: Arc<Claims>) -> Self {
        Self {
            calls: Calls::new(client),
            namespace: cluster.to_owned(),
            own_writes: OwnWrites::default(),
            claims,
        }
    }

    /// Returns its writes, for the watch of the works.
    pub(crate) fn own_writes(&self) -> OwnWrites {
        self.own_writes.clone()
    }

    fn requests(&self) -> Request {
        let Self { namespace, .. } = self;
        Request::new(format!(
            "/apis/work.open-cluster-management.io/v1/namespaces/{namespace}/manifestworks"
        ))
    }

    /// Returns the state that a write has conflicted with, or `None` if the work is gone.
    ///
    /// The watch brings that state anyway, and as a difference. So the whole work is read only if
    /// the watch is late, or if the hub has gone back.
    async fn after_conflict(&self, work: &Work) -> Result<Option<Work>, ApiError> {
        let Some(metadata) = self.metadata(work).await? else {
            return Ok(None);
        };
        let wanted = work.after_write(&metadata, None);
        if wanted.resource_version == work.resource_version {
            return Ok(Some(wanted));
        }
        if work.is_older_than(&wanted)
            && let Ok(watched) = timeout(WATCH_TIMEOUT, self.claims.reached(&wanted)).await
        {
            return Ok(Some(watched));
        }
        let request = self.requests().get(&work.name, &GetParams::default());
        let raw: Option<RawManifestWork> = if_found(self.calls.read_large(request).await)?;
        let read = raw.map(|raw| successor(work, raw));
        Ok(read.filter(|it| it.uid == work.uid))
    }

    /// Reads only the [`METADATA`] that a work has now. Returns `None` if the work is gone.
    async fn metadata(&self, work: &Work) -> Result<Option<ObjectMeta>, ApiError> {
        let request = self.requests().get(&work.name, &GetParams::default());
        let request = request.map(for_metadata);
        let raw: Option<RawManifestWork> = if_found(self.calls.send(request).await)?;
        let metadata = raw.map(|it| it.metadata);
        Ok(metadata.filter(|it| it.uid.as_deref() == Some(&*work.uid)))
    }

    /// Reads only the generation that a work has now. Returns `None` if the work is gone.
    pub(crate) async fn generation(&self, work: &Work) -> Result<Option<i64>, ApiError> {
        Ok(self.metadata(work).await?.and_then(|it| it.generation))
    }

    /// Adds the agent's finalizer.
    pub(crate) async fn add_finalizer(&self, work: &Work) -> Result<Work, ApiError> {
        let mut finalizers = work.finalizers.to_vec();
        finalizers.push(MANIFEST_WORK_FINALIZER.to_owned());
        self.set_finalizers(work, &finalizers).await
    }

    /// Removes the agent's finalizer. Succeeds if the work is already gone.
    pub(crate) async fn remove_finalizer(&self, work: &Work) -> Result<(), ApiError> {
        let mut work = work.clone();
        for attempt in 1.. {
            if !work.has_finalizer() {
                break;
            }
            let mut finalizers = work.finalizers.to_vec();
            finalizers.retain(|name| name != MANIFEST_WORK_FINALIZER);
            match if_found(self.set_finalizers(&work, &finalizers).await) {
                Err(error) if error.is_conflict() && attempt < TRIES => {
                    match Box::pin(self.after_conflict(&work)).await? {
                        Some(fresh) => work = fresh,
                        None => break,
                    }
                }
                answer => return answer.map(|_| ()),
            }
        }
        Ok(())
    }

    /// Removes a work from the agent's own store without deleting its objects, unless it has changed.
    /// It gets the `label` first, so that the state in between is recognized.
    pub(crate) async fn discard(&self, work: &Work, label: (&str, &str)) -> Result<(), ApiError> {
        let mut patch = json!({"metadata": Precondition::new(work)});
        patch["metadata"]["finalizers"] = json!(null);
        patch["metadata"]["labels"] = json!({label.0: label.1});
        let removed = async {
            let request = self
                .requests()
                .patch(&work.name, &patched(), &Patch::Merge(&patch));
            let marked: RawManifestWork = self.calls.send(request).await?;
            let params = DeleteParams::default().preconditions(Preconditions {
                resource_version: marked.metadata.resource_version,
                uid: None,
            });
            let request = self.requests().delete(&work.name, &params);
            self.calls.send::<IgnoredAny>(request).await
        };
        match removed.await {
            Err(error) if !error.is_conflict() && !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn set_finalizers(&self, work: &Work, finalizers: &[String]) -> Result<Work, ApiError> {
        let mut patch = json!({"metadata": Precondition::new(work)});
        patch["metadata"]["finalizers"] = json!(finalizers);
        let params = patched();
        let request = self
            .requests()
            .patch(&work.name, &params, &Patch::Merge(&patch));
        self.write(work, request, None).await
    }

    /// Sends a patch with a [`Precondition`]. The rest of the work is known, so only its metadata returns.
    async fn write(
        &self,
        work: &Work,
        request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
        status: Option<&ManifestWorkStatus>,
    ) -> Result<Work, ApiError> {
        let request = request.map(for_metadata);
        let writing = self.own_writes.begin(&work.uid);
        let answer: RawManifestWork = self.calls.send(request).await?;
        let written = work.after_write(&answer.metadata, status);
        // A webhook may have changed the spec with this write. The watch then reads the new one.
        let is_same_spec = answer.metadata.generation.unwrap_or_default() == work.generation;
        // A receipt has no name, and neither labels nor annotations.
        let is_whole = is_same_spec && answer.metadata.name.is_some();
        writing.succeeded(|| written.raw(answer.metadata).filter(|_| is_whole));
        Ok(written)
    }

    /// Patches the status with the result of `compose`, if that differs. Returns the updated work,
    /// or `None` if it is gone.
    ///
    /// Lists are replaced whole, so the patch requires the resource version. After a conflict, the
    /// status is composed again for the newer work.
    pub(crate) async fn patch_status(
        &self,
        work: &Work,
        compose: impl Fn(&ManifestWorkStatus) -> ManifestWorkStatus,
    ) -> Result<Option<Work>, ApiError> {
        let mut refused = Refused::default();
        self.patch_feedback(work, &work.status(), &mut refused, compose)
            .await
    }

    /// Like [`Hub::patch_status`], for a work whose `present` status is already decoded. Omits the
    /// `refused` values, and retries without any others that the server rejects.
    pub(crate) async fn patch_feedback(
        &self,
        work: &Work,
        present: &ManifestWorkStatus,
        refused: &mut Refused,
        compose: impl Fn(&ManifestWorkStatus) -> ManifestWorkStatus,
    ) -> Result<Option<Work>, ApiError> {
        let mut work = work.clone();
        let mut present = Cow::Borrowed(present);
        for attempt in 1.. {
            let mut wanted = compose(&present);
            extensions::sign(&mut wanted.conditions);
            let now = Timestamp::now();
            refused.values.remove_from(
                &mut wanted.resource_status.manifests,
                &present.resource_status.manifests,
                now,
            );
            refused.budget.truncate(&mut wanted, &present, now);
            let Some(patch) = status_patch(&work, &present, &wanted) else {
                return Ok(Some(work));
            };
            let params = patched();
            let body = Patch::Merge(&patch);
            let request = self
                .requests()
                .patch_subresource("status", &work.name, &params, &body);
            match if_found(self.write(&work, request, Some(&wanted)).await) {
                Ok(written) => {
                    metrics::status_patched(PatchResult::Written);
                    return Ok(written);
                }
                Err(error) if error.is_conflict() && attempt < TRIES => {
                    metrics::status_patched(PatchResult::Conflict);
                    match Box::pin(self.after_conflict(&work)).await? {
                        // The hub has lost this spec. The watch is about to bring the one it has.
                        Some(fresh) if work.is_undone_by(&fresh) => return Ok(Some(work)),
                        Some(fresh) => {
                            present = Cow::Owned(fresh.status());
                            work = fresh;
                        }
                        None => return Ok(None),
                    }
                }
                Err(error) => {
                    metrics::status_patched(PatchResult::Failed);
                    let sent = &wanted.resource_status.manifests;
                    let learned = if error.is_too_large() {
                        // Large values go first, whole entries only if that does not help.
                        (attempt < TRIES && refused.values.record_too_large(sent))
                            || refused.budget.shrink(&wanted)
                    } else {
                        refused.values.record_invalid(sent, error.fields())
                    };
                    if attempt >= TRIES || !learned {
                        return Err(error);
                    }
                }
            }
        }
        Ok(None)
    }
}

fn for_metadata(mut request: http::Request<Vec<u8>>) -> http::Request<Vec<u8>> {
    let accepted = HeaderValue::from_static(METADATA);
    request.headers_mut().insert(ACCEPT, accepted);
    request
}

/// Reads the answer to a request about `work`.
fn successor(work: &Work, raw: RawManifestWork) -> Work {
    let mut next = Work::from(raw);
    next.epoch = work.epoch;
    next
}

fn patched() -> PatchParams {
    PatchParams {
        field_manager: Some(DEFAULT_FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

/// Names the state of the work that a patch was made from.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Precondition<'a> {
    uid: &'a str,
    resource_version: &'a str,
}

impl<'a> Precondition<'a> {
    fn new(work: &'a Work) -> Self {
        Self {
            uid: &work.uid,
            resource_version: &work.resource_version,
        }
    }
}

/// The merge patch from one status to another, with only the part that differs.
fn status_patch<'a>(
    work: &'a Work,
    present: &ManifestWorkStatus,
    wanted: &'a ManifestWorkStatus,
) -> Option<StatusPatch<'a>> {
    let manifests = &wanted.resource_status.manifests;
    let status = ChangedFields {
        conditions: (present.conditions != wanted.conditions).then_some(&wanted.conditions),
        resource_status: (present.resource_status != wanted.resource_status)
            .then_some(Manifests { manifests }),
    };
    let metadata = Precondition::new(work);
    (status.conditions.is_some() || status.resource_status.is_some())
        .then_some(StatusPatch { metadata, status })
}

/// A merge patch that borrows from the status, which is therefore encoded only once.
#[derive(Debug, Serialize)]
struct StatusPatch<'a> {
    metadata: Precondition<'a>,
    status: ChangedFields<'a>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ChangedFields<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    conditions: Option<&'a [Condition]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_status: Option<Manifests<'a>>,
}

/// Unlike the API type, this writes an empty list, which a merge patch needs to clear the field.
#[derive(Debug, Serialize)]
struct Manifests<'a> {
    manifests: &'a [ManifestCondition],
}
