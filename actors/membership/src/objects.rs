//! Requests that both sides and the commands share.

use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use muster_registration::request::{self, AgentRequest, State};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

/// Creates an object, unless one of its name exists.
///
/// # Errors
///
/// Fails if the API server rejects it for another reason.
pub async fn create_if_absent<K>(api: &Api<K>, object: &K) -> kube::Result<()>
where
    K: Clone + Debug + Serialize + DeserializeOwned,
{
    match api.create(&PostParams::default(), object).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        created => created.map(drop),
    }
}

/// Turns the error for a type that is not served, or not allowed, into `None`.
pub(crate) fn unless_absent<T>(result: kube::Result<T>) -> kube::Result<Option<T>> {
    match result {
        Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => Ok(None),
        other => other.map(Some),
    }
}

/// Approves a request, and returns whether it did. It does not if the request has been decided or
/// replaced since it was checked.
///
/// # Errors
///
/// Fails if the request cannot be read or written.
pub async fn approve(client: &Client, checked: &AgentRequest, reason: &str) -> kube::Result<bool> {
    let requests: Api<CertificateSigningRequest> = Api::all(client.clone());
    let is_unchanged = |current: &CertificateSigningRequest| {
        current.metadata.uid.as_ref() == Some(&checked.uid) && State::of(current) == State::Pending
    };
    let Some(mut current) = requests.get_opt(&checked.name).await?.filter(is_unchanged) else {
        return Ok(false);
    };
    request::approve(&mut current, reason, Timestamp::now());
    let patch = json!({
        "metadata": {"resourceVersion": current.metadata.resource_version},
        "status": current.status});
    requests
        .patch_approval(&checked.name, &PatchParams::default(), &Patch::Merge(patch))
        .await?;
    Ok(true)
}
