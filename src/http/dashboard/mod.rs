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
//! | `POST /dashboard/steer`, `POST /dashboard/look` | an action; a live query |
//! | `POST /dashboard/failure-log` | the log lines that an agent has kept of a failure |
//!
//! One who has logged in over HTTPS sees only what RBAC lets them list.

mod actions;
mod api;
mod assets;
mod checks;
mod clusters;
mod explain;
mod feed;
mod revisions;
mod viewer;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use tokio_util::sync::CancellationToken;

use self::feed::Feed;
pub(crate) use self::viewer::Hub;
use self::viewer::Viewer;
use super::probes::SnapshotFn;

/// Returns the dashboard routes.
pub(crate) fn router(
    snapshot: SnapshotFn,
    check: SnapshotFn,
    hub: Hub,
    shutdown: CancellationToken,
) -> Router {
    let feed = Feed::new(snapshot, shutdown);
    Router::new()
        .route(
            "/dashboard/clusters",
            get(clusters::get).with_state(feed.clone()),
        )
        .route(
            "/dashboard/checks",
            checks::route(check).layer(from_fn(only_with_all_rights)),
        )
        .route("/dashboard/explain", get(explain::get))
        .route("/dashboard/revisions", get(revisions::get))
        .route("/dashboard/user", get(actions::user))
        .route("/dashboard/steer", post(actions::steer))
        .route("/dashboard/look", post(actions::look))
        .route("/dashboard/failure-log", post(actions::failure_log))
        .merge(feed.routes())
        .merge(assets::routes())
        .layer(Extension(hub))
}

async fn only_with_all_rights(
    mut viewer: Viewer,
    request: Request,
    next: Next,
) -> Result<Response, StatusCode> {
    viewer
        .sees_all()
        .await?
        .then_some(())
        .ok_or(StatusCode::FORBIDDEN)?;
    Ok(next.run(request).await)
}
