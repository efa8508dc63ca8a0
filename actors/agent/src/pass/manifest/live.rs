//! Reads the object of a manifest.

use muster_api::work::{AppliedManifestResourceMeta, ManifestResourceMeta};
use muster_informers::{Concern, ObjectRead, Stamp};
use muster_work::apply::Desired;
use muster_work::availability::is_identified;
use muster_work::dry_run::Effect;
use muster_work::ownership::ObjectId;
use serde_json::Value;

use crate::client::calls::Lookup;
use crate::client::spoke::Target;
use crate::object_key::{gvk_of, path_of};
use crate::observe::Reading;
use crate::pass::preview::drift;
use crate::pass::state::{Pass, Tracked};
use crate::pass::work_status::ReadOutcome;

/// The live state of the object.
pub(super) enum Live {
    Found(Value),
    NotFound,
    Failed(String),
    /// It was not read, because its path is unknown.
    Unidentified,
}

impl Live {
    pub(super) fn outcome(&self) -> ReadOutcome {
        match self {
            Self::Found(_) => ReadOutcome::Found,
            Self::NotFound => ReadOutcome::NotFound,
            Self::Failed(error) => ReadOutcome::Failed(error.clone()),
            Self::Unidentified => ReadOutcome::Unidentified,
        }
    }

    /// Returns whether the object exists and is not being deleted.
    pub(super) fn is_staying(&self) -> bool {
        matches!(self, Self::Found(live) if live["metadata"]["deletionTimestamp"].is_null())
    }

    pub(super) fn drift_from(&self, manifest: &Desired) -> Option<Effect> {
        match self {
            Self::Found(live) => Some(drift(manifest, Some(live))),
            Self::NotFound => Some(drift(manifest, None)),
            Self::Failed(_) | Self::Unidentified => None,
        }
    }
}

/// Returns the outcome of a read, and the record entry.
pub(super) fn reading_of(live: &Live, meta: &ManifestResourceMeta) -> (Option<Reading>, Tracked) {
    match live {
        Live::Found(object) => (
            Some(Reading::of(object)),
            Tracked::Object(record_of(meta, object)),
        ),
        Live::NotFound => (Some(Reading::Absent), Tracked::Absent),
        Live::Failed(_) | Live::Unidentified => (None, Tracked::Unresolved),
    }
}

/// Returns a read for the change detector, if the object's state is known.
pub(super) fn object_read(
    live: &Live,
    meta: &ManifestResourceMeta,
    concern: Concern,
) -> Option<ObjectRead> {
    let stamp = match live {
        Live::Found(object) => Some(Stamp::of(object)?),
        Live::NotFound => None,
        Live::Failed(_) | Live::Unidentified => return None,
    };
    Some(ObjectRead {
        path: path_of(meta),
        stamp,
        concern,
    })
}

fn record_of(meta: &ManifestResourceMeta, object: &Value) -> AppliedManifestResourceMeta {
    debug_assert!(is_identified(meta), "an object was found, so it has a path");
    AppliedManifestResourceMeta {
        group: meta.group.clone(),
        version: meta.version.clone(),
        resource: meta.resource.clone(),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: object["metadata"]["uid"]
            .as_str()
            .unwrap_or_default()
            .to_owned(),
    }
}

pub(super) fn id_of(meta: &ManifestResourceMeta) -> ObjectId<'_> {
    Target::from(meta).id()
}

impl Pass<'_> {
    pub(super) async fn look_up(&mut self, meta: &ManifestResourceMeta) -> Live {
        if let Some(lost) = &self.lost {
            return Live::Failed(lost.to_string());
        }
        match self.env.spoke.find(Target::from(meta)).await {
            Ok(Lookup::Found(object)) => Live::Found(object),
            Ok(Lookup::NoObject) => Live::NotFound,
            Ok(Lookup::NoRoute) => {
                // It may exist in another version.
                self.env.spoke.mapper.forget(gvk_of(meta)).await;
                self.requeue.types = true;
                Live::Failed(format!("{} is no longer served", Target::from(meta)))
            }
            Err(error) => {
                self.failed(&error);
                Live::Failed(error.to_string())
            }
        }
    }
}
