//! The events waiting for one sink, and a mirror of the objects that the sink has.
//!
//! The buffer never blocks. A change that does not fit is not mirrored either, so a relist finds it
//! again once there is room.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use jiff::Timestamp;
use muster_informers::{Area, Listed};
use muster_watchrules::rule_events::{
    Event, FIRST_RELIST, Mirror, ObjectKey, Operation, Pending, QueueCapacity, Record, RuleNames,
    SinkEffect, State,
};
use muster_watchrules::watch_plan::Resource;
use muster_watchrules::watch_rules::Catalog;
use muster_workqueue::Coalescer;

use crate::metrics::SinkMetrics;
use crate::observation::{MatchedObject, Observation, Route, Uncertain, object_key};
use crate::sinks::Stored;
use crate::state_file::Delivered;

/// The number of events of each rule, and the time of its last one.
pub(crate) type EventCounts = BTreeMap<Arc<str>, (u64, Timestamp)>;

/// An object that the sink has in an API version that is no longer watched.
#[derive(Debug)]
struct ReplacedVersion {
    key: ObjectKey,
    on_delete: RuleNames,
}

/// Turns observations into the events that a sink still needs.
#[derive(Debug)]
pub(crate) struct SinkBuffer {
    metrics: SinkMetrics,
    mirrors: BTreeMap<Area, Mirror>,
    pending: Pending,
    /// Areas that need a relist.
    behind: Coalescer<Area, ()>,
    /// Objects that need a direct read, with [`Uncertain::since`].
    uncertain: Coalescer<(Area, ObjectKey), u64>,
    /// Objects from the state file that no area has claimed yet.
    restored: Delivered,
    /// The namespaces of those objects that have outlasted their rules.
    remaining_namespaces: BTreeSet<Arc<str>>,
    /// Indexed by the key in the new API version. The old object is deleted first.
    replaced: HashMap<ObjectKey, ReplacedVersion>,
    /// Updates for the state file, in order.
    records: Vec<Record>,
    counts: EventCounts,
    /// Areas whose latest list is complete, and was made for their present rules.
    listed: BTreeSet<Area>,
    /// Areas that were listed, and have yet to be compared with the sink.
    uncompared: BTreeSet<Area>,
    /// Areas whose next list repairs what a comparison has found. Another comparison would find again
    /// what the sink refuses.
    repairing: BTreeSet<Area>,
}

impl SinkBuffer {
    pub(crate) fn new(metrics: SinkMetrics, room: QueueCapacity, restored: Delivered) -> Self {
        Self {
            metrics,
            mirrors: BTreeMap::new(),
            pending: Pending::new(room),
            behind: Coalescer::new(),
            uncertain: Coalescer::new(),
            restored,
            remaining_namespaces: BTreeSet::new(),
            replaced: HashMap::new(),
            records: Vec::new(),
            counts: EventCounts::new(),
            listed: BTreeSet::new(),
            uncompared: BTreeSet::new(),
            repairing: BTreeSet::new(),
        }
    }

    /// Starts mirroring an area. It takes over its objects from the cluster-wide area and from the
    /// state file. Call it again when the rules of the area change.
    pub(crate) fn add_area(&mut self, area: &Area) {
        self.listed.remove(area);
        self.repairing.remove(area);
        if self.mirrors.contains_key(area) {
            return;
        }
        let mut mirror = Mirror::new();
        if let Some(wide) = cluster_wide(area).and_then(|wide| self.mirrors.get_mut(&wide)) {
            wide.hand_over(area.namespace.as_deref(), &mut mirror);
        }
        for (key, state) in self.restored.extract_if(|key, _| contains(area, key)) {
            mirror.restore(key.namespace, key.name, state);
        }
        self.mirrors.insert(area.clone(), mirror);
    }

    /// Stops mirroring the area of `route`. The sink keeps the objects that no other area takes over,
    /// unless their type is no longer served.
    pub(crate) fn remove_area(&mut self, route: &Route, is_served: bool) {
        let area = &route.area;
        self.behind.remove(area);
        self.listed.remove(area);
        self.repairing.remove(area);
        let Some(mut mirror) = self.mirrors.remove(area) else {
            return;
        };
        if let Some(wide) = cluster_wide(area)
            && let Some(wide_mirror) = self.mirrors.get_mut(&wide)
        {
            mirror.hand_over(None, wide_mirror);
            // The cluster-wide area has ignored this namespace so far.
            self.request_relist(&wide);
        }
        let orphans = self.replaced.extract_if(|key, _| {
            contains(area, key) && !self.mirrors.keys().any(|other| contains(other, key))
        });
        for (_, old) in orphans.collect::<Vec<_>>() {
            if is_served {
                self.record(old.key, None);
            } else {
                self.delete(route, old.key, 0, &old.on_delete);
            }
        }
        let others = self.other_versions(&area.resource);
        let mut objects: Vec<_> = mirror.delivered().collect();
        objects.sort_by_key(|(namespace, name, _)| (*namespace, *name));
        for (namespace, name, state) in objects {
            let key = object_key(area, Arc::clone(namespace), Arc::clone(name));
            // If a rule named both versions, the other one has the object and replaces nothing.
            let successor = others
                .iter()
                .find(|other| other.has(namespace) && !self.mirrors[*other].has(namespace, name));
            if successor.is_none() && !is_served {
                self.delete(route, key, 0, &state.on_delete);
            } else {
                self.release(key, Arc::clone(&state.on_delete), successor);
            }
        }
    }

    /// Forgets the restored objects that no area has claimed, and deletes those whose type is gone.
    /// Types that a failing API group leaves undecided are kept for a later call, and so are
    /// [doubtful namespaces](Self::doubtful_namespaces).
    pub(crate) fn prune_restored(&mut self, catalog: &Catalog, rules: &BTreeSet<String>) {
        let failing: Vec<&str> = catalog.degraded().map(|(of, _)| &*of.group).collect();
        // A group may fail permanently, and says nothing about the types of other groups.
        let doubtful = self.doubtful_namespaces(rules);
        let unclaimed = self.restored.extract_if(|key, _| {
            let resource = &key.resource;
            let is_decided = failing.is_empty()
                || !(catalog.has(resource) || failing.contains(&resource.group()));
            is_decided && !doubtful.contains(&key.namespace)
        });
        let unclaimed: BTreeMap<_, _> = unclaimed.collect();
        self.restored.shrink_to_fit();
        for (key, state) in unclaimed {
            let others = self.other_versions(&key.resource);
            let successor = others.iter().find(|area| area.has(&key.namespace));
            if successor.is_none() && !catalog.has(&key.resource) {
                let rules = state
                    .on_delete
                    .iter()
                    .filter(|rule| rules.contains(&***rule));
                // The state file does not store the kind.
                self.push(deletion(key, Arc::default(), 0, rules.cloned().collect()));
                continue;
            }
            for area in others.iter().filter(|area| area.has(&key.namespace)) {
                self.request_relist(area);
            }
            self.release(key, state.on_delete, successor);
        }
    }

    /// Returns the namespaces of the unclaimed objects that have lost a WatchRule. A rule that went
    /// with its namespace still reports the deletions, and one that went alone does not.
    pub(crate) fn doubtful_namespaces(&self, rules: &BTreeSet<String>) -> BTreeSet<Arc<str>> {
        let doubtful = self.restored.iter().filter(|(key, state)| {
            let is_lost = |rule: &Arc<str>| is_of(rule, &key.namespace) && !rules.contains(&**rule);
            !self.remaining_namespaces.contains(&key.namespace)
                && state.on_delete.iter().any(is_lost)
        });
        doubtful.map(|it| Arc::clone(&it.0.namespace)).collect()
    }

    /// Takes namespaces, each with whether it is gone, and deletes the unclaimed objects of those.
    pub(crate) fn settle_namespaces(
        &mut self,
        found: Vec<(Arc<str>, bool)>,
        rules: &BTreeSet<String>,
    ) {
        let mut gone = BTreeSet::new();
        for (namespace, is_gone) in found {
            if is_gone {
                gone.insert(namespace);
            } else {
                self.remaining_namespaces.insert(namespace);
            }
        }
        let objects = (self.restored).extract_if(|key, _| gone.contains(&key.namespace));
        let objects: BTreeMap<_, _> = objects.collect();
        for (key, state) in objects {
            let reports = |rule: &Arc<str>| is_of(rule, &key.namespace) || rules.contains(&**rule);
            let names: RuleNames = (state.on_delete.iter())
                .filter(|rule| reports(rule))
                .cloned()
                .collect();
            self.push(deletion(key, Arc::default(), 0, names));
        }
    }

    /// Returns whether areas cover an object in any API version, all are listed, and none has it.
    pub(crate) fn lists_lack(&self, key: &ObjectKey) -> bool {
        let covering = self.mirrors.iter().filter(|(area, _)| {
            area.resource.group() == key.resource.group()
                && area.resource.resource() == key.resource.resource()
                && area.has(&key.namespace)
        });
        let mut covering = covering.peekable();
        covering.peek().is_some()
            && covering.all(|(area, mirror)| {
                self.listed.contains(area) && !mirror.has(&key.namespace, &key.name)
            })
    }

    /// Deletes objects that the sink has and no mirror tracks, unless an event for them is waiting.
    pub(crate) fn delete_unwatched(&mut self, mut objects: BTreeMap<ObjectKey, RuleNames>) {
        for key in self.pending.keys() {
            objects.remove(key);
        }
        for (key, rules) in objects {
            self.restored.remove(&key);
            self.push(deletion(key, Arc::default(), 0, rules));
        }
    }

    /// Applies an observation from `source`, which identifies an informer or a direct read.
    /// Ignores areas that are not mirrored.
    pub(crate) fn apply(&mut self, route: &Route, source: u64, observation: Observation) {
        let area = &route.area;
        match observation {
            Observation::ListStarted => {
                self.listed.remove(area);
                if let Some(mirror) = self.mirrors.get_mut(area) {
                    mirror.listing(source);
                }
            }
            Observation::Matched(object) => self.apply_match(route, source, object),
            Observation::Unmatched { key, version } => {
                let Some(mirror) = mirror_of(&mut self.mirrors, area, &key) else {
                    return;
                };
                let rules = mirror.unwanted(&key.namespace, &key.name, version);
                if let Some(old) = self.replaced.remove(&key) {
                    self.delete(route, old.key, 0, &old.on_delete);
                }
                if let Some(rules) = rules {
                    self.delete(route, key, version, &rules);
                }
            }
            Observation::NotFound(Uncertain { key, since }) => {
                if let Some(mirror) = self.mirrors.get_mut(area)
                    && let Some(rules) = mirror.absent(&key.namespace, &key.name, since)
                {
                    self.delete(route, key, 0, &rules);
                }
            }
            Observation::ListFinished(listed) => self.finish_list(route, source, &listed),
        }
    }

    fn apply_match(&mut self, route: &Route, source: u64, object: MatchedObject) {
        let MatchedObject {
            key,
            state,
            json,
            interest,
        } = object;
        let Some(mirror) = mirror_of(&mut self.mirrors, &route.area, &key) else {
            return;
        };
        let fits = self.pending.has_room(&key, json.len());
        let verdict = mirror.wanted(source, &key.namespace, &key.name, state.clone(), fits);
        let since = mirror.count();
        if !matches!(verdict, SinkEffect::Missed | SinkEffect::Uncertain)
            && let Some(old) = self.replaced.remove(&key)
        {
            let rules = intersection(&old.on_delete, interest.of(Operation::Delete));
            self.delete(route, old.key, 0, &rules);
        }
        match verdict {
            SinkEffect::Emit(operation) => self.push(Event {
                sequence: 0,
                key,
                kind: Arc::clone(&route.kind),
                operation,
                uid: Arc::clone(&state.uid),
                version: state.version,
                object: Some(json),
                rules: Arc::clone(interest.of(operation)),
                has: Some(state),
                seen: Timestamp::now(),
            }),
            SinkEffect::Known => self.metrics.event(None, "known"),
            SinkEffect::OtherRules => {
                self.metrics.event(None, "known");
                self.record(key, Some(state));
            }
            SinkEffect::Uncertain => self.uncertain.push((route.area.clone(), key), since),
            SinkEffect::Missed => {
                self.metrics.event(None, "missed");
                self.request_relist(&route.area);
            }
        }
    }

    fn finish_list(&mut self, route: &Route, source: u64, listed: &Listed) {
        let area = &route.area;
        let Some(mirror) = self.mirrors.get_mut(area) else {
            return;
        };
        self.listed.insert(area.clone());
        if source < FIRST_RELIST || !self.repairing.remove(area) {
            self.uncompared.insert(area.clone());
        }
        let absent = mirror.listed(source, |namespace, name| listed.holds(namespace, name));
        for (namespace, name) in absent.uncertain {
            let key = object_key(area, namespace, name);
            self.uncertain.push((area.clone(), key), mirror.count());
        }
        for gone in absent.gone {
            let key = object_key(area, gone.namespace, gone.name);
            self.delete(route, key, 0, &gone.on_delete);
        }
        let unlisted = self
            .replaced
            .extract_if(|key, _| contains(area, key) && !listed.holds(&key.namespace, &key.name));
        for (_, old) in unlisted.collect::<Vec<_>>() {
            self.delete(route, old.key, 0, &old.on_delete);
        }
    }

    /// Takes the areas that are due for [`Self::compare`].
    pub(crate) fn take_uncompared(&mut self) -> Vec<Area> {
        std::mem::take(&mut self.uncompared).into_iter().collect()
    }

    /// Makes all areas due.
    pub(crate) fn compare_all(&mut self) {
        self.uncompared.extend(self.mirrors.keys().cloned());
    }

    /// Makes areas due again, because the sink could not be read.
    pub(crate) fn compare_again(&mut self, areas: Vec<Area>) {
        self.uncompared.extend(areas);
    }

    /// Compares an area with what the sink has, and requests a relist if they differ.
    pub(crate) fn compare(&mut self, route: &Route, stored: &[Stored]) {
        let area = &route.area;
        let pending = self.pending.keys().filter(|it| contains(area, it));
        let place = |key: &ObjectKey| (Arc::clone(&key.namespace), Arc::clone(&key.name));
        let pending: BTreeSet<_> = pending.map(place).collect();
        let own = stored.iter().filter(|it| {
            contains(area, &it.key) && mirror_of(&mut self.mirrors, area, &it.key).is_some()
        });
        let own = own.map(|Stored { key, labels, hash }| {
            let namespace = Some(&*key.namespace).filter(|it| !it.is_empty());
            let interest = route.audience.of(namespace, labels);
            (
                place(key),
                (
                    *hash,
                    interest.map(|it| Arc::clone(it.of(Operation::Delete))),
                ),
            )
        });
        let own = own.collect();
        let differs = (self.mirrors.get_mut(area))
            .is_some_and(|it| it.correct(own, |key| pending.contains(key)));
        if self.release_other_versions(route, stored) || differs {
            self.repairing.insert(area.clone());
            self.request_relist(area);
        }
    }

    /// Lets the next list replace what the sink has in API versions that are not watched. Returns
    /// whether there is any.
    fn release_other_versions(&mut self, route: &Route, stored: &[Stored]) -> bool {
        let (area, mut has_any) = (&route.area, false);
        let own = &area.resource;
        for Stored { key, labels, .. } in stored {
            let is_replaced = key.resource.group() == own.group()
                && key.resource.resource() == own.resource()
                && key.resource.version() != own.version()
                && area.has(&key.namespace)
                && !self.mirrors.keys().any(|it| contains(it, key));
            let namespace = Some(&*key.namespace).filter(|it| !it.is_empty());
            if is_replaced
                && let Some(interest) = route.audience.of(namespace, labels)
                && !interest.of(Operation::Delete).is_empty()
            {
                let on_delete = Arc::clone(interest.of(Operation::Delete));
                self.release(key.clone(), on_delete, Some(area));
                has_any = true;
            }
        }
        has_any
    }

    /// Ends an incomplete relist without deleting anything.
    pub(crate) fn abandon_list(&mut self, area: &Area, source: u64) {
        if let Some(mirror) = self.mirrors.get_mut(area) {
            mirror.listed(source, |_, _| true);
        }
    }

    /// Queues a deletion for those of `rules` that still select deletions on `route`.
    fn delete(&mut self, route: &Route, key: ObjectKey, version: u64, rules: &RuleNames) {
        let rules = intersection(rules, route.audience.all().of(Operation::Delete));
        self.push(deletion(key, Arc::clone(&route.kind), version, rules));
    }

    fn push(&mut self, event: Event) {
        if event.rules.is_empty() {
            self.metrics.event(Some(event.operation), "filtered");
            self.record(event.key, event.has);
            return;
        }
        self.metrics.event(Some(event.operation), "queued");
        for rule in event.rules.iter() {
            let (count, last) = self.counts.entry(Arc::clone(rule)).or_default();
            (*count, *last) = (*count + 1, event.seen);
        }
        self.pending.push(event);
    }

    /// Records a state that needs no event, after any event that is waiting for the same object.
    fn record(&mut self, key: ObjectKey, has: Option<State>) {
        self.records
            .extend(self.pending.settle(Record { key, has }));
    }

    /// Stops tracking an object. The sink keeps it, unless `successor` has it in another API version.
    fn release(&mut self, key: ObjectKey, on_delete: RuleNames, successor: Option<&Area>) {
        let Some(area) = successor else {
            self.record(key, None);
            return;
        };
        let new_key = object_key(area, Arc::clone(&key.namespace), Arc::clone(&key.name));
        self.replaced
            .insert(new_key, ReplacedVersion { key, on_delete });
    }

    /// Returns the mirrored areas of the same type in other API versions.
    fn other_versions(&self, of: &Resource) -> Vec<Area> {
        let is_other = |Area { resource, .. }: &&Area| {
            of.group() == resource.group()
                && of.resource() == resource.resource()
                && of.version() != resource.version()
        };
        self.mirrors.keys().filter(is_other).cloned().collect()
    }

    /// Returns the next batch. It stays buffered until it is acknowledged.
    pub(crate) fn next_batch(&mut self, max_events: usize, max_bytes: usize) -> Vec<Event> {
        self.pending.take(max_events, max_bytes)
    }

    /// Marks the batch in flight as delivered.
    pub(crate) fn acknowledge_batch(&mut self) {
        self.records.extend(self.pending.done(u64::MAX));
    }

    /// Returns the batch in flight to the front of the buffer.
    pub(crate) fn requeue_batch(&mut self) {
        self.pending.again();
    }

    /// Forgets all objects and relists, because the sink has lost its state.
    pub(crate) fn reset(&mut self) {
        self.pending.clear();
        self.uncertain = Coalescer::new();
        for old in std::mem::take(&mut self.replaced).into_values() {
            self.record(old.key, None);
        }
        for (area, mirror) in &mut self.mirrors {
            for (namespace, name, _) in std::mem::take(mirror).delivered() {
                let key = object_key(area, Arc::clone(namespace), Arc::clone(name));
                self.records.push(Record { key, has: None });
            }
            self.behind.push(area.clone(), ());
        }
    }

    pub(crate) fn take_records(&mut self) -> Vec<Record> {
        std::mem::take(&mut self.records)
    }

    pub(crate) fn next_uncertain(&mut self) -> Option<(Area, Uncertain)> {
        let ((area, key), since) = self.uncertain.pop()?;
        Some((area, Uncertain { key, since }))
    }

    pub(crate) fn request_relist(&mut self, area: &Area) {
        if self.mirrors.contains_key(area) {
            self.behind.push(area.clone(), ());
        }
    }

    /// Withdraws the request to relist `area`. Returns whether there was one.
    pub(crate) fn withdraw_relist(&mut self, area: &Area) -> bool {
        self.behind.remove(area).is_some()
    }

    /// Returns the next area to relist, provided there is room for its events.
    pub(crate) fn next_relist(&mut self) -> Option<Area> {
        if !self.pending.has_headroom() {
            return None;
        }
        self.behind.pop().map(|(area, ())| area)
    }

    pub(crate) const fn pending(&self) -> &Pending {
        &self.pending
    }

    pub(crate) fn objects(&self) -> usize {
        self.mirrors.values().map(Mirror::len).sum()
    }

    pub(crate) fn areas_behind(&self) -> usize {
        self.behind.len()
    }

    pub(crate) const fn counts(&self) -> &EventCounts {
        &self.counts
    }

    /// Drops the event counts of all other rules.
    pub(crate) fn retain_counts(&mut self, rules: &BTreeSet<String>) {
        self.counts.retain(|rule, _| rules.contains(&**rule));
    }
}

fn contains(area: &Area, key: &ObjectKey) -> bool {
    key.resource == area.resource && area.has(&key.namespace)
}

/// Returns whether a rule is a WatchRule of this namespace.
fn is_of(rule: &str, namespace: &str) -> bool {
    rule.split_once('/').is_some_and(|it| it.0 == namespace)
}

/// Returns the cluster-wide area that contains a namespaced one.
fn cluster_wide(area: &Area) -> Option<Area> {
    area.namespace.as_ref()?;
    Some(Area {
        resource: area.resource.clone(),
        namespace: None,
    })
}

/// Returns the mirror of `area` if it is responsible for the object. A namespaced area takes
/// precedence over the cluster-wide one.
fn mirror_of<'a>(
    mirrors: &'a mut BTreeMap<Area, Mirror>,
    area: &Area,
    key: &ObjectKey,
) -> Option<&'a mut Mirror> {
    if area.namespace.is_none() {
        let namespaced = Area {
            resource: area.resource.clone(),
            namespace: Some(Arc::clone(&key.namespace)),
        };
        if mirrors.contains_key(&namespaced) {
            return None;
        }
    }
    mirrors.get_mut(area)
}

fn intersection(rules: &RuleNames, others: &RuleNames) -> RuleNames {
    if rules == others {
        return Arc::clone(others);
    }
    let common = rules.iter().filter(|rule| others.contains(rule));
    common.cloned().collect()
}

fn deletion(key: ObjectKey, kind: Arc<str>, version: u64, rules: RuleNames) -> Event {
    Event {
        sequence: 0,
        key,
        kind,
        operation: Operation::Delete,
        uid: Arc::default(),
        version,
        object: None,
        rules,
        has: None,
        seen: Timestamp::now(),
    }
}
