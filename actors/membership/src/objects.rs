//! Requests that both sides and the commands share.

use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use muster_registration::request::{self, AgentRequest, State};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

/// Objects per page, as in client-go.
const PAGE_SIZE: u32 = 500;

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

/// Lists objects page by page and passes each to `visit`.
///
/// # Errors
///
/// Fails if a page cannot be read.
pub async fn for_each<K>(
    api: &Api<K>,
    params: &ListParams,
    mut visit: impl FnMut(K),
) -> kube::Result<()>
where
    K: Clone + Debug + DeserializeOwned,
{
    let mut params = params.clone().limit(PAGE_SIZE);
    loop {
        let page = api.list(&params).await?;
        page.items.into_iter().for_each(&mut visit);
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(()),
        }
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
