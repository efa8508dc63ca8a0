//! Detects whether the server has accepted a watch request, which kube's watcher does not report.

use std::borrow::Cow;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{Stream, TryStreamExt};
use http::Request;
use http_body_util::BodyExt;
use kube::api::ObjectMeta;
use kube::client::Body;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tower::BoxError;

/// A watcher that keeps `accepted` true while its latest request is a watch the server accepted.
pub(super) fn tracked_watcher<K>(
    api: Api<K>,
    config: watcher::Config,
    accepted: Arc<AtomicBool>,
) -> impl Stream<Item = Result<Event<K>, watcher::Error>> + Send
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let path = api.resource_url().to_owned();
    let client = tracking_client(api.into_client(), accepted);
    let api = Api::<AtPath<K>>::all_with(client, &path);
    watcher::watcher(api, config).map_ok(|event| match event {
        Event::Init => Event::Init,
        Event::InitApply(AtPath(object)) => Event::InitApply(object),
        Event::InitDone => Event::InitDone,
        Event::Apply(AtPath(object)) => Event::Apply(object),
        Event::Delete(AtPath(object)) => Event::Delete(object),
    })
}

fn tracking_client(client: Client, accepted: Arc<AtomicBool>) -> Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, accepted) = (client.clone(), Arc::clone(&accepted));
        let query = request.uri().query().unwrap_or_default();
        let is_watch = query.split('&').any(|pair| pair == "watch=true");
        async move {
            accepted.store(false, Ordering::Relaxed);
            let response = client.send(request).await?;
            accepted.store(
                is_watch && response.status().is_success(),
                Ordering::Relaxed,
            );
            Ok::<_, kube::Error>(response.map(|body| BodyExt::map_err(body, cause)))
        }
    });
    Client::new(service, namespace)
}

/// Unwraps a body error, because the outer client wraps it again.
fn cause(error: kube::Error) -> BoxError {
    match error {
        kube::Error::Service(cause) => cause,
        other => other.into(),
    }
}

/// A `K` addressed by its URL path alone, so that any `Api<K>` can be rebuilt with another client.
#[derive(Debug, Clone, Deserialize)]
#[serde(transparent)]
struct AtPath<K>(K);

impl<K: Resource> Resource for AtPath<K> {
    type DynamicType = String;
    type Scope = K::Scope;

    fn kind(_: &Self::DynamicType) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn group(_: &Self::DynamicType) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn version(_: &Self::DynamicType) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn plural(_: &Self::DynamicType) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn metadata_api() -> bool {
        K::metadata_api()
    }

    fn url_path(path: &Self::DynamicType, _: Option<&str>) -> String {
        path.clone()
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}
