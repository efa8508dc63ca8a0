//! Replaces `overview` in builds without the `dashboard` feature.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;

use super::Roles;
use super::context::Context;
use crate::features::Feature;
use crate::http::{Dashboard, Login};
use muster_settings::Settings;

/// Returns a route that explains why there is no dashboard.
pub(super) fn routes(_: &Settings, _: Roles, _: &Context, _: Login) -> Dashboard {
    let explain = || async {
        let error = Feature::Dashboard.missing("this page");
        (StatusCode::NOT_FOUND, format!("{error}\n"))
    };
    Dashboard {
        open: Router::new().route("/", get(explain)),
        ..Dashboard::default()
    }
}
