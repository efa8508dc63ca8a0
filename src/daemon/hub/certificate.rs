//! Keeps the HTTPS certificate of hubs that have no data directory in a Secret, beside their lease.

use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::PostParams;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_workclient::api_text;
use tracing::warn;

use crate::http::tls::{self, Presented};

const NAME: &str = "muster-https";
const KEY: &str = "https.pem";

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{}", api_text::text(.0))]
    Api(#[from] kube::Error),
    #[error("{KEY}: {0}")]
    Unusable(#[from] std::io::Error),
}

async fn present(secrets: &Api<Secret>, hosts: &[String], port: &Presented) -> Result<(), Error> {
    let stored = if let Some(stored) = secrets.get_opt(NAME).await? {
        stored
    } else {
        let mut new = Secret::default();
        new.metadata.name = Some(NAME.to_owned());
        new.data = Some([(KEY.to_owned(), ByteString(tls::identity(None, hosts)?))].into());
        secrets.create(&PostParams::default(), &new).await?
    };
    let identity = stored.data.unwrap_or_default().remove(KEY);
    Ok(port.set(&identity.unwrap_or_default().0)?)
}

/// Makes the port present the stored certificate, which the first hub creates.
pub(super) async fn share(secrets: Api<Secret>, hosts: Vec<String>, port: Arc<Presented>) {
    let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
    while let Err(error) = Box::pin(present(&secrets, &hosts, &port)).await {
        warn!(secret = NAME, %error, "failed to load the HTTPS certificate, retrying");
        tokio::time::sleep(backoff.failed()).await;
    }
}
