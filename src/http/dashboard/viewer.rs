//! Limits the dashboard to what RBAC lets the user of a request list.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use kube::Client;
use muster_api::constants::WORK_GROUP_NAME;
use muster_apimachinery::labels::Selector;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::api::Refusal;
use crate::http::login::Token;
use crate::http::{Login, User};

/// How long an open page relies on the answers of RBAC.
const MAX_AGE: Duration = Duration::from_secs(30);
const SETS: &str = "manifestworkreplicasets";

/// The API that knows the users.
#[derive(Clone, Default)]
pub(crate) struct Hub {
    pub(crate) login: Login,
    /// Where it is.
    pub(crate) config: Arc<OnceLock<kube::Config>>,
}

/// The sender of a request. One who needed no login sees everything.
pub(super) struct Viewer {
    hub: Hub,
    login: Option<Token>,
    known: Option<Known>,
}

struct Known {
    user: User,
    since: Instant,
    /// By resource and namespace.
    may_list: HashMap<(&'static str, String), bool>,
}

impl<S: Sync> FromRequestParts<S> for Viewer {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let hub = parts.extensions.remove().unwrap_or_default();
        let login = parts.extensions.remove();
        Ok(Self {
            hub,
            login,
            known: None,
        })
    }
}

impl Viewer {
    async fn may_list(
        &mut self,
        resource: &'static str,
        namespace: &str,
    ) -> Result<bool, StatusCode> {
        let Some(Token(token)) = &self.login else {
            return Ok(true);
        };
        let known = match self.known.take().filter(|it| it.since.elapsed() < MAX_AGE) {
            Some(known) => known,
            None => Known {
                user: self.hub.login.user(token).await?,
                since: Instant::now(),
                may_list: HashMap::new(),
            },
        };
        let (known, key) = (self.known.insert(known), (resource, namespace.to_owned()));
        if let Some(answer) = known.may_list.get(&key) {
            return Ok(*answer);
        }
        let asked = json!({"verb": "list", "group": WORK_GROUP_NAME, "resource": resource, "namespace": namespace});
        let answer = known.user.may(json!({"resourceAttributes": asked})).await?;
        known.may_list.insert(key, answer);
        Ok(answer)
    }

    /// Returns whether the user may list the sets of a namespace.
    async fn sees(&mut self, namespace: &str) -> Result<bool, StatusCode> {
        Ok(self.may_list(SETS, "").await? || self.may_list(SETS, namespace).await?)
    }

    /// Returns the hub's own client. What it reads has to be narrowed to the user.
    pub(super) fn hub(&self) -> Result<Client, Refusal> {
        let client = self.hub.login.hub.get().cloned();
        client.ok_or_else(|| Refusal::unavailable("this process has no hub"))
    }

    /// Like [`Self::hub`], if the user may list the sets of a namespace.
    pub(super) async fn hub_for(&mut self, namespace: &str) -> Result<Client, Refusal> {
        if !self.sees(namespace).await? {
            return Err(Refusal(
                StatusCode::FORBIDDEN,
                format!("you need the right to list {SETS} in the namespace {namespace}"),
            ));
        }
        self.hub()
    }

    /// Returns whether the user may list all sets and all works.
    pub(super) async fn sees_all(&mut self) -> Result<bool, StatusCode> {
        Ok(self.may_list(SETS, "").await? && self.may_list("manifestworks", "").await?)
    }

    /// Parses a filter by the labels of clusters. Its results would reveal labels that a user may not see.
    pub(super) async fn selector(&mut self, labels: &str) -> Result<Selector, Refusal> {
        if !labels.is_empty() && !self.sees_all().await? {
            let why = "labels: only a user who may list all sets and works sees those of clusters";
            return Err(Refusal(StatusCode::FORBIDDEN, why.to_owned()));
        }
        Selector::parse(labels).map_err(|error| Refusal::invalid(format_args!("labels: {error}")))
    }

    /// Returns the overview for this user: all of it, or only the sets of some namespaces.
    pub(super) async fn narrow(&mut self, overview: Arc<str>) -> Result<Arc<str>, StatusCode> {
        const ROLE: &str = "ReplicaSetAggregator";
        if self.sees_all().await? {
            return Ok(overview);
        }
        let all: Value = overview.parse().unwrap_or_default();
        let mut sets = Vec::new();
        for set in all["actors"][ROLE].as_array().into_iter().flatten() {
            let name = set["name"].as_str().unwrap_or_default();
            if self
                .sees(name.split('/').next().unwrap_or_default())
                .await?
            {
                sets.push(set);
            }
        }
        let own = json!({"version": all["version"], "parts": all["parts"], "started_at": all["started_at"],
            "narrowed": true, "streams": [], "panics": 0, "works": {"results": {}, "troubled": {}}, "actors": {ROLE: sets}});
        Ok(own.to_string().into())
    }
}
