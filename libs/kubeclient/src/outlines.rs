//! Asks the embedded API server for the outlines of large specs. Other servers ignore the header.

use http::{HeaderValue, Request};
use kube::Client;
use kube::client::Body;
use muster_net::packing::OUTLINE_HEADER;

/// Lets the response have outlines in place of specs.
pub fn ask_for_outlines<B>(request: &mut Request<B>) {
    let headers = request.headers_mut();
    headers.insert(OUTLINE_HEADER, HeaderValue::from_static("1"));
}

/// Returns a client whose objects may have an outline in place of their spec: in reads, watches and
/// the responses to writes. Never write such an object back.
///
/// # Panics
///
/// Panics outside of a tokio runtime, as [`Client::new`] does.
pub fn with_outlines(client: &Client) -> Client {
    let whole = client.clone();
    let service = tower::service_fn(move |mut request: Request<Body>| {
        ask_for_outlines(&mut request);
        let whole = whole.clone();
        async move { whole.send(request).await }
    });
    Client::new(service, client.default_namespace())
}
