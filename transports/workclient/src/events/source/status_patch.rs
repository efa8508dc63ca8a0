//! Writes statuses and confirmed deletions to the hub API.

use std::sync::Arc;

use http::header::{CONTENT_TYPE, HeaderValue};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::Api;
use kube::api::{Patch, PatchParams, Request};
use muster_api::conditions::FALSE;
use muster_api::constants::WORK_APPLIED;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_api::{ClusterName, ResourceId, WorkName};
use muster_contract::reasons::NOT_SENDABLE;
use serde::Serialize;
use serde_json::value::RawValue;

use super::finalizer;
use crate::events::digest::status_digest;

/// A pending write to a work in the hub API.
#[derive(Debug)]
pub struct StatusPatch {
    pub(super) uid: ResourceId,
    pub(super) cluster: ClusterName,
    pub(super) name: WorkName,
    /// The work's version in the index.
    pub(super) version: i64,
    pub(super) update: Update,
}

#[derive(Debug)]
pub(super) enum Update {
    /// Store the agent's status.
    Status(Arc<ManifestWorkStatus>),
    /// Report why this version cannot be sent.
    Unsendable(i64, Arc<str>),
    /// Remove the finalizer, because the agent has deleted the work.
    Ended,
}

impl StatusPatch {
    /// Performs the write. Returns the digest of the stored status, if one was written.
    pub(super) async fn apply(
        &self,
        api: &Api<RawManifestWork>,
    ) -> Result<Option<u64>, kube::Error> {
        let Self { uid, name, .. } = self;
        match &self.update {
            Update::Status(status) => self.store(api, status).await,
            Update::Unsendable(version, why) => {
                write_unsendable(api, name, uid, *version, why).await
            }
            Update::Ended => {
                if let Some(work) = api.get_opt(name).await?
                    && work.metadata.uid.as_deref() == Some(uid.as_str())
                    && finalizer::needs_patch(&work.metadata, false)
                {
                    finalizer::set(api, work.metadata, false).await?;
                }
                Ok(None)
            }
        }
    }

    /// Writes a status, unless the work has been replaced or a restore has taken it back.
    async fn store(
        &self,
        api: &Api<RawManifestWork>,
        status: &ManifestWorkStatus,
    ) -> Result<Option<u64>, kube::Error> {
        let Self { uid, name, .. } = self;
        let refusal = match write_status(api, name, uid, self.version, status).await {
            Err(kube::Error::Api(refusal)) if refusal.code == 422 => refusal,
            result => return result,
        };
        let work = api.get_opt(name).await?.map(|work| work.metadata);
        let work = work.filter(|work| work.uid.as_deref() == Some(uid.as_str()));
        match work.map(|work| work.generation.unwrap_or_default()) {
            Some(now) if now > self.version => write_status(api, name, uid, now, status).await,
            Some(now) if now == self.version => Err(kube::Error::Api(refusal)),
            _ => Ok(None),
        }
    }
}

/// Reports in the work's status that this version cannot be sent.
async fn write_unsendable(
    api: &Api<RawManifestWork>,
    name: &str,
    uid: &str,
    version: i64,
    why: &str,
) -> Result<Option<u64>, kube::Error> {
    let Some(work) = api.get_opt(name).await? else {
        return Ok(None);
    };
    // A newer version may be sendable.
    if work.metadata.generation != Some(version) {
        return Ok(None);
    }
    let status = work.status.as_deref().map_or("{}", RawValue::get);
    let mut status: ManifestWorkStatus = serde_json::from_str(status).unwrap_or_default();
    mark_unsendable(&mut status, version, why, Timestamp::now());
    write_status(api, name, uid, version, &status).await
}

/// Sets `Applied` to false with the reason `NotSendable`.
pub(super) fn mark_unsendable(
    status: &mut ManifestWorkStatus,
    version: i64,
    why: &str,
    since: Timestamp,
) {
    let mut said = Condition {
        type_: WORK_APPLIED.to_owned(),
        status: FALSE.to_owned(),
        reason: NOT_SENDABLE.to_owned(),
        message: why.to_owned(),
        observed_generation: Some(version),
        last_transition_time: Time(since),
    };
    let conditions = &mut status.conditions;
    match conditions
        .iter_mut()
        .find(|condition| condition.type_ == WORK_APPLIED)
    {
        Some(before) => {
            if before.status == said.status {
                said.last_transition_time = before.last_transition_time.clone();
            }
            *before = said;
        }
        None => conditions.push(said),
    }
}

/// An operation of a JSON patch.
#[derive(Debug, Serialize)]
struct Operation<T> {
    op: &'static str,
    path: &'static str,
    value: T,
}

async fn write_status(
    api: &Api<RawManifestWork>,
    name: &str,
    uid: &str,
    version: i64,
    status: &ManifestWorkStatus,
) -> Result<Option<u64>, kube::Error> {
    let patch = (
        // Never write to a recreated work of the same name.
        Operation {
            op: "test",
            path: "/metadata/uid",
            value: uid,
        },
        Operation {
            op: "test",
            path: "/metadata/generation",
            value: version,
        },
        Operation {
            op: "add",
            path: "/status",
            value: status,
        },
    );
    // kube's JSON patches are trees, which would copy the status twice.
    let mut request = Request::new(api.resource_url())
        .patch_subresource(
            "status",
            name,
            &PatchParams::default(),
            &Patch::Merge(patch),
        )
        .map_err(kube::Error::BuildRequest)?;
    let json_patch = HeaderValue::from_static("application/json-patch+json");
    request.headers_mut().insert(CONTENT_TYPE, json_patch);
    match api
        .clone()
        .into_client()
        .request::<RawManifestWork>(request)
        .await
    {
        Ok(work) => Ok(Some(status_digest(work.status.as_deref()))),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        // Retry rejections too: permissions, webhooks and CRDs can change.
        Err(error) => Err(error),
    }
}
