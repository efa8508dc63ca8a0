//! What the routes that read the hub's API share.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use kube::{Api, Client};
use muster_api::set::ManifestWorkReplicaSet;
use muster_apimachinery::validation::{is_dns_label, is_dns_subdomain};
use muster_ctl::error::CommandError;
use muster_ctl::fetch::{self, FetchError};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::http::login::explain;

/// The time for a request, including its wait for others.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A request that failed, with the text for the user.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal(pub(super) StatusCode, pub(super) String);

pub(super) type Answer = Result<Json<Value>, Refusal>;

impl Refusal {
    pub(super) fn invalid(why: impl std::fmt::Display) -> Self {
        Self(StatusCode::BAD_REQUEST, why.to_string())
    }

    pub(super) fn unavailable(why: impl std::fmt::Display) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, why.to_string())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

impl From<StatusCode> for Refusal {
    fn from(status: StatusCode) -> Self {
        let (status, why) = explain(status);
        Self(status, why)
    }
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        let status = match &error {
            CommandError::Api {
                source: kube::Error::Api(status),
                ..
            } => StatusCode::from_u16(status.code).unwrap_or(StatusCode::BAD_GATEWAY),
            CommandError::Usage(_) => StatusCode::BAD_REQUEST,
            CommandError::NotFound(_) => StatusCode::NOT_FOUND,
            CommandError::Refused(_) | CommandError::NotPaused { .. } => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

impl From<FetchError> for Refusal {
    fn from(error: FetchError) -> Self {
        Self::unavailable(CommandError::from(error))
    }
}

/// The parameters of a URL.
#[derive(Debug)]
pub(super) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(super) fn of(uri: &Uri) -> Self {
        let query = uri.query().unwrap_or_default().as_bytes();
        Self(url::form_urlencoded::parse(query).into_owned().collect())
    }

    /// Returns an empty text for one that is absent.
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }
}

/// Splits `NAMESPACE/NAME`. Both become parts of a path.
pub(super) fn set_name(text: &str) -> Result<(&str, &str), Refusal> {
    let names = text.split_once('/');
    let names = names.filter(|it| is_dns_label(it.0) && is_dns_subdomain(it.1));
    names.ok_or_else(|| Refusal::invalid("set: expected NAMESPACE/NAME"))
}

pub(super) async fn read_set(
    hub: &Client,
    namespace: &str,
    name: &str,
) -> Result<ManifestWorkReplicaSet, Refusal> {
    let set = fetch::get(&Api::namespaced(hub.clone(), namespace), name).await;
    let what = format!("mwrs {namespace}/{name}");
    let set = set.map_err(|source| FetchError { what, source })?;
    set.ok_or_else(|| Refusal::unavailable("the set does not exist"))
}

/// Runs a request when it has one of `turns`, on a thread other than that of the probes.
pub(super) async fn offload<F: Future<Output = Result<Value, Refusal>>>(
    turns: &'static Semaphore,
    work: impl FnOnce() -> F + Send + 'static,
) -> Answer {
    let busy = || Refusal::unavailable("the hub is busy");
    let turn = tokio::time::timeout(TIMEOUT, turns.acquire()).await;
    let (turn, runtime) = (turn.map_err(|_| busy())?, Handle::current());
    let run = move || {
        let _turn = turn;
        runtime.block_on(async { tokio::time::timeout(TIMEOUT, Box::pin(work())).await })
    };
    let done = tokio::task::spawn_blocking(run)
        .await
        .ok()
        .and_then(Result::ok);
    done.unwrap_or_else(|| Err(busy())).map(Json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_set_cannot_leave_its_path() {
        for text in ["", "default/../secrets", "../a", "a/b?c", "a/"] {
            assert!(
                set_name(text).unwrap_err().1.starts_with("set: expected"),
                "{text}"
            );
        }
        assert_eq!(set_name("shop/web.v2"), Ok(("shop", "web.v2")));
    }
}
