//! The queue of events for a sink.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use jiff::Timestamp;

use super::{ObjectKey, Operation, RuleNames, State};

/// One event for a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Increases by one with each event of the sink, until the process restarts.
    pub sequence: u64,
    /// The object.
    pub key: ObjectKey,
    /// Its kind.
    pub kind: Arc<str>,
    /// The kind of change.
    pub operation: Operation,
    /// `metadata.uid` of the last seen state, or empty.
    pub uid: Arc<str>,
    /// `metadata.resourceVersion` of the last seen state, or 0.
    pub version: u64,
    /// The sanitized object as JSON, with its fields [in order](crate::watch_rules::Ordered).
    /// `None` for a deletion.
    pub object: Option<Arc<str>>,
    /// The matching rules.
    pub rules: RuleNames,
    /// The sink's state of the object after this event. `None` for a deletion.
    pub has: Option<State>,
    /// When it was seen.
    pub seen: Timestamp,
}

impl Event {
    fn bytes(&self) -> usize {
        self.object.as_ref().map_or(0, |object| object.len())
    }
}

/// The sink's state of an object, to be persisted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The object.
    pub key: ObjectKey,
    /// Its state, or `None` if it was deleted or no longer matches.
    pub has: Option<State>,
}

/// The capacity of a sink's queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueCapacity {
    /// Maximum number of events.
    pub events: usize,
    /// Maximum total size of their objects, in bytes.
    pub bytes: usize,
}

impl Default for QueueCapacity {
    /// An event takes about 300 B without its object, so the total is 8.3 MiB.
    fn default() -> Self {
        Self {
            events: 1_024,
            bytes: 8 << 20,
        }
    }
}

/// The events waiting for a sink, in order.
///
/// This is not a `Coalescer`: it keeps every event of an object until it is half full, and a failed
/// batch returns to its front.
#[derive(Debug)]
pub struct Pending {
    room: QueueCapacity,
    /// The batch in flight, kept for a retry.
    taken: VecDeque<Event>,
    waiting: VecDeque<Event>,
    bytes: usize,
    sequence: u64,
    /// The sequence number of each object's newest queued event.
    newest: HashMap<ObjectKey, u64>,
}

impl Pending {
    /// Creates an empty queue.
    pub fn new(room: QueueCapacity) -> Self {
        Self {
            room,
            taken: VecDeque::new(),
            waiting: VecDeque::new(),
            bytes: 0,
            sequence: 0,
            newest: HashMap::new(),
        }
    }

    /// Returns whether an event with an object of `bytes` fits. It may fit by replacing a queued
    /// event of the same object. An empty queue accepts any size.
    pub fn has_room(&self, key: &ObjectKey, bytes: usize) -> bool {
        if self.is_empty() {
            return true;
        }
        let fits = self.len() < self.room.events || self.replaces(key).is_some();
        fits && self.bytes + bytes <= self.room.bytes
    }

    /// Returns the objects that have an event.
    pub fn keys(&self) -> impl Iterator<Item = &ObjectKey> {
        self.taken.iter().chain(&self.waiting).map(|it| &it.key)
    }

    /// Returns whether the queue is less than half full, so that a relist can proceed.
    pub fn has_headroom(&self) -> bool {
        self.len() * 2 <= self.room.events && self.bytes * 2 <= self.room.bytes
    }

    /// Adds an event and assigns its sequence number. Deletions are always accepted: they carry no
    /// object, and there is at most one per mirrored object.
    pub fn push(&mut self, mut event: Event) {
        if let Some(index) = self.replaces(&event.key) {
            let before = &self.waiting[index];
            event.sequence = before.sequence;
            event.operation = both(before.operation, event.operation);
            event.rules = merge_rules(&before.rules, event.rules);
            self.bytes -= before.bytes();
            // Keep the earlier position, so that the object is not delayed.
            self.bytes += event.bytes();
            self.waiting[index] = event;
            return;
        }
        self.sequence += 1;
        event.sequence = self.sequence;
        self.bytes += event.bytes();
        self.newest.insert(event.key.clone(), event.sequence);
        self.waiting.push_back(event);
    }

    /// Returns the position of the event that a new one would replace, once the queue is half full.
    fn replaces(&self, key: &ObjectKey) -> Option<usize> {
        if self.has_headroom() {
            return None;
        }
        self.newest_of(key)
    }

    /// Returns the position of an object's newest queued event.
    fn newest_of(&self, key: &ObjectKey) -> Option<usize> {
        let newest = self.newest.get(key)?;
        let found = self
            .waiting
            .binary_search_by_key(newest, |event| event.sequence);
        found.ok()
    }

    /// Attaches a record that needs no event of its own to the object's queued event. Returns it if
    /// there is none.
    pub fn settle(&mut self, record: Record) -> Option<Record> {
        let Record { key, has } = record;
        let event = match self.newest_of(&key) {
            Some(index) => self.waiting.get_mut(index),
            None => self.taken.iter_mut().rev().find(|event| event.key == key),
        };
        match event {
            Some(event) => event.has = has,
            None => return Some(Record { key, has }),
        }
        None
    }

    /// Takes the next batch within the limits, but at least one event. [Acknowledge](Pending::done)
    /// or [requeue](Pending::again) it before taking another.
    pub fn take(&mut self, events: usize, bytes: usize) -> Vec<Event> {
        let mut size = 0;
        while let Some(event) = self.waiting.front()
            && self.taken.len() < events.max(1)
            && (self.taken.is_empty() || size + event.bytes() <= bytes)
        {
            size += event.bytes();
            if let Some(event) = self.waiting.pop_front() {
                if self.newest.get(&event.key) == Some(&event.sequence) {
                    self.newest.remove(&event.key);
                }
                self.taken.push_back(event);
            }
        }
        self.taken.iter().cloned().collect()
    }

    /// Acknowledges the batch up to sequence number `last`. Returns the records to persist, in
    /// order.
    pub fn done(&mut self, last: u64) -> Vec<Record> {
        let number = self.taken.partition_point(|event| event.sequence <= last);
        let record = |event: Event| {
            self.bytes -= event.bytes();
            let Event { key, has, .. } = event;
            Record { key, has }
        };
        self.taken.drain(..number).map(record).collect()
    }

    /// Returns the batch in flight to the front of the queue.
    pub fn again(&mut self) {
        while let Some(event) = self.taken.pop_back() {
            let newest = self.newest.entry(event.key.clone());
            newest.or_insert(event.sequence);
            self.waiting.push_front(event);
        }
    }

    /// Drops all events, including those in flight.
    pub fn clear(&mut self) {
        self.taken.clear();
        self.waiting.clear();
        self.newest.clear();
        self.bytes = 0;
    }

    /// Returns the number of events queued or in flight.
    pub fn len(&self) -> usize {
        self.taken.len() + self.waiting.len()
    }

    /// Returns whether there are no events.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns when the oldest event was seen.
    pub fn oldest(&self) -> Option<Timestamp> {
        let all = self.taken.iter().chain(&self.waiting);
        all.map(|event| event.seen).next()
    }
}

/// Merges the rules of two events.
fn merge_rules(first: &RuleNames, second: RuleNames) -> RuleNames {
    if first.iter().all(|rule| second.contains(rule)) {
        return second;
    }
    let more = second.iter().filter(|rule| !first.contains(rule));
    first.iter().chain(more).cloned().collect()
}

/// Merges two undelivered operations on one object.
const fn both(first: Operation, second: Operation) -> Operation {
    match (first, second) {
        (_, Operation::Delete) => Operation::Delete,
        (Operation::Create, _) => Operation::Create,
        (Operation::Update | Operation::Delete, _) => Operation::Update,
    }
}
