//! Follows a few objects by their metadata, on a server that does not pack them. See ADR 0046.
//!
//! Such a server sends a whole object after each change of its status, and compresses no event. So
//! an object is read on its own, compressed, and only if someone else has changed it.

use std::collections::HashMap;

use futures::future::try_join_all;
use kube::Result;
use kube::api::WatchEvent;

use crate::collection::Collection;
use crate::object::AnyObject;
use crate::own_writes::OwnWrites;

/// With more objects, a request for each would cost more than their bytes.
pub(crate) const MAX_OBJECTS: usize = 32;

/// The state of a watch since a list of metadata.
pub(crate) struct Sparing {
    writes: OwnWrites,
    /// The resource version that the consumer has, by UID. It can be ahead of the watch.
    delivered: HashMap<String, String>,
    /// Whether the events have only metadata. It ends when the objects become too many.
    only_metadata: bool,
}

/// Returns whether a resource version is the same as another or later. Only numbers have an order.
fn has_reached(version: &str, wanted: &str) -> bool {
    let numbers = version.parse::<u64>().ok().zip(wanted.parse().ok());
    numbers.map_or(version == wanted, |(version, wanted)| version >= wanted)
}

impl Sparing {
    pub(crate) fn new(writes: OwnWrites) -> Self {
        writes.reset(true);
        Self {
            writes,
            delivered: HashMap::new(),
            only_metadata: true,
        }
    }

    pub(crate) const fn only_metadata(&self) -> bool {
        self.only_metadata
    }

    /// Returns whether the open watch has to make way for one of whole objects.
    pub(crate) fn outgrow(&mut self) -> bool {
        let is_outgrown = self.only_metadata && self.delivered.len() > MAX_OBJECTS;
        if is_outgrown {
            self.only_metadata = false;
            self.writes.reset(false);
        }
        is_outgrown
    }

    /// Reads the objects of a list of metadata. Leaves out those that are gone since.
    pub(crate) async fn read_all(
        &mut self,
        collection: &Collection,
        listed: Vec<AnyObject>,
    ) -> Result<Vec<AnyObject>> {
        let read = listed.into_iter().map(|it| collection.read(it));
        let objects: Vec<_> = try_join_all(read).await?.into_iter().flatten().collect();
        for object in &objects {
            self.deliver(object);
        }
        Ok(objects)
    }

    /// Returns an event with its whole object, or `None` if the consumer does not need it.
    pub(crate) async fn complete(
        &mut self,
        collection: &Collection,
        event: WatchEvent<AnyObject>,
    ) -> Result<Option<WatchEvent<AnyObject>>> {
        Ok(match event {
            WatchEvent::Added(it) => self.whole(collection, it).await?.map(WatchEvent::Added),
            WatchEvent::Modified(it) => self.whole(collection, it).await?.map(WatchEvent::Modified),
            WatchEvent::Deleted(it) => {
                self.writes.forget(it.uid());
                self.delivered.remove(it.uid());
                Some(WatchEvent::Deleted(it))
            }
            other => Some(other),
        })
    }

    async fn whole(
        &mut self,
        collection: &Collection,
        seen: AnyObject,
    ) -> Result<Option<AnyObject>> {
        let uid = seen.uid().to_owned();
        let version = seen.resource_version().unwrap_or_default().to_owned();
        if (self.delivered.get(&uid)).is_some_and(|it| has_reached(it, &version)) {
            return Ok(None);
        }
        if !self.only_metadata {
            self.delivered.remove(&uid);
            return Ok(Some(seen));
        }
        let suffices =
            |it: &AnyObject| (it.resource_version()).is_some_and(|own| has_reached(own, &version));
        let object = match self.writes.take(&uid, suffices).await {
            None => collection.read(seen).await?,
            own => own,
        };
        Ok(object.inspect(|it| self.deliver(it)))
    }

    fn deliver(&mut self, object: &AnyObject) {
        let version = object.resource_version().unwrap_or_default();
        self.delivered
            .insert(object.uid().to_owned(), version.to_owned());
    }
}

impl Drop for Sparing {
    fn drop(&mut self) {
        self.writes.reset(false);
    }
}
