//! A client that keeps works in one API server and everything else in another.

use std::any::Any;
use std::sync::Arc;

use kube::Client;
use kube::client::Body;
use muster_api::constants::WORK_GROUP_NAME;

/// Returns a client that sends requests for ManifestWorks to `works`, and all others to `rest`.
/// `guard` lives as long as the client and its clones.
pub(crate) fn split(works: Client, rest: Client, guard: Arc<dyn Any + Send + Sync>) -> Client {
    let namespace = rest.default_namespace().to_owned();
    let route = tower::service_fn(move |request: http::Request<Body>| {
        let _guard = &guard;
        let client = if is_for_works(request.uri().path()) {
            works.clone()
        } else {
            rest.clone()
        };
        async move { client.send(request).await }
    });
    Client::new(route, namespace)
}

fn is_for_works(path: &str) -> bool {
    let mut segments = path.split('/').skip(1);
    if (segments.next(), segments.next()) != (Some("apis"), Some(WORK_GROUP_NAME)) {
        return false;
    }
    match segments.nth(1) {
        Some("namespaces") => segments.nth(1) == Some("manifestworks"),
        resource => resource == Some("manifestworks"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_works_are_routed_to_their_store() {
        for (path, expected) in [
            ("v1/manifestworks", true),
            ("v1/namespaces/edge/manifestworks", true),
            ("v1/namespaces/namespaces/manifestworks/a/status", true),
            ("v1", false),
            ("v1/appliedmanifestworks/manifestworks", false),
            (
                "v1alpha1/namespaces/manifestworks/manifestworkreplicasets",
                false,
            ),
        ] {
            assert_eq!(
                is_for_works(&format!("/apis/{WORK_GROUP_NAME}/{path}")),
                expected,
                "{path}"
            );
        }
        assert!(!is_for_works("/apis/example.org/v1/manifestworks"));
    }
}
