//! Who gives a command.

use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use kube::api::{Api, PostParams};
use muster_fleet::release::Provenance;

use crate::target::Target;

/// Asks the hub who the user is. Kubernetes answers that since 1.28.
async fn login(target: &Target) -> Option<String> {
    let api: Api<SelfSubjectReview> = Api::all(target.access.client.clone());
    let (params, question) = (PostParams::default(), SelfSubjectReview::default());
    let review = api.create(&params, &question).await;
    review.ok()?.status?.user_info?.username
}

pub async fn user(target: &Target) -> String {
    (login(target).await).unwrap_or_else(|| "an unknown user".to_owned())
}

/// Returns the annotation for a change that may start a release.
pub async fn signature(target: &Target, message: Option<String>) -> String {
    Provenance::signature(login(target).await, message).to_string()
}
