//! Asks the hub's API who has sent a token, and what that user may see.

use http::StatusCode;
use k8s_openapi::api::authentication::v1::{TokenReview, UserInfo};
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use kube::api::PostParams;
use kube::{Api, Client};
use muster_workclient::api_text::text;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tracing::warn;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// A user of the hub's API.
pub(crate) struct User {
    hub: Client,
    info: UserInfo,
}

impl User {
    /// The error is the status of the response.
    pub(crate) async fn of(hub: Option<Client>, token: &str) -> Result<Self, StatusCode> {
        if token.is_empty() {
            return Err(StatusCode::UNAUTHORIZED);
        }
        let hub = hub.ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let review: TokenReview = review(&hub, json!({"token": token})).await?;
        let status = review.status.filter(|it| it.authenticated == Some(true));
        let info = status
            .and_then(|it| it.user)
            .ok_or(StatusCode::UNAUTHORIZED)?;
        Ok(Self { hub, info })
    }

    /// Reviews the `resourceAttributes` or `nonResourceAttributes` in `spec`.
    pub(crate) async fn may(&self, mut spec: Value) -> Result<bool, StatusCode> {
        (spec["user"], spec["groups"]) = (json!(self.info.username), json!(self.info.groups));
        (spec["uid"], spec["extra"]) = (json!(self.info.uid), json!(self.info.extra));
        let review: SubjectAccessReview = review(&self.hub, spec).await?;
        Ok(review.status.is_some_and(|it| it.allowed))
    }
}

async fn review<K>(hub: &Client, spec: Value) -> Result<K, StatusCode>
where
    K: kube::Resource<DynamicType = ()> + Clone + std::fmt::Debug + Serialize + DeserializeOwned,
{
    let create = async {
        let review =
            serde_json::from_value(json!({"spec": spec})).map_err(kube::Error::SerdeError)?;
        Api::all(hub.clone())
            .create(&PostParams::default(), &review)
            .await
    };
    let answer = tokio::time::timeout(TIMEOUT, Box::pin(create)).await.ok();
    let log = |error: &kube::Error| warn!(error = text(error), "failed to review a login");
    let answer = answer.and_then(|it| it.inspect_err(log).ok());
    answer.ok_or(StatusCode::SERVICE_UNAVAILABLE)
}
