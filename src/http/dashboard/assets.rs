//! The files of the page.

use axum::Router;
use axum::http::header;
use axum::routing::get;

/// The content security policy: no external resources and no embedding in other pages.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const FILES: &[(&str, &str)] = &[
    ("/", include_str!("page/index.html")),
    ("/dashboard/style.css", include_str!("page/style.css")),
    ("/dashboard/page.js", include_str!("page/page.js")),
    ("/dashboard/actions.js", include_str!("page/actions.js")),
    ("/dashboard/api.js", include_str!("page/api.js")),
    ("/dashboard/clusters.js", include_str!("page/clusters.js")),
    ("/dashboard/failure.js", include_str!("page/failure.js")),
    ("/dashboard/libraries.js", include_str!("page/libraries.js")),
    ("/dashboard/login.js", include_str!("page/login.js")),
    ("/dashboard/model.js", include_str!("page/model.js")),
    ("/dashboard/parts.js", include_str!("page/parts.js")),
    ("/dashboard/plots.js", include_str!("page/plots.js")),
    ("/dashboard/process.js", include_str!("page/process.js")),
    ("/dashboard/revisions.js", include_str!("page/revisions.js")),
    ("/dashboard/set.js", include_str!("page/set.js")),
    ("/dashboard/sets.js", include_str!("page/sets.js")),
    ("/dashboard/tree.js", include_str!("page/tree.js")),
    ("/dashboard/waves.js", include_str!("page/waves.js")),
    (
        "/dashboard/vendor/hooks.js",
        include_str!("page/vendor/hooks.js"),
    ),
    (
        "/dashboard/vendor/htm.js",
        include_str!("page/vendor/htm.js"),
    ),
    (
        "/dashboard/vendor/preact.js",
        include_str!("page/vendor/preact.js"),
    ),
    (
        "/dashboard/vendor/uplot.css",
        include_str!("page/vendor/uplot.css"),
    ),
    (
        "/dashboard/vendor/uplot.js",
        include_str!("page/vendor/uplot.js"),
    ),
    (
        "/dashboard/vendor/LICENSES.txt",
        include_str!("page/vendor/LICENSES.txt"),
    ),
];

pub(super) fn routes() -> Router {
    FILES.iter().fold(Router::new(), |routes, &(path, text)| {
        let kind = match path.rsplit('.').next() {
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("txt") => "text/plain; charset=utf-8",
            _ => "text/html; charset=utf-8",
        };
        let headers = [
            (header::CONTENT_TYPE, kind),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            // The assets change with each upgrade.
            (header::CACHE_CONTROL, "no-cache"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        routes.route(path, get(move || async move { (headers, text) }))
    })
}

#[cfg(test)]
mod tests {
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn assets_are_served_with_a_policy_that_loads_nothing_external() {
        for (path, kind) in [
            ("/", "text/html"),
            ("/dashboard/style.css", "text/css"),
            ("/dashboard/page.js", "text/javascript"),
        ] {
            let request = http::Request::get(path).body(axum::body::Body::empty());
            let response = routes().oneshot(request.unwrap()).await.unwrap();
            let text = |name| response.headers()[name].to_str().unwrap();
            assert!(text(header::CONTENT_TYPE).starts_with(kind), "{path}");
            assert!(text(header::CONTENT_SECURITY_POLICY).starts_with("default-src 'none'"));
        }
    }
}
