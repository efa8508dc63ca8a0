//! Deletes old Events at an embedded API server, which would keep them forever.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Event;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client, ResourceExt};
use tracing::debug;

/// How long Events are kept. Matches kube-apiserver.
const EVENT_TTL: SignedDuration = SignedDuration::from_hours(1);
/// How often expired Events are deleted.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Page size for listing Events.
const PAGE_SIZE: u32 = 500;

/// Keeps deleting the Events of a component that were last seen over an hour ago. Never returns.
pub async fn expire(client: Client, component: &str) {
    loop {
        tokio::time::sleep(PRUNE_INTERVAL).await;
        // Boxed, so that the task is small while it sleeps.
        Box::pin(prune(&client, component, Timestamp::now() - EVENT_TTL)).await;
    }
}

async fn prune(client: &Client, component: &str, limit: Timestamp) {
    let all: Api<Event> = Api::all(client.clone());
    let mut params = ListParams::default().limit(PAGE_SIZE);
    loop {
        let Ok(page) = all.list(&params).await else {
            return; // retried at the next interval
        };
        for event in page.items {
            let ours = event.reporting_component.as_deref() == Some(component);
            let old = event.last_timestamp.as_ref().is_some_and(|at| at.0 < limit);
            if ours && old {
                let namespace = event.metadata.namespace.as_deref().unwrap_or("default");
                let api: Api<Event> = Api::namespaced(client.clone(), namespace);
                if let Err(error) = api
                    .delete(&event.name_any(), &DeleteParams::default())
                    .await
                {
                    debug!(%error, "failed to delete an old Event");
                }
            }
        }
        match page.metadata.continue_ {
            Some(token) if !token.is_empty() => params = params.continue_token(&token),
            _ => return,
        }
    }
}
