//! The subscriptions of one work, and what it knows about each subscribed object.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use actix::MailboxError;
use hashbrown::HashTable;
use muster_api::work::ManifestResourceMeta;
use muster_informers::{
    Coverage, LastSeen, ObjectPath, ObjectState, Observation, SubscriptionClient,
    SubscriptionGuard, SubscriptionId, Unwatched,
};
use muster_work::feedback::{Feedback, FeedbackLimits};
use serde_json::Value;
use tokio::time::Instant;

use super::filter::{FeedbackFilter, hash_of_values};
use crate::metrics;
use crate::object_key::path_of;
use crate::plans::Plans;

/// How long an informer may lag behind a poll before the change counts as missed.
const MAX_LAG: Duration = Duration::from_secs(5);

/// The state of an object that the work's status is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    Absent,
    /// The resource version, or 0 if it is not a number.
    Version(u64),
}

impl Reading {
    pub(crate) fn of(object: &Value) -> Self {
        let version = object["metadata"]["resourceVersion"].as_str();
        Self::Version(version.and_then(|text| text.parse().ok()).unwrap_or(0))
    }
}

/// Values that a poll has read but the informer has not delivered.
#[derive(Debug)]
struct Lag {
    version: u64,
    values: u64,
    since: Instant,
    /// Another poll ran at least [`MAX_LAG`] later.
    overdue: bool,
}

/// Why a work is not notified of an object's changes at once.
#[derive(Debug)]
enum Delay {
    Polled(Unwatched),
    Lagging(Lag),
}

/// An object that a work subscribes to. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct SubscribedObject {
    /// The position of its manifest in the work.
    pub(crate) ordinal: i32,
    pub(crate) filter: Arc<FeedbackFilter>,
    pub(crate) guard: SubscriptionGuard,
    pub(crate) last: LastSeen,
    is_watched: bool,
    reading: Option<Reading>,
    /// Boxed because it is rare.
    delay: Option<Box<Delay>>,
}

impl SubscribedObject {
    /// Returns whether the subscription filters by these plans and limits.
    pub(crate) fn is_for(&self, plans: &Plans, limits: FeedbackLimits) -> bool {
        self.filter.plans.is_same(plans) && self.filter.limits == limits
    }

    /// Records what a pass has read, and whether the informer is behind it.
    pub(crate) fn record_read(&mut self, reading: Reading, feedback: Option<&Feedback>) {
        self.reading = Some(reading);
        if let Some(Delay::Lagging(lag)) = self.delay.as_deref_mut() {
            lag.overdue = lag.since.elapsed() >= MAX_LAG;
        } else if let (Reading::Version(version), Some(feedback)) = (reading, feedback)
            && version > self.last.version()
            && self.is_watched
            // With condition rules, the fingerprint is not a hash of the values.
            && self.filter.plans.rules.is_empty()
            && let Some(delivered) = self.last.fingerprint()
            && let values = hash_of_values(feedback)
            && values != delivered.reported
        {
            self.delay = Some(Box::new(Delay::Lagging(Lag {
                version,
                values,
                since: Instant::now(),
                overdue: false,
            })));
        }
    }

    /// Records that an observation went into the status.
    pub(crate) fn record_reported(&mut self, observation: &Observation) {
        match observation.state {
            ObjectState::Present(_) => self.reading = Some(Reading::Version(observation.version)),
            ObjectState::Deleted => self.reading = Some(Reading::Absent),
            ObjectState::Absent => {}
        }
    }

    /// Compares an observation with the previous one. Returns it unless it is stale or unchanged.
    pub(crate) fn accept(&mut self, mut observation: Observation) -> Option<Observation> {
        if observation.is_restored {
            (self.last, self.reading) = (LastSeen::default(), None);
        }
        observation.change |= self.last.advance(observation.version, observation.state)?;
        // The polled version itself never arrives if its change was irrelevant. Its values do.
        let values = self.last.fingerprint().map(|it| it.reported);
        if let Some(lag) = self.lag()
            && (observation.version >= lag.version || values.is_none_or(|it| it == lag.values))
        {
            self.delay = None;
        }
        if !observation.change.is_relevant() {
            return None;
        }
        metrics::watch_event(metrics::Event::Changed);
        Some(observation)
    }

    /// Returns whether an observation is newer than what the work has read or reported.
    pub(crate) fn is_behind(&self, observation: &Observation) -> bool {
        match (observation.state, self.reading) {
            (ObjectState::Present(_) | ObjectState::Deleted, Some(Reading::Version(read))) => {
                read == 0 || observation.version > read
            }
            (ObjectState::Deleted | ObjectState::Absent, Some(Reading::Absent)) => false,
            _ => true,
        }
    }

    /// Updates the coverage. Returns whether the status must change as a result.
    pub(crate) fn set_coverage(&mut self, coverage: Coverage) -> bool {
        self.is_watched = coverage == Coverage::Watched;
        let reason = match coverage {
            Coverage::Opening | Coverage::Watched => None,
            Coverage::Polled(reason) => Some(reason),
        };
        let changed = self.poll_reason() != reason.as_ref();
        self.delay = reason.map(|reason| Box::new(Delay::Polled(reason)));
        changed
    }

    /// Returns why the object is polled instead of watched, if it is.
    pub(crate) fn poll_reason(&self) -> Option<&Unwatched> {
        match self.delay.as_deref()? {
            Delay::Polled(reason) => Some(reason),
            Delay::Lagging(_) => None,
        }
    }

    fn lag(&self) -> Option<&Lag> {
        match self.delay.as_deref()? {
            Delay::Polled(_) => None,
            Delay::Lagging(lag) => Some(lag),
        }
    }

    fn key(&self) -> &str {
        self.guard.id().key()
    }
}

/// The subscribed objects of a work, by key.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// Boxed, because up to half of a table's slots are empty.
    objects: HashTable<Box<SubscribedObject>>,
    hasher: RandomState,
    /// Consecutive manifests tend to have the same type, namespace and rules, and share their
    /// allocations.
    previous: Option<(ObjectPath, Arc<FeedbackFilter>)>,
}

impl Subscriptions {
    /// Requests a subscription. Once it is acknowledged, pass it to [`Self::insert`].
    pub(crate) fn request(
        &mut self,
        client: &SubscriptionClient,
        key: &str,
        meta: &ManifestResourceMeta,
        plans: Plans,
        limits: FeedbackLimits,
    ) -> impl Future<Output = Result<SubscribedObject, MailboxError>> + use<> {
        let (path, filter) = self.path_and_filter(meta, plans, limits);
        let acknowledged = client.subscribe(key, path, Arc::clone(&filter) as _);
        let ordinal = meta.ordinal;
        async move {
            let (guard, coverage) = acknowledged.await?;
            let mut object = SubscribedObject {
                ordinal,
                filter,
                guard,
                last: LastSeen::default(),
                is_watched: false,
                reading: None,
                delay: None,
            };
            object.set_coverage(coverage);
            Ok(object)
        }
    }

    fn path_and_filter(
        &mut self,
        meta: &ManifestResourceMeta,
        plans: Plans,
        limits: FeedbackLimits,
    ) -> (ObjectPath, Arc<FeedbackFilter>) {
        let (mut path, mut shared) = (path_of(meta), None);
        if let Some((previous, filter)) = self.previous.take() {
            if previous.resource == path.resource {
                path.resource = previous.resource;
            }
            if previous.namespace == path.namespace {
                path.namespace = previous.namespace;
            }
            shared = filter
                .fits(&path.resource, &plans, limits)
                .then_some(filter);
        }
        let new = || FeedbackFilter::new(path.resource.clone(), &meta.kind, plans, limits).into();
        let filter = shared.unwrap_or_else(new);
        self.previous.insert((path, filter)).clone()
    }

    /// Adds an object, ending any earlier subscription with the same key.
    pub(crate) fn insert(&mut self, object: SubscribedObject) {
        self.remove(object.key());
        let hash = |object: &SubscribedObject| self.hasher.hash_one(object.key());
        self.objects
            .insert_unique(hash(&object), Box::new(object), |other| hash(other));
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut SubscribedObject> {
        let hash = self.hasher.hash_one(key);
        let found = self.objects.find_mut(hash, |object| object.key() == key);
        found.map(Box::as_mut)
    }

    /// Returns the object of a subscription, unless that has ended or been replaced.
    pub(crate) fn by_id(&mut self, id: &SubscriptionId) -> Option<&mut SubscribedObject> {
        self.get_mut(id.key())
            .filter(|object| object.guard.id() == id)
    }

    pub(crate) fn remove(&mut self, key: &str) {
        let hash = self.hasher.hash_one(key);
        if let Ok(entry) = self.objects.find_entry(hash, |object| object.key() == key) {
            entry.remove();
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.objects.retain(|object| keep(object.key()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Returns whether a pass has read values that an informer has yet to deliver.
    pub(crate) fn is_lagging(&self) -> bool {
        self.objects.iter().any(|object| object.lag().is_some())
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Reports the changes that informers have missed. Accept all received observations first.
    /// A report that the supervisor has no room for is repeated after the next pass.
    pub(crate) fn report_missed_changes(&mut self) {
        for object in &mut self.objects {
            let overdue = object.lag().is_some_and(|lag| lag.overdue);
            if overdue && object.guard.report_missed_change() {
                metrics::watch_missed();
                object.delay = None;
            }
        }
    }
}
