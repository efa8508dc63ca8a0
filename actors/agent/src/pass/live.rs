//! Reads the object of a manifest.

use muster_api::work::ManifestResourceMeta;
use muster_informers::{Concern, ObjectRead, Stamp};
use serde_json::Value;

use crate::client::calls::Lookup;
use crate::client::spoke::Target;
use crate::object_key::{gvk_of, path_of};
use crate::observe::Reading;
use crate::pass::goal::Subject;
use crate::pass::record::Records;
use crate::pass::state::{Pass, Tracked};
use crate::pass::work_status::ReadOutcome;

/// The live state of the object.
pub(super) enum Live {
    Found(Value),
    NotFound,
    Failed(String),
}

impl Live {
    pub(super) fn outcome(&self) -> ReadOutcome {
        match self {
            Self::Found(_) => ReadOutcome::Found,
            Self::NotFound => ReadOutcome::NotFound,
            Self::Failed(error) => ReadOutcome::Failed(error.clone()),
        }
    }

    pub(super) fn into_object(self) -> Option<Value> {
        match self {
            Self::Found(live) => Some(live),
            Self::NotFound | Self::Failed(_) => None,
        }
    }

    /// Returns whether the object exists and is not being deleted.
    pub(super) fn is_staying(&self) -> bool {
        matches!(self, Self::Found(live) if live["metadata"]["deletionTimestamp"].is_null())
    }

    pub(super) fn reading(&self) -> Option<Reading> {
        match self {
            Self::Found(object) => Some(Reading::of(object)),
            Self::NotFound => Some(Reading::Absent),
            Self::Failed(_) => None,
        }
    }

    /// Returns a read for the change detector, if the object's state is known.
    pub(super) fn read(&self, meta: &ManifestResourceMeta, concern: Concern) -> Option<ObjectRead> {
        let stamp = match self {
            Self::Found(object) => Some(Stamp::of(object)?),
            Self::NotFound => None,
            Self::Failed(_) => return None,
        };
        let path = path_of(meta);
        Some(ObjectRead {
            path,
            stamp,
            concern,
        })
    }

    /// An object stays in the record that owns it, until that of its `part` does.
    pub(super) fn tracked(&self, subject: &Subject<'_>, records: &Records) -> Tracked {
        match self {
            Self::Found(live) => {
                let mut holders = records.owners_of(live);
                holders.extend(holders.is_empty().then_some(subject.part_at));
                Tracked::Object(subject.target().entry(live), holders)
            }
            Self::NotFound => Tracked::Absent,
            Self::Failed(_) => Tracked::Unresolved,
        }
    }
}

pub(super) async fn look_up(pass: &mut Pass<'_>, meta: &ManifestResourceMeta) -> Live {
    if let Some(why) = &pass.tally.stopped {
        return Live::Failed(why.clone());
    }
    match pass.env.spoke.find(Target::from(meta)).await {
        Ok(Lookup::Found(object)) => Live::Found(object),
        Ok(Lookup::NoObject) => Live::NotFound,
        Ok(Lookup::NoRoute) => {
            // It may exist in another version.
            pass.env.spoke.mapper.forget(gvk_of(meta)).await;
            pass.tally.requeue.types = true;
            Live::Failed(format!("{} is no longer served", Target::from(meta)))
        }
        Err(error) => {
            pass.tally.failed(&error);
            Live::Failed(error.to_string())
        }
    }
}
