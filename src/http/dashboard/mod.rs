//! The dashboard: a live view of the process, and a place to steer rollouts.
//!
//! | Path | Response |
//! |---|---|
//! | `/`, and the files of `page/` below `/dashboard` | the page |
//! | `/dashboard/overview` | its data as JSON |
//! | `/dashboard/events` | the same data as server-sent events, one per change |
//! | `/dashboard/checks` | the findings of `muster check` |
//! | `/dashboard/explain?set=NAMESPACE/NAME&state=&labels=&cluster=` | the tree of `muster explain` |
//! | `/dashboard/revisions?set=NAMESPACE/NAME&from=&to=` | a set's revisions, or the diff of two |
//! | `/dashboard/clusters?name=&labels=&cluster=&offset=` | a page of clusters |
//! | `/dashboard/user` | who is logged in |
//! | `POST /dashboard/authorize`, `…/session`, `…/logout` | the steps of a login at the provider |
//! | `POST /dashboard/steer`, `POST /dashboard/look` | an action; a live query |
//! | `POST /dashboard/failure-log` | the log lines that an agent has kept of a failure |
//!
//! One who has logged in over HTTPS sees only what RBAC lets them list.

mod actions;
mod api;
mod assets;
mod checks;
mod clusters;
mod code_flow;
mod explain;
mod feed;
mod images;
mod revisions;
mod viewer;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use tokio_util::sync::CancellationToken;

use self::api::Refusal;
use self::feed::Feed;
pub(crate) use self::viewer::Hub;
use self::viewer::Viewer;
use super::probes::{Dashboard, SnapshotFn};

/// Returns the dashboard routes.
pub(crate) fn router(
    snapshot: SnapshotFn,
    check: SnapshotFn,
    hub: Hub,
    shutdown: CancellationToken,
) -> Dashboard {
    let feed = Feed::new(snapshot, shutdown);
    let open = assets::routes()
        .route("/dashboard/user", get(actions::user))
        .merge(code_flow::routes(hub.login.clone()))
        .layer(Extension(hub.clone()));
    let of_users = Router::new()
        .route(
            "/dashboard/clusters",
            get(clusters::get).with_state(feed.clone()),
        )
        .route(
            "/dashboard/checks",
            checks::route(check).layer(from_fn(only_with_all_rights)),
        )
        .route(
            "/dashboard/explain",
            get(explain::get).with_state(feed.clone()),
        )
        .route("/dashboard/revisions", get(revisions::get))
        .route(
            "/dashboard/steer",
            post(actions::steer).with_state(feed.clone()),
        )
        .route("/dashboard/look", post(actions::look))
        .route("/dashboard/failure-log", post(actions::failure_log))
        .merge(feed.routes())
        .layer(Extension(hub));
    Dashboard { open, of_users }
}

async fn only_with_all_rights(
    mut viewer: Viewer,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    if !viewer.sees_all().await? {
        let why = "you need the right to list manifestworkreplicasets and manifestworks in all namespaces";
        return Err(Refusal(StatusCode::FORBIDDEN, why.to_owned()));
    }
    Ok(next.run(request).await)
}
