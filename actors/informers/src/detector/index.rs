//! What each reader has read, what the cluster is known to have, and whether the two differ.

use std::collections::HashMap;
use std::sync::Arc;

use muster_watchrules::watch_plan::{Demand, Resource, Scope, WatchKey};
use muster_workqueue::Coalescer;
use tokio::time::Instant;

use super::stamp::Stamp;
use crate::object::ObjectPath;

/// Which changes of an object cannot wait for the reader's next poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Concern {
    /// None, because the reader watches the object. Polls only check on that watch.
    Watched,
    /// None.
    Nothing,
    /// Its deletion.
    Existence,
    /// Its deletion, and any change outside its status.
    Content,
}

/// An object as a reader has found it.
#[derive(Debug, Clone)]
pub struct ObjectRead {
    /// The object.
    pub path: ObjectPath,
    /// Its state, or `None` if it does not exist.
    pub stamp: Option<Stamp>,
    /// Which changes are urgent.
    pub concern: Concern,
}

/// All objects of one reader.
#[derive(Debug)]
pub struct Reads {
    /// Identifies these reads in their verdicts.
    pub serial: u64,
    /// A time before the first of the reads.
    pub started: Instant,
    /// The objects.
    pub objects: Vec<ObjectRead>,
}

/// Whether a reader has to read again, in order of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Staleness {
    /// Polls would find nothing. Another verdict follows when that may no longer be true.
    Unchanged,
    /// An object is new to the detector. `Unchanged` follows if a list or an event confirms the reads.
    Unknown,
    /// An object may have changed. The next poll must take place.
    Changed,
    /// An object without a watch has a newer version, so an early poll would not be wasted.
    Moved,
    /// A change meets a [`Concern`].
    Drifted,
    /// The list of a poll round has found a change, so the poll must take place now.
    Due,
}

/// The latest state that a list or a watch has shown.
#[derive(Debug, Clone, Copy)]
struct Seen {
    stamp: Option<Stamp>,
    /// The last version that may have changed more than the status.
    drifted_in: u64,
    at: Instant,
}

#[derive(Debug)]
struct Reading {
    reader: u64,
    stamp: Option<Stamp>,
    concern: Concern,
    /// Whether events since the read may have been dropped.
    is_unconfirmed: bool,
}

impl Reading {
    fn verdict(&self, seen: Seen, started: Instant) -> Staleness {
        let drifted = match (self.stamp, seen.stamp) {
            (None, None) => return Staleness::Unchanged,
            (Some(read), Some(now)) if now.version == read.version => return Staleness::Unchanged,
            (Some(read), Some(now)) if now.version > read.version => {
                self.concern == Concern::Content && seen.drifted_in > read.version
            }
            // The versions do not tell which state is newer, but the times may.
            _ if seen.at < started => return Staleness::Unchanged,
            (_, None) => matches!(self.concern, Concern::Existence | Concern::Content),
            (_, Some(_)) => false,
        };
        let version = |stamp: Option<Stamp>| stamp.map(|it| it.version);
        if drifted {
            Staleness::Drifted
        } else if self.concern != Concern::Watched && version(seen.stamp) > version(self.stamp) {
            Staleness::Moved
        } else {
            Staleness::Changed
        }
    }
}

#[derive(Debug)]
struct Object {
    /// Events before this time were dropped, because the object had no reader.
    since: Instant,
    seen: Option<Seen>,
    /// Never empty.
    readings: Vec<Reading>,
}

impl Object {
    fn observe(&mut self, stamp: Option<Stamp>, readers: &mut Readers, is_poll: bool) {
        let (before, drifted_in) = match self.seen {
            Some(seen) => (seen.stamp, seen.drifted_in),
            None => (self.readings[0].stamp, 0),
        };
        let content = before.and_then(|before| before.content);
        let drift = stamp.filter(|now| content.is_none() || now.content != content);
        let seen = Seen {
            stamp,
            drifted_in: drift.map_or(drifted_in, |now| now.version),
            at: Instant::now(),
        };
        self.seen = Some(seen);
        for reading in &mut self.readings {
            readers.raise(reading.reader, is_poll, |at| reading.verdict(seen, at));
            if std::mem::take(&mut reading.is_unconfirmed) {
                readers.confirm(reading.reader);
            }
        }
    }
}

/// The objects of one type in one namespace.
#[derive(Debug, Default)]
struct Group {
    objects: HashMap<Arc<str>, Object>,
    /// The number of readings that have no watch of their own.
    polled: usize,
}

#[derive(Debug)]
struct Reader {
    serial: u64,
    started: Instant,
    paths: Box<[ObjectPath]>,
    verdict: Staleness,
    /// The number of its readings that are unconfirmed.
    unconfirmed: usize,
}

#[derive(Debug, Default)]
struct Readers {
    by_id: HashMap<u64, Reader>,
    /// The serial and the verdict to send to each reader.
    unsent: Coalescer<u64, (u64, Staleness)>,
    /// The objects whose events have led to those verdicts.
    edited: HashMap<u64, Vec<ObjectPath>>,
}

impl Readers {
    fn confirm(&mut self, id: u64) {
        if let Some(reader) = self.by_id.get_mut(&id) {
            reader.unconfirmed -= 1;
            if reader.unconfirmed == 0 && reader.verdict == Staleness::Unknown {
                reader.verdict = Staleness::Unchanged;
                self.unsent.push(id, (reader.serial, reader.verdict));
            }
        }
    }

    /// Replaces a reader's verdict with a more urgent one. `judge` gets the start of its reads.
    fn raise(&mut self, id: u64, is_poll: bool, judge: impl FnOnce(Instant) -> Staleness) {
        let Some(reader) = self.by_id.get_mut(&id) else {
            return;
        };
        let verdict = judge(reader.started);
        if verdict > reader.verdict {
            // A reader with another verdict is already polling by itself.
            let is_due = is_poll && reader.verdict == Staleness::Unchanged;
            reader.verdict = if is_due { Staleness::Due } else { verdict };
            self.unsent.push(id, (reader.serial, reader.verdict));
        }
    }
}

/// The reads of all readers of one cluster.
#[derive(Debug, Default)]
pub(super) struct Index {
    types: HashMap<Resource, HashMap<Arc<str>, Group>>,
    readers: Readers,
}

impl Index {
    /// Replaces the reads of a reader, and judges them. `is_covered` tells whether a working source
    /// reports an object's changes. Returns whether [`Self::demands`] may have changed.
    pub(super) fn track(
        &mut self,
        id: u64,
        reads: Reads,
        is_covered: impl Fn(&ObjectPath) -> bool,
    ) -> bool {
        let previous = self.readers.by_id.remove(&id).map(|reader| reader.paths);
        let previous = previous.unwrap_or_default();
        let polled_before = self.remove_readings(id, &previous);
        let (mut verdict, mut polled, mut added) = (Staleness::Unchanged, 0, false);
        let (mut paths, mut unconfirmed) = (Vec::with_capacity(reads.objects.len()), 0);
        for mut read in reads.objects {
            let covered = is_covered(&read.path);
            let group = self.group_for(&mut read.path);
            let is_polled = usize::from(read.concern != Concern::Watched);
            group.polled += is_polled;
            polled += is_polled;
            let object = group.objects.entry(Arc::clone(&read.path.name));
            let object = object.or_insert_with(|| {
                added = true;
                Object {
                    since: Instant::now(),
                    seen: None,
                    readings: Vec::with_capacity(1),
                }
            });
            let is_unconfirmed = object.since >= reads.started;
            if is_unconfirmed {
                unconfirmed += 1;
                verdict = verdict.max(Staleness::Unknown);
            } else if !covered {
                verdict = verdict.max(Staleness::Changed);
            }
            let reading = Reading {
                reader: id,
                stamp: read.stamp,
                concern: read.concern,
                is_unconfirmed,
            };
            if let Some(seen) = object.seen {
                verdict = verdict.max(reading.verdict(seen, reads.started));
            }
            object.readings.push(reading);
            paths.push(read.path);
        }
        let reader = Reader {
            serial: reads.serial,
            started: reads.started,
            paths: paths.into(),
            verdict,
            unconfirmed,
        };
        self.readers.by_id.insert(id, reader);
        self.readers.unsent.push(id, (reads.serial, verdict));
        self.prune(&previous) || added || polled != polled_before
    }

    /// Returns the group of an object, and makes `path` share the group's allocations.
    fn group_for(&mut self, path: &mut ObjectPath) -> &mut Group {
        let namespaces = self.types.entry(path.resource.clone());
        path.resource = namespaces.key().clone();
        let group = namespaces.or_default().entry(Arc::clone(&path.namespace));
        path.namespace = Arc::clone(group.key());
        group.or_default()
    }

    /// Forgets a reader.
    pub(super) fn untrack(&mut self, id: u64) {
        self.readers.unsent.remove(&id);
        if let Some(reader) = self.readers.by_id.remove(&id) {
            self.remove_readings(id, &reader.paths);
            self.prune(&reader.paths);
        }
    }

    /// Returns how many of the removed readings were polled. [`Self::prune`] must follow.
    fn remove_readings(&mut self, id: u64, paths: &[ObjectPath]) -> usize {
        let mut polled = 0;
        for path in paths {
            let namespaces = self.types.get_mut(&path.resource);
            if let Some(group) = namespaces.and_then(|all| all.get_mut(&path.namespace))
                && let Some(object) = group.objects.get_mut(&path.name)
                && let Some(at) = object.readings.iter().position(|it| it.reader == id)
                && object.readings.swap_remove(at).concern != Concern::Watched
            {
                group.polled -= 1;
                polled += 1;
            }
        }
        polled
    }

    /// Removes the objects that have no reader left. Returns whether there were any.
    fn prune(&mut self, paths: &[ObjectPath]) -> bool {
        let mut pruned = false;
        for path in paths {
            if let Some(namespaces) = self.types.get_mut(&path.resource)
                && let Some(Group { objects, .. }) = namespaces.get_mut(&path.namespace)
                && objects
                    .get(&path.name)
                    .is_some_and(|object| object.readings.is_empty())
            {
                pruned = true;
                objects.remove(&path.name);
                if objects.is_empty() {
                    namespaces.remove(&path.namespace);
                }
                if namespaces.is_empty() {
                    self.types.remove(&path.resource);
                }
            }
        }
        pruned
    }

    /// Handles a watch event. `stamp` is `None` for a deletion.
    pub(super) fn changed(&mut self, resource: &Resource, place: [&str; 2], stamp: Option<Stamp>) {
        let [namespace, name] = place;
        let group = self.types.get_mut(resource);
        let group = group.and_then(|namespaces| namespaces.get_mut(namespace));
        if let Some(object) = group.and_then(|group| group.objects.get_mut(name)) {
            object.observe(stamp, &mut self.readers, false);
            let is_edit = |seen: &Seen| stamp.is_none_or(|it| it.version == seen.drifted_in);
            let Some(seen) = object.seen.filter(is_edit) else {
                return;
            };
            for reading in &object.readings {
                // A reader that has found an earlier edit harmless needs this one too.
                if let Some(reader) = self.readers.by_id.get(&reading.reader)
                    && reading.verdict(seen, reader.started) == Staleness::Drifted
                {
                    let verdict = (reader.serial, reader.verdict);
                    self.readers.unsent.push(reading.reader, verdict);
                    let edited = self.readers.edited.entry(reading.reader).or_default();
                    edited.push(ObjectPath {
                        resource: resource.clone(),
                        namespace: namespace.into(),
                        name: name.into(),
                    });
                }
            }
        }
    }

    /// Takes the objects whose events have led to the verdicts, by reader.
    pub(super) fn take_edited(&mut self) -> HashMap<u64, Vec<ObjectPath>> {
        std::mem::take(&mut self.readers.edited)
    }

    /// Handles the list of a scope. `find` looks up a namespace and a name in it.
    pub(super) fn listed(
        &mut self,
        key: &WatchKey,
        is_poll: bool,
        find: impl Fn(&str, &str) -> Option<Stamp>,
    ) {
        self.each_in(key, |namespace, name, object, readers| {
            object.observe(find(namespace, name), readers, is_poll);
        });
    }

    /// Makes the readers of a scope poll, because its changes are no longer detected.
    pub(super) fn lost(&mut self, key: &WatchKey, is_poll: bool) {
        self.each_in(key, |_, _, object, readers| {
            for reading in &object.readings {
                readers.raise(reading.reader, is_poll, |_| Staleness::Changed);
            }
        });
    }

    /// Returns how many objects of a scope only a list or a poll can confirm.
    pub(super) fn unconfirmed_in(&mut self, key: &WatchKey) -> usize {
        let mut count = 0;
        self.each_in(key, |_, _, object, _| {
            count += usize::from(object.readings.iter().any(|it| it.is_unconfirmed));
        });
        count
    }

    /// Makes all readers poll.
    pub(super) fn lost_all(&mut self) {
        for id in self.readers.by_id.keys().copied().collect::<Vec<_>>() {
            self.readers.raise(id, false, |_| Staleness::Changed);
        }
    }

    fn each_in(
        &mut self,
        key: &WatchKey,
        mut visit: impl FnMut(&str, &str, &mut Object, &mut Readers),
    ) {
        let Some(namespaces) = self.types.get_mut(&key.resource) else {
            return;
        };
        let mut visit_group = |namespace: &str, group: &mut Group| {
            for (name, object) in &mut group.objects {
                if key.scope.covers(namespace, name) {
                    visit(namespace, name, object, &mut self.readers);
                }
            }
        };
        match &key.scope {
            Scope::Cluster => {
                for (namespace, group) in namespaces {
                    visit_group(namespace, group);
                }
            }
            Scope::Namespace(namespace) | Scope::Object { namespace, .. } => {
                if let Some(group) = namespaces.get_mut(namespace) {
                    visit_group(namespace, group);
                }
            }
        }
    }

    /// Takes the verdicts to send, each with its reader and the serial of its reads.
    pub(super) fn take_verdicts(&mut self) -> Coalescer<u64, (u64, Staleness)> {
        std::mem::take(&mut self.readers.unsent)
    }

    /// Queues a verdict again that could not be sent.
    pub(super) fn requeue_verdict(&mut self, id: u64, verdict: (u64, Staleness)) {
        self.readers.unsent.push(id, verdict);
    }

    /// Summarizes the objects as input for the watch plan. The largest groups go first, and only a
    /// single object can have a scope of its own.
    pub(super) fn demands(&self) -> Vec<Demand> {
        let mut demands = Vec::new();
        for (resource, namespaces) in &self.types {
            demands.extend(namespaces.iter().map(|(namespace, Group { objects, .. })| {
                let single = objects.keys().next().filter(|_| objects.len() == 1);
                Demand {
                    resource: resource.clone(),
                    namespace: Arc::clone(namespace),
                    since: u64::MAX - objects.len() as u64,
                    objects: objects.len(),
                    names: single.cloned().into_iter().collect(),
                    whole: false,
                }
            }));
        }
        demands
    }

    /// Returns the number of objects in a planned scope, and whether any of them is polled.
    pub(super) fn size_of(&self, key: &WatchKey) -> (usize, bool) {
        let add = |(objects, polled), group: &Group| {
            (objects + group.objects.len(), polled || group.polled > 0)
        };
        let namespaces = self.types.get(&key.resource).into_iter();
        match &key.scope {
            Scope::Cluster => namespaces.flat_map(HashMap::values).fold((0, false), add),
            Scope::Namespace(namespace) | Scope::Object { namespace, .. } => namespaces
                .filter_map(|all| all.get(namespace))
                .fold((0, false), add),
        }
    }

    /// Returns the number of readers, and how many of them have no reason to poll.
    pub(super) fn count_readers(&self) -> (usize, usize) {
        let readers = self.readers.by_id.values();
        let settled = readers.filter(|reader| reader.verdict == Staleness::Unchanged);
        (self.readers.by_id.len(), settled.count())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Concern::{Content, Existence, Nothing, Watched};
    use super::Staleness::{Changed, Drifted, Due, Moved, Unchanged, Unknown};
    use super::*;

    const READER: u64 = 7;

    fn maps() -> Resource {
        Resource::new("", "v1", "configmaps")
    }

    fn everywhere() -> WatchKey {
        WatchKey {
            resource: maps(),
            scope: Scope::Cluster,
        }
    }

    /// `content` 0 stands for a kind without a generation, and `version` 0 for no object.
    fn stamp(version: u64, content: u64) -> Option<Stamp> {
        let content = (content > 0).then_some(content);
        (version > 0).then_some(Stamp { version, content })
    }

    fn reads(stamp: Option<Stamp>, concern: Concern) -> Reads {
        let path = ObjectPath {
            resource: maps(),
            namespace: "a".into(),
            name: "web".into(),
        };
        Reads {
            serial: 1,
            started: Instant::now(),
            objects: vec![ObjectRead {
                path,
                stamp,
                concern,
            }],
        }
    }

    fn verdict(index: &mut Index) -> Option<Staleness> {
        index.take_verdicts().pop().map(|(_, (_, verdict))| verdict)
    }

    async fn later() {
        tokio::time::advance(Duration::from_millis(1)).await;
    }

    /// Returns an index whose only reader has read its object twice.
    async fn settled(stamp: Option<Stamp>, concern: Concern) -> Index {
        let mut index = Index::default();
        assert!(index.track(READER, reads(stamp, concern), |_| true));
        assert_eq!(verdict(&mut index), Some(Unknown), "events were dropped");
        later().await;
        assert!(!index.track(READER, reads(stamp, concern), |_| true));
        assert_eq!(verdict(&mut index), Some(Unchanged));
        index
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_is_judged_by_the_concern() {
        let cases = [
            (stamp(5, 1), Content, stamp(5, 1), None),
            (stamp(5, 1), Content, stamp(6, 1), Some(Moved)),
            (stamp(5, 1), Content, stamp(6, 2), Some(Drifted)),
            (stamp(5, 0), Content, stamp(6, 0), Some(Drifted)),
            (stamp(5, 1), Content, None, Some(Drifted)),
            // The cluster may have been restored from a backup.
            (stamp(5, 1), Content, stamp(4, 1), Some(Changed)),
            (stamp(5, 1), Existence, stamp(6, 2), Some(Moved)),
            (stamp(5, 1), Existence, None, Some(Drifted)),
            (stamp(5, 1), Nothing, None, Some(Changed)),
            (stamp(5, 1), Watched, stamp(6, 2), Some(Changed)),
            (None, Nothing, None, None),
            (None, Nothing, stamp(6, 1), Some(Moved)),
        ];
        for (read, concern, event, expected) in cases {
            let mut index = settled(read, concern).await;
            index.changed(&maps(), ["a", "other"], stamp(9, 9));
            index.changed(&maps(), ["a", "web"], event);
            assert_eq!(verdict(&mut index), expected, "{concern:?} {event:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_between_a_read_and_its_tracking_is_not_lost() {
        let mut index = settled(stamp(5, 1), Content).await;
        let read = reads(stamp(6, 1), Content);
        index.changed(&maps(), ["a", "web"], stamp(7, 2));
        index.changed(&maps(), ["a", "web"], stamp(8, 2));
        index.track(READER, read, |_| true);
        assert_eq!(verdict(&mut index), Some(Drifted));
        // Its own repair.
        index.changed(&maps(), ["a", "web"], stamp(9, 3));
        index.track(READER, reads(stamp(9, 3), Content), |_| true);
        assert_eq!(verdict(&mut index), Some(Unchanged));
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_is_deleted_before_each_list_is_noticed_each_time() {
        let mut index = settled(stamp(5, 0), Content).await;
        for version in [6, 7] {
            index.listed(&everywhere(), true, |_, _| None);
            assert_eq!(verdict(&mut index), Some(Due));
            later().await;
            index.track(READER, reads(stamp(version, 0), Content), |_| true);
            assert_eq!(verdict(&mut index), Some(Unchanged));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_confirms_a_first_read_unless_a_source_has_failed() {
        for (listed, has_failed, expected) in [
            (stamp(5, 1), false, Unchanged),
            (stamp(6, 1), false, Moved),
            (stamp(5, 1), true, Changed),
        ] {
            let mut index = Index::default();
            index.track(READER, reads(stamp(5, 1), Content), |_| false);
            assert_eq!(index.unconfirmed_in(&everywhere()), 1);
            if has_failed {
                index.lost(&everywhere(), false);
            }
            index.listed(&everywhere(), false, |_, _| listed);
            assert_eq!(verdict(&mut index), Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn readers_poll_without_a_working_source() {
        let mut index = settled(stamp(5, 1), Content).await;
        index.lost(&everywhere(), false);
        assert_eq!(verdict(&mut index), Some(Changed));
        index.listed(&everywhere(), true, |_, _| stamp(6, 1));
        assert_eq!(verdict(&mut index), Some(Moved), "it has its own timer");
        index.track(READER, reads(stamp(6, 1), Content), |_| false);
        assert_eq!(verdict(&mut index), Some(Changed));
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_is_kept_until_its_last_reader_leaves() {
        let mut index = settled(stamp(5, 1), Content).await;
        index.track(8, reads(stamp(5, 1), Watched), |_| true);
        assert_eq!(index.size_of(&everywhere()), (1, true));
        index.untrack(READER);
        assert_eq!(index.size_of(&everywhere()), (1, false));
        index.untrack(8);
        assert!(index.types.is_empty() && index.take_verdicts().is_empty());
    }
}
