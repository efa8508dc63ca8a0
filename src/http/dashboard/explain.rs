//! The tree of `muster explain mwrs`, filtered by the state and labels of its clusters.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, get};
use kube::{Api, Client};
use muster_apimachinery::labels::Selector;
use muster_inspect::explain::{Node, explain_set};
use serde::Serialize;
use tokio::sync::Semaphore;

use super::viewer::Viewer;
use muster_ctl::fetch::{self, FetchError, Notes};

/// The most clusters of a placement in an answer.
const MAX_CLUSTERS: usize = 100;
/// The time for a request, including its wait for others.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize)]
struct Answer {
    tree: Node,
    /// The number of clusters that pass the filters.
    matched: usize,
    notes: Notes,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("this process has no hub")]
    NoHub,
    #[error("set: expected NAMESPACE/NAME")]
    Name,
    #[error("labels: {0}")]
    Labels(#[from] muster_apimachinery::labels::ParseError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the set does not exist")]
    Gone,
    #[error("the hub is busy")]
    Busy,
}

pub(super) fn route(hub: Arc<OnceLock<Client>>) -> MethodRouter {
    // A request lists every work of its set, so there is one at a time.
    let turn = Arc::new(Semaphore::new(1));
    get(move |uri: Uri, mut viewer: Viewer| async move {
        let query = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        let set = query
            .filter(|(key, _)| key == "set")
            .last()
            .map(|(_, set)| set.into_owned())
            .unwrap_or_default();
        match viewer.sees(set.split('/').next().unwrap_or_default()).await {
            Ok(true) => {}
            Ok(false) => {
                return (StatusCode::FORBIDDEN, "you may not list these sets").into_response();
            }
            Err(status) => return status.into_response(),
        }
        let answer = tokio::time::timeout(TIMEOUT, async {
            let _turn = turn.acquire().await;
            Box::pin(explain(hub.get(), uri.query().unwrap_or_default())).await
        });
        match answer.await.unwrap_or(Err(Error::Busy)) {
            Ok(answer) => Json(answer).into_response(),
            Err(error @ (Error::Name | Error::Labels(_))) => {
                (StatusCode::BAD_REQUEST, error.to_string()).into_response()
            }
            Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response(),
        }
    })
}

async fn explain(hub: Option<&Client>, query: &str) -> Result<Answer, Error> {
    let query: BTreeMap<_, _> = url::form_urlencoded::parse(query.as_bytes()).collect();
    let field = |name| query.get(name).map_or("", |it| &**it);
    let (selector, state) = (Selector::parse(field("labels"))?, field("state").to_owned());
    // The names become parts of a path.
    let is_name = |text: &str| {
        text.starts_with(char::is_alphanumeric)
            && text
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "-.".contains(it))
    };
    let set = field("set").split_once('/');
    let (namespace, name) = set
        .filter(|it| is_name(it.0) && is_name(it.1))
        .ok_or(Error::Name)?;
    let hub = hub.ok_or(Error::NoHub)?;
    let set = fetch::get(&Api::namespaced(hub.clone(), namespace), name).await;
    let what = format!("mwrs {namespace}/{name}");
    let set = set.map_err(|source| FetchError { what, source })?;
    let (fetched, notes) = fetch::set(hub, set.ok_or(Error::Gone)?).await?;
    let build = move || {
        let mut tree = explain_set(&fetched);
        let matched = tree.narrow(MAX_CLUSTERS, |cluster| {
            let known = fetched.clusters.get(&cluster.name);
            let labels = known.and_then(|it| it.metadata.labels.as_ref());
            (state.is_empty() || cluster.state.to_string() == state)
                && selector.matches_with(|key| Some(&**labels?.get(key)?))
        });
        Answer {
            tree,
            matched,
            notes,
        }
    };
    tokio::task::spawn_blocking(build)
        .await
        .map_err(|_| Error::Busy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bad_requests_are_named() {
        for (query, expected) in [
            ("", "set: expected"),
            ("set=default/../secrets", "set: expected"),
            ("set=../a", "set: expected"),
            ("set=default/web&labels=a%20b", "labels: "),
            ("set=default%2Fweb", "this process has no hub"),
        ] {
            let error = explain(None, query).await.unwrap_err().to_string();
            assert!(error.starts_with(expected), "{query}: {error}");
        }
    }
}
