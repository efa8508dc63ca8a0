//! `muster status --watch`: reprints the fleet status when it changes.

use std::pin::pin;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use kube::core::PartialObjectMeta;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER_LABEL;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_contract::query::carrier::OTHER_WORKS;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::fleet_apis;
use super::fleet_tables::Printer;
use super::views::Views;
use crate::cli::client::pagination::PAGE_SIZE;
use muster_ctl::access::missing_namespace_error;
use muster_ctl::error::{CommandError, failed_to, permanent_watch_error, watch_message};
use muster_ctl::print;

/// The batching window for redraws, roughly the time it takes to notice one.
const COALESCE_INTERVAL: Duration = Duration::from_millis(200);
/// How long a change of a work can stay unseen if the status of its set does not show it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Prints the fleet whenever it changes. Returns only on error.
pub(super) async fn follow(
    client: Client,
    namespace: Option<&str>,
    printer: &mut Printer,
) -> Result<(), CommandError> {
    if let Some(namespace) = namespace
        && let Some(error) = missing_namespace_error(&client, namespace).await
    {
        return Err(error);
    }
    let (mut sets, mut others) = (set_changes(&client, namespace), other_changes(&client));
    let (mut views, mut last_error) = (Views::default(), String::new());
    let mut report = |message: String| {
        if message != last_error && !message.is_empty() {
            print::note(&message);
        }
        last_error = message;
    };
    let mut redraw = pin!(sleep(REFRESH_INTERVAL));
    let (mut is_watching, mut interval) = (false, COALESCE_INTERVAL);
    loop {
        tokio::select! {
            event = sets.next() => match event {
                None => return Err(CommandError::Refused("the watches ended".to_owned())),
                Some(Ok(())) => is_watching = true,
                Some(Err(error)) => {
                    if let Some(refusal) = permanent_watch_error(&error) {
                        return Err(failed_to("watch ManifestWorkReplicaSets")(refusal));
                    }
                    let message = watch_message(&error);
                    report(format!("failed to watch ManifestWorkReplicaSets, retrying: {message}"));
                    continue;
                }
            },
            // The report has a note on what the user may not read.
            Some(event) = others.next() => if event.is_err() {
                continue;
            },
            () = &mut redraw, if is_watching => {
                let began = Instant::now();
                let pause = match Box::pin(fleet_apis::read(&client, namespace)).await {
                    Ok((mut fleet, mut notes)) => {
                        views.complete(&client, &mut fleet, &mut notes).await;
                        printer.show(&fleet.report(namespace), &notes)?;
                        report(String::new());
                        REFRESH_INTERVAL
                    }
                    Err(error) if error.is_forbidden() => return Err(error),
                    Err(error) => {
                        report(format!("{error}; retrying"));
                        COALESCE_INTERVAL * 10
                    }
                };
                // A rollout in a large fleet must not keep the hub listing all the time.
                interval = COALESCE_INTERVAL.max(began.elapsed() * 4);
                redraw.as_mut().reset(Instant::now() + pause.max(interval));
                continue;
            }
        }
        let due = redraw.deadline().min(Instant::now() + interval);
        redraw.as_mut().reset(due);
    }
}

type Changes = BoxStream<'static, watcher::Result<()>>;

fn changes<K>(api: Api<K>, labels: Option<String>) -> Changes
where
    K: Resource + Clone + DeserializeOwned + Send + 'static,
{
    let mut config = watcher::Config::default().page_size(PAGE_SIZE);
    config.label_selector = labels;
    let events = muster_kubeclient::watcher(api, config).default_backoff();
    // The start of a list says nothing about the server.
    let events = events.filter(|it| std::future::ready(!matches!(it, Ok(watcher::Event::Init))));
    events.map(|event| event.map(drop)).boxed()
}

fn set_changes(client: &Client, namespace: Option<&str>) -> Changes {
    let api: Api<PartialObjectMeta<ManifestWorkReplicaSet>> = match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    };
    changes(api, None)
}

/// Watches the clusters, and the works that no set reports on.
fn other_changes(client: &Client) -> Changes {
    let clusters = Api::<PartialObjectMeta<ManagedCluster>>::all(client.clone());
    let works = Api::<PartialObjectMeta<ManifestWork>>::all(client.clone());
    let labels = format!("!{OWNER_LABEL},{OTHER_WORKS}");
    stream::select(changes(clusters, None), changes(works, Some(labels))).boxed()
}

#[cfg(test)]
mod tests {
    use muster_apiserver::{ApiServer, Storage};

    use super::*;

    #[tokio::test]
    async fn a_missing_namespace_is_reported() {
        let server = ApiServer::builder().storage(Storage::Memory);
        let server = server.build().await.unwrap();
        let mut printer = Printer::new(None, Some("nope".to_owned()));
        let result = follow(server.client(), Some("nope"), &mut printer).await;
        assert_eq!(result.unwrap_err().to_string(), "namespace nope not found");
        server.shutdown().await;
    }
}
