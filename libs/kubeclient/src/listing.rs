//! Lists that are too long to hold at once.

use std::fmt::Debug;

use kube::api::{Api, ListParams};
use serde::de::DeserializeOwned;

/// Objects per page, as in client-go.
pub const PAGE_SIZE: u32 = 500;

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
