//! Asks the hub's API who may see the dashboard.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::StatusCode;
use k8s_openapi::api::authentication::v1::TokenReview;
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::api::PostParams;
use kube::{Api, Client};
use muster_workclient::api_text::text;
use serde_json::json;
use tokio::time::timeout;
use tracing::debug;

use crate::http::Login;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a login that uses `hub` once that has started.
pub(super) fn login(hub: Arc<OnceLock<Client>>) -> Login {
    Arc::new(move |token, path| {
        let hub = hub.get().cloned();
        Box::pin(async move {
            let unavailable = StatusCode::SERVICE_UNAVAILABLE;
            let reviewed = timeout(TIMEOUT, review(hub.ok_or(unavailable)?, token, path)).await;
            reviewed.map_err(|_| unavailable)?.unwrap_or_else(|error| {
                debug!(error = text(&error), "failed to review a login");
                Err(unavailable)
            })
        })
    })
}

async fn review(hub: Client, token: String, path: String) -> kube::Result<Result<(), StatusCode>> {
    let params = PostParams::default();
    let review: TokenReview = serde_json::from_value(json!({"spec": {"token": token}}))
        .map_err(kube::Error::SerdeError)?;
    let status = Api::all(hub.clone()).create(&params, &review).await?.status;
    let Some(user) = status
        .filter(|it| it.authenticated == Some(true))
        .and_then(|it| it.user)
    else {
        return Ok(Err(StatusCode::UNAUTHORIZED));
    };
    let review = SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: user.username,
            groups: user.groups,
            non_resource_attributes: Some(NonResourceAttributes {
                path: Some(path),
                verb: Some("get".to_owned()),
            }),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    };
    let status = Api::all(hub).create(&params, &review).await?.status;
    Ok(status
        .filter(|it| it.allowed)
        .map(drop)
        .ok_or(StatusCode::FORBIDDEN))
}
