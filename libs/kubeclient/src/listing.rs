//! Lists that are too long to hold at once.

use std::fmt::Debug;

use kube::Client;
use kube::api::{Api, ListParams};
use serde::de::DeserializeOwned;

use crate::deadline::{ListTooLarge, read_list};

/// Objects per page, as in client-go.
pub const PAGE_SIZE: u32 = 500;

/// The most bytes in a page of several objects.
const MAX_PAGE_BYTES: usize = 8 << 20;

/// Reads the page that `request` asks for with a limit. The API counts only objects, so a page that
/// grows too large is dropped, and asked for again with a lower `limit`, which stays.
///
/// # Errors
///
/// Fails if the page cannot be read.
pub async fn bounded_page(
    client: &Client,
    limit: &mut u32,
    request: impl Fn(u32) -> kube::Result<http::Request<Vec<u8>>>,
) -> kube::Result<Vec<u8>> {
    loop {
        let max_bytes = if *limit > 1 {
            MAX_PAGE_BYTES
        } else {
            usize::MAX
        };
        match read_list(client, request(*limit)?, || max_bytes).await {
            Err(kube::Error::Service(error)) if error.is::<ListTooLarge>() => {
                *limit = (*limit / 4).max(1);
            }
            page => return page,
        }
    }
}

/// Lists objects page by page and passes each to `visit`. A limit in `params` is the page size.
///
/// # Errors
///
/// Fails if a page cannot be read.
pub async fn list_each<K: Clone + DeserializeOwned + Debug>(
    api: &Api<K>,
    params: &ListParams,
    mut visit: impl FnMut(K),
) -> kube::Result<()> {
    let mut params = params.clone().limit(params.limit.unwrap_or(PAGE_SIZE));
    loop {
        let page = api.list(&params).await?;
        page.items.into_iter().for_each(&mut visit);
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::client::Body;

    use super::*;

    #[tokio::test]
    async fn a_page_of_large_objects_has_fewer() {
        for (object_bytes, expected) in [(1_000, 500), (250_000, 31), (MAX_PAGE_BYTES + 1, 1)] {
            let server = tower::service_fn(move |request: http::Request<Body>| async move {
                let limit: usize = request.uri().path()[1..].parse().unwrap();
                let bytes = (limit * object_bytes).min(2 * MAX_PAGE_BYTES);
                Ok::<_, std::io::Error>(http::Response::new(Body::from(vec![0; bytes])))
            });
            let (client, mut limit) = (Client::new(server, "default"), PAGE_SIZE);
            let request = |limit| {
                Ok(http::Request::get(format!("/{limit}"))
                    .body(Vec::new())
                    .unwrap())
            };
            let page = bounded_page(&client, &mut limit, request).await.unwrap();
            assert_eq!(
                (limit, page.len()),
                (expected, expected as usize * object_bytes)
            );
        }
    }
}
