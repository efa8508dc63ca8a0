//! Passes registration objects between agents and the hub's API.

mod kind;
mod write;

use futures::stream::BoxStream;
use kube::api::{DynamicObject, TypeMeta};
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use muster_api::constants::CLUSTER_NAME_LABEL_KEY;
use muster_cloudevents::extension::{
    CLUSTER_NAME, DELETION_TIMESTAMP, ORIGINAL_SOURCE, RESOURCE_ID, RESOURCE_VERSION,
};
use muster_cloudevents::resync::ResourceVersions;
use muster_cloudevents::{Action, Event, EventType, Stamp, SubResource};
use tonic::Status;

pub(super) use self::kind::Kind;
use self::kind::{EVENT, LEASE, Scope};
use super::errors::{bad_request, failure};
use super::feed::{Feeds, Resync, View};
use super::reviews::User;
use crate::proto::CloudEvent;

/// The source ID of OCM's server.
const SOURCE: &str = "kube";

/// The size limit of a resync request, which has room for 800 objects.
const MAX_RESYNC_BYTES: usize = 64 << 10;

pub(super) struct Objects {
    hub: Client,
    feeds: Feeds,
}

/// Returns the name of the feeds of a kind and cluster.
fn feed_name(kind: &Kind, cluster: &str) -> Result<String, Status> {
    if kind.name == EVENT {
        return Err(failure(
            405,
            "MethodNotAllowed",
            "events can only be published",
        ));
    }
    Ok(format!("{}/{cluster}", kind.data_type()))
}

impl Objects {
    pub(super) fn new(hub: Client) -> Self {
        Self {
            hub,
            feeds: Feeds::new(),
        }
    }

    fn api(&self, kind: &Kind, cluster: &str) -> Api<DynamicObject> {
        match kind.scope {
            Scope::Namespace => Api::namespaced_with(self.hub.clone(), cluster, &kind.resource()),
            Scope::Name | Scope::Label => Api::all_with(self.hub.clone(), &kind.resource()),
        }
    }

    pub(super) fn subscribe(
        &self,
        kind: &'static Kind,
        cluster: String,
        user: &User,
    ) -> Result<BoxStream<'static, CloudEvent>, Status> {
        let all = watcher::Config::default();
        let config = match kind.scope {
            Scope::Name => all.fields(&format!("metadata.name={cluster}")),
            Scope::Label => all.labels(&format!("{CLUSTER_NAME_LABEL_KEY}={cluster}")),
            Scope::Namespace if kind.name == LEASE => all.labels(CLUSTER_NAME_LABEL_KEY),
            Scope::Namespace => all,
        };
        let (name, api) = (feed_name(kind, &cluster)?, self.api(kind, &cluster));
        self.feeds
            .subscribe(&name, user, api, config, Whole { kind, cluster })
    }

    pub(super) async fn publish(
        &self,
        kind: &'static Kind,
        cluster: &str,
        user: &User,
        event_type: &EventType,
        event: &Event,
    ) -> Result<(), Status> {
        if !event_type.is_resync_request() {
            let api = self.api(kind, cluster);
            return write::write(api, kind, cluster, user, event_type, &event.data).await;
        }
        let name = feed_name(kind, cluster)?;
        if event.data.len() > MAX_RESYNC_BYTES {
            return Err(bad_request(format_args!(
                "the request is over {MAX_RESYNC_BYTES} bytes"
            )));
        }
        let reported: ResourceVersions =
            serde_json::from_slice(&event.data).map_err(bad_request)?;
        let known = reported.versions.iter();
        let known = known
            .map(|it| (it.id.to_string(), it.version.to_string()))
            .collect();
        self.feeds
            .resync(
                &name,
                Resync {
                    known,
                    is_complete: true,
                },
            )
            .await;
        Ok(())
    }
}

/// Shows whole objects.
struct Whole {
    kind: &'static Kind,
    cluster: String,
}

impl Whole {
    fn event(&self, action: Action, id: String) -> Event {
        let event_type = EventType::new(self.kind.data_type(), SubResource::Spec, action);
        Event::new(Stamp::now(), SOURCE, &event_type)
            .with(CLUSTER_NAME, &self.cluster)
            .with(ORIGINAL_SOURCE, "")
            .with(RESOURCE_ID, id)
    }
}

impl View for Whole {
    type Object = DynamicObject;
    const MAX_OBJECTS: usize = 2_000;

    fn identify(&self, object: &DynamicObject) -> (String, String) {
        (
            object.uid().unwrap_or_default(),
            object.resource_version().unwrap_or_default(),
        )
    }

    fn changed(&mut self, mut object: DynamicObject, action: Action) -> Option<Event> {
        let ((id, version), resource) = (self.identify(&object), self.kind.resource());
        // The items of a list have no type.
        object.types = Some(TypeMeta {
            api_version: resource.api_version,
            kind: resource.kind,
        });
        object.metadata.managed_fields = None;
        let event = self.event(action, id).with(RESOURCE_VERSION, version);
        Some(event.with_json(serde_json::to_vec(&object).ok()?))
    }

    fn removed(&mut self, id: String, _: Option<DynamicObject>) -> Option<Event> {
        let event = self.event(Action::DeleteRequest, id);
        Some(event.with(DELETION_TIMESTAMP, jiff::Timestamp::now().to_string()))
    }
}
