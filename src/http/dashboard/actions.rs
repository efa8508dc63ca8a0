//! What a user does: steering a rollout, and asking a cluster.
//!
//! Each request goes to the hub's API with the user's own token, so RBAC and the audit log apply.

use std::time::Duration;

use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use kube::api::PostParams;
use kube::config::AuthInfo;
use kube::{Api, Client};
use muster_contract::query::{Form, Log, Question};
use muster_ctl::access::Access;
use muster_ctl::error::failed_to;
use muster_ctl::events::event_cells;
use muster_ctl::events::events_of;
use muster_ctl::steering::Action;
use muster_ctl::target::Target;
use muster_ctl::{names, query, value_parsers};
use muster_fleet::blueprint::template_id;
use muster_fleet::release::Releases;
use muster_fleet::replicaset::owner_label;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::api::{Answer, Refusal, offload, set_name};
use super::feed::{Feed, set_in};
use super::viewer::Hub;
use crate::http::login::token;

/// A page of another site cannot send this header, because no preflight request is granted.
const OWN_PAGE: &str = "x-muster-dashboard";
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
const LOG_LINES: u32 = 500;
/// Slow clusters must not hold up an abort, so these have their own turns.
static ACTIONS: Semaphore = Semaphore::const_new(4);
static QUERIES: Semaphore = Semaphore::const_new(8);

/// A client with the token of a request from the dashboard's own page.
pub(super) struct AsUser(Client);

fn is_from_own_page(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    headers.contains_key(OWN_PAGE) && site.is_none_or(|it| it == "same-origin")
}

impl<S: Sync> FromRequestParts<S> for AsUser {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Refusal> {
        if !is_from_own_page(&parts.headers) {
            return Err(Refusal(
                StatusCode::FORBIDDEN,
                "cross-site requests are not allowed".to_owned(),
            ));
        }
        let token = token(&parts.headers).filter(|it| !it.is_empty());
        let token =
            token.ok_or_else(|| Refusal(StatusCode::UNAUTHORIZED, "log in first".to_owned()))?;
        let hub: Hub = parts.extensions.get().cloned().unwrap_or_default();
        let token = hub.login.sessions.token(&token).await?;
        let config = hub.config.get().cloned();
        let mut config = config.ok_or_else(|| Refusal::unavailable("this process has no hub"))?;
        // None of the hub's own credentials may remain.
        config.headers.clear();
        config.auth_info = AuthInfo {
            token: Some(token.into()),
            ..AuthInfo::default()
        };
        muster_kubeclient::client(config)
            .map(Self)
            .map_err(|_| StatusCode::UNAUTHORIZED.into())
    }
}

/// Says who is logged in, and where people log in. That nobody is, is no error.
pub(super) async fn user(
    Extension(hub): Extension<Hub>,
    user: Result<AsUser, Refusal>,
) -> Json<Value> {
    let name = async {
        let api = Api::all(user?.0);
        let review = api
            .create(&PostParams::default(), &SelfSubjectReview::default())
            .await;
        let status = review.map_err(failed_to("log in"))?.status;
        Ok::<_, Refusal>(status.and_then(|it| it.user_info?.username))
    };
    let provider = hub.login.sessions.provider().map(|it| &it.0.url);
    Json(match Box::pin(name).await {
        Ok(name) => json!({"name": name, "provider": provider}),
        Err(Refusal(status, why)) => {
            json!({"error": why, "status": status.as_u16(), "provider": provider})
        }
    })
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Steering {
    set: String,
    action: String,
    /// The template, the release and the announcement of a removal that the user has looked at.
    template: String,
    release: Option<u32>,
    removal: String,
    /// The digest of the clusters for which the dialog of an approval was opened.
    digest: String,
    cluster: Option<String>,
    group: Option<String>,
    revision: Option<u32>,
    length: String,
}

impl Steering {
    fn action(&self) -> Result<Action, Refusal> {
        let cluster = self.cluster.as_deref().map(names::cluster_name).transpose();
        let clusters = Vec::from_iter(cluster.map_err(Refusal::invalid)?);
        Ok(match &*self.action {
            "pause" => Action::Pause(clusters),
            "resume" => Action::Resume(clusters),
            "freeze" => Action::Freeze(
                clusters,
                value_parsers::duration(&self.length).map_err(Refusal::invalid)?,
            ),
            "unfreeze" => Action::Unfreeze(clusters),
            "approve" => Action::Approve {
                group: self.group.clone(),
                release: self.release,
            },
            "approve-removal" => Action::ApproveRemoval(Some(self.removal.clone())),
            "abort-removal" => Action::AbortRemoval(Some(self.removal.clone())),
            "abort" => Action::Abort,
            "retry" => Action::Retry { failed: false },
            "undo" => Action::Undo(self.revision),
            other => {
                return Err(Refusal::invalid(format_args!(
                    "action: {other:?} is unknown"
                )));
            }
        })
    }
}

pub(super) async fn steer(
    State(feed): State<Feed>,
    AsUser(client): AsUser,
    Json(asked): Json<Steering>,
) -> Answer {
    offload(&ACTIONS, async move || {
        let ((namespace, name), action) = (set_name(&asked.set)?, asked.action()?);
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let target = Target {
            access: Access { client, namespace },
            name,
        };
        let shown = match action {
            Action::Approve { .. } => Some("/view/scopes/approve/digest"),
            Action::ApproveRemoval(_) => Some("/view/scopes/removal/digest"),
            _ => None,
        };
        if let Some(path) = shown {
            // Only a user who may read the set learns whether the list is right.
            target.get().await?;
            let overview = feed.fresh().await;
            if set_in(&overview, &asked.set).pointer(path) != Some(&json!(asked.digest)) {
                let why = "the clusters have changed since you looked; nothing was done";
                return Err(Refusal(StatusCode::CONFLICT, why.to_owned()));
            }
        }
        let is_about_template = matches!(
            action,
            Action::Approve { .. }
                | Action::ApproveRemoval(_)
                | Action::Abort
                | Action::Retry { .. }
                | Action::Undo(_)
        );
        if is_about_template {
            let set = target.get().await?;
            let record = Releases::read(set.metadata.annotations.as_ref());
            if template_id(&target.revision(&set)?) != asked.template
                || record.map(|it| it.current.number) != asked.release
            {
                let why = "the release has changed since you looked; nothing was done";
                return Err(Refusal(StatusCode::CONFLICT, why.to_owned()));
            }
        }
        Ok(json!({"message": action.run(&target).await?}))
    })
    .await
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum View {
    Pods,
    Events,
    Log,
    Previous,
}

/// Asks about one object.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Looking {
    view: View,
    /// The namespace of the set.
    team: String,
    cluster: String,
    kind: String,
    namespace: String,
    name: String,
}

pub(super) async fn look(AsUser(client): AsUser, Json(asked): Json<Looking>) -> Answer {
    let Looking {
        view,
        team,
        cluster,
        kind: resource,
        namespace,
        name,
    } = asked;
    names::team_name(&team).map_err(Refusal::invalid)?;
    let log = |previous| {
        Form::Log(Log {
            tail: Some(LOG_LINES),
            previous,
            ..Log::default()
        })
    };
    let of_object = Question {
        resource,
        namespace: namespace.clone(),
        name: name.clone(),
        ..Question::default()
    };
    let question = match view {
        View::Pods => Question {
            pods: true,
            ..of_object
        },
        View::Events => Question {
            namespace,
            ..events_of(Some(&name), None)
        },
        View::Log => Question {
            form: log(false),
            ..of_object
        },
        View::Previous => Question {
            form: log(true),
            ..of_object
        },
    };
    offload(&QUERIES, async move || {
        let (answer, content) = query::ask(&client, &[&team], (&question, &cluster), QUERY_TIMEOUT).await?;
        let mut events: Vec<_> = content.decoded().filter(|it| it.cells.is_empty()).map(|it| event_cells(&it.object)).collect();
        events.sort();
        let events: Vec<_> = events.into_iter().rev().map(|it| it.1).collect();
        let pods: Vec<_> = content.decoded().map(|it| it.cells).filter(|it| !it.is_empty()).collect();
        Ok(json!({"state": answer.state.to_string(), "message": answer.message, "columns": content.columns,
            "pods": pods, "events": events, "source": content.source, "log": content.log}))
    })
    .await
}

/// Names a failure, as its record does.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Failed {
    set: String,
    template: String,
    cluster: String,
}

pub(super) async fn failure_log(AsUser(client): AsUser, Json(asked): Json<Failed>) -> Answer {
    offload(&QUERIES, async move || {
        let (team, name) = set_name(&asked.set)?;
        let question = Question::failure_log(&owner_label(team, name), &asked.template);
        let (answer, content) =
            query::ask(&client, &[team], (&question, &asked.cluster), QUERY_TIMEOUT).await?;
        Ok(
            json!({"state": answer.state.to_string(), "message": answer.message,
            "source": content.source, "log": content.log}),
        )
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_page_can_act() {
        for (headers, expected) in [
            (
                &[(OWN_PAGE, "1"), ("sec-fetch-site", "same-origin")][..],
                true,
            ),
            (&[(OWN_PAGE, "1")], true),
            (&[("sec-fetch-site", "same-origin")], false),
            (&[(OWN_PAGE, "1"), ("sec-fetch-site", "same-site")], false),
        ] {
            let parsed = headers
                .iter()
                .map(|it| (it.0.parse().unwrap(), it.1.parse().unwrap()));
            assert_eq!(is_from_own_page(&parsed.collect()), expected, "{headers:?}");
        }
    }
}
