//! Keeps the keys of the OIDC provider up to date.

use std::time::Duration;

use futures::AsyncReadExt;
use muster_pki::PkiError;
use muster_pki::jwt::KeySet;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_workclient::api_text::text;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// Providers publish a new key well before they sign with it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum KeysError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Url(#[from] http::uri::InvalidUri),
    #[error("{}", text(.0))]
    Request(#[from] kube::Error),
    #[error("no response within {FETCH_TIMEOUT:?}")]
    Timeout,
    #[error(transparent)]
    Parse(#[from] PkiError),
}

/// Returns the keys in a file. For a URL it returns none, so that the hub starts without its provider.
pub(super) fn initial(source: &str) -> Result<KeySet, KeysError> {
    if source.starts_with("https://") {
        source.parse::<http::Uri>()?;
        return Ok(KeySet::default());
    }
    Ok(KeySet::parse(&std::fs::read(source)?)?)
}

/// Reloads the keys until the future is dropped. After a failure, the old ones stay.
pub(super) async fn follow(source: String, keys: watch::Sender<KeySet>) {
    let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
    loop {
        let loaded = timeout(FETCH_TIMEOUT, load(&source)).await;
        match loaded.unwrap_or(Err(KeysError::Timeout)) {
            Ok(new) => {
                keys.send_replace(new);
                backoff.succeeded();
                sleep(REFRESH_INTERVAL).await;
            }
            Err(error) => {
                warn!(source, %error, "failed to load auth.oidc_jwks, retrying");
                sleep(backoff.failed()).await;
            }
        }
    }
}

async fn load(source: &str) -> Result<KeySet, KeysError> {
    let Some(address) = source.strip_prefix("https://") else {
        return Ok(KeySet::parse(&tokio::fs::read(source).await?)?);
    };
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let client = kube::Client::try_from(kube::Config::new(format!("https://{host}").parse()?))?;
    let mut request = http::Request::new(Vec::new());
    *request.uri_mut() = format!("/{path}").parse()?;
    let mut json = Vec::new();
    Box::pin(client.request_stream(request).await?)
        .take(MAX_BYTES)
        .read_to_end(&mut json)
        .await?;
    Ok(KeySet::parse(&json)?)
}
