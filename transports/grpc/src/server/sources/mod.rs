//! Serves sources as Maestro does: their works are stored in the hub, which delivers them like its
//! own and reports their statuses back.

mod bundle;
pub(super) mod rest;
mod search;
mod statuses;

use futures::stream::BoxStream;
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use muster_api::work::ManifestWork;
use muster_apimachinery::validation::{is_dns_label, is_dns_subdomain};
use muster_cloudevents::resync::{Resource, StatusHashes};
use muster_cloudevents::{Action, Event, EventType, work};
use tokio::sync::Semaphore;
use tonic::Status;

pub use self::bundle::SOURCE_LABEL;
use self::statuses::Statuses;
use super::errors::{bad_request, failure, from_api};
use super::feed::{Feeds, Resync};
use super::reviews::User;
use crate::proto::CloudEvent;

/// An update races with the statuses of the work.
const MAX_ATTEMPTS: u32 = 8;
/// Concurrent REST requests. Each may read all works of a source.
const MAX_READERS: usize = 4;

pub(super) struct Sources {
    hub: Client,
    feeds: Feeds,
    readers: Semaphore,
}

impl Sources {
    pub(super) fn new(hub: Client) -> Self {
        Self {
            hub,
            feeds: Feeds::new(),
            readers: Semaphore::new(MAX_READERS),
        }
    }

    pub(super) fn subscribe(
        &self,
        source: &str,
        user: &User,
    ) -> Result<BoxStream<'static, CloudEvent>, Status> {
        let own = watcher::Config::default().labels(&format!("{SOURCE_LABEL}={source}"));
        let works = Api::all(self.hub.clone());
        self.feeds
            .subscribe(source, user, works, own, Statuses::new(source))
    }

    pub(super) async fn publish(
        &self,
        source: &str,
        event_type: &EventType,
        event: &Event,
    ) -> Result<(), Status> {
        if event_type.is_resync_request() {
            let StatusHashes { hashes } =
                serde_json::from_slice(&event.data).map_err(bad_request)?;
            let is_complete = hashes.is_empty();
            let known = hashes
                .into_iter()
                .map(|it| (it.id.to_string(), it.hash))
                .collect();
            self.feeds
                .resync(source, Resync { known, is_complete })
                .await;
            return Ok(());
        }
        let work = work::decode_spec(event).map_err(bad_request)?;
        let cluster = work.namespace().unwrap_or_default();
        if !is_dns_label(&cluster) || !is_dns_subdomain(Resource::uid(&work)) {
            return Err(bad_request("clustername and resourceid must be DNS names"));
        }
        let works = Api::namespaced(self.hub.clone(), &cluster);
        let (base, is_deleting) = (work.version(), work.is_deleting());
        let work = bundle::to_stored(source, work);
        match event_type.action {
            _ if is_deleting => delete(&works, &work).await,
            Action::CreateRequest => {
                let created = works.create(&PostParams::default(), &work).await;
                created.map(drop).map_err(from_api)
            }
            Action::UpdateRequest => update(&works, &work, base).await,
            _ => Err(bad_request("unsupported action")),
        }
    }
}

/// Returns the stored form of `work`. A work of the hub or of another source does not count.
async fn find(
    works: &Api<ManifestWork>,
    work: &ManifestWork,
) -> Result<Option<ManifestWork>, Status> {
    let stored = works.get_opt(&work.name_any()).await.map_err(from_api)?;
    Ok(stored.filter(|stored| bundle::source_of(stored) == bundle::source_of(work)))
}

/// `base` is the version that the source has read, or 0 for any.
async fn update(works: &Api<ManifestWork>, work: &ManifestWork, base: i64) -> Result<(), Status> {
    let (name, mut attempts) = (work.name_any(), 0);
    loop {
        let missing = || failure(404, "NotFound", format_args!("resource {name} not found"));
        let mut stored = find(works, work).await?.ok_or_else(missing)?;
        let latest = stored.version();
        if base != 0 && base != latest {
            let text = "the resource version is not the latest, the latest version";
            return Err(failure(409, "Conflict", format_args!("{text}: {latest}")));
        }
        stored.spec.clone_from(&work.spec);
        stored.annotations_mut().extend(work.annotations().clone());
        attempts += 1;
        match works.replace(&name, &PostParams::default(), &stored).await {
            Err(kube::Error::Api(status)) if status.is_conflict() && attempts < MAX_ATTEMPTS => {}
            result => return result.map(drop).map_err(from_api),
        }
    }
}

async fn delete(works: &Api<ManifestWork>, work: &ManifestWork) -> Result<(), Status> {
    let Some(stored) = find(works, work).await? else {
        return Ok(());
    };
    let same = Preconditions {
        uid: stored.metadata.uid,
        resource_version: None,
    };
    match works
        .delete(
            &work.name_any(),
            &DeleteParams::default().preconditions(same),
        )
        .await
    {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        result => result.map(drop).map_err(from_api),
    }
}
