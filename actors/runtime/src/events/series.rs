//! Aggregates repeated Events of an object, and limits their rate.

use std::borrow::Cow;
use std::collections::HashMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use muster_contract::event_draft::EventDraft;
use muster_workqueue::TokenBucket;
use tokio::time::Instant;

/// Maximum number of cached Events, at about 700 bytes each.
const CACHE_CAPACITY: usize = 1_024;
/// A repeat after this long starts a new Event, as in client-go.
const SERIES_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
/// Burst and interval for one object, as in client-go.
const OBJECT_RATE: (u32, Duration) = (25, Duration::from_secs(300));
/// Burst and interval in total, low enough not to burden a shared API server.
const TOTAL_RATE: (u32, Duration) = (100, Duration::from_millis(200));
/// The share of the total that works may use, so that a large rollout leaves room for its set's
/// Events.
const WORK_RATE: (u32, Duration) = (75, Duration::from_millis(250));
/// Maximum length of an object name, minus the 17-byte suffix of an Event's name.
const MAX_NAME: usize = 253 - 17;

/// Object, reason, and whether it is a warning.
type Key = (String, Cow<'static, str>, bool);

/// How to handle one occurrence.
#[derive(Debug)]
pub(super) enum Step {
    Create(Box<Event>),
    /// It was counted and will be written with the next flush.
    Count,
    /// It exceeds a rate limit.
    Drop,
}

struct CachedEvent {
    event: Event,
    /// Whether the count has changed since it was written.
    due: bool,
    last: Timestamp,
}

/// A cache of recent Events.
pub(super) struct Series {
    known: HashMap<Key, CachedEvent>,
    objects: HashMap<String, (TokenBucket, Timestamp)>,
    all: TokenBucket,
    works: TokenBucket,
}

pub(super) fn is_work(about: &ObjectReference) -> bool {
    about.kind.as_deref() == Some("ManifestWork")
}

/// Returns a unique key for an object.
fn identity(about: &ObjectReference) -> String {
    let part = |text: &Option<String>| text.clone().unwrap_or_default();
    about.uid.clone().unwrap_or_else(|| {
        let parts = [&about.kind, &about.namespace, &about.name].map(part);
        parts.join("/")
    })
}

impl Series {
    pub(super) fn new() -> Self {
        Self {
            known: HashMap::new(),
            objects: HashMap::new(),
            all: TokenBucket::new(TOTAL_RATE.1, TOTAL_RATE.0),
            works: TokenBucket::new(WORK_RATE.1, WORK_RATE.0),
        }
    }

    pub(super) fn add(
        &mut self,
        about: &ObjectReference,
        draft: EventDraft,
        now: Timestamp,
    ) -> Step {
        let (object, tick) = (identity(about), Instant::now());
        let key = (object.clone(), draft.reason.clone(), draft.warning);
        if let Some(known) = self.known.get_mut(&key)
            && now.duration_since(known.last) < SERIES_TIMEOUT
        {
            known.last = now;
            known.due = true;
            known.event.count = known.event.count.map(|count| count.saturating_add(1));
            known.event.last_timestamp = Some(Time(now));
            known.event.message = Some(draft.note);
            return Step::Count;
        }
        self.evict(now);
        let (allowance, last) = self.objects.entry(object).or_insert_with(|| {
            let allowance = TokenBucket::new(OBJECT_RATE.1, OBJECT_RATE.0);
            (allowance, now)
        });
        *last = now;
        if !allowance.try_take(tick)
            || (is_work(about) && !self.works.try_take(tick))
            || !self.all.try_take(tick)
        {
            return Step::Drop;
        }
        let event = event(about, draft, now);
        let known = CachedEvent {
            event: event.clone(),
            due: false,
            last: now,
        };
        self.known.insert(key, known);
        Step::Create(Box::new(event))
    }

    /// Returns the Events whose counts have changed since they were written.
    pub(super) fn due(&mut self) -> Vec<Event> {
        let (mut due, tick) = (Vec::new(), Instant::now());
        for known in self.known.values_mut().filter(|known| known.due) {
            if is_work(&known.event.involved_object) && !self.works.try_take(tick) {
                continue;
            }
            if !self.all.try_take(tick) {
                break; // the rest waits for the next flush
            }
            known.due = false;
            due.push(known.event.clone());
        }
        due
    }

    /// Evicts expired series, then the oldest if the cache is still full.
    fn evict(&mut self, now: Timestamp) {
        self.known
            .retain(|_, known| now.duration_since(known.last) < SERIES_TIMEOUT);
        if self.known.len() >= CACHE_CAPACITY
            && let Some(oldest) = self.known.iter().min_by_key(|(_, known)| known.last)
        {
            let oldest = oldest.0.clone();
            self.known.remove(&oldest);
        }
        if self.objects.len() >= CACHE_CAPACITY
            && let Some(oldest) = self.objects.iter().min_by_key(|(_, (_, last))| *last)
        {
            let oldest = oldest.0.clone();
            self.objects.remove(&oldest);
        }
    }
}

fn event(about: &ObjectReference, draft: EventDraft, now: Timestamp) -> Event {
    let mut name = about.name.clone().unwrap_or_default();
    name.truncate(MAX_NAME); // object names are ASCII
    Event {
        metadata: ObjectMeta {
            // Events of cluster-scoped objects go to "default".
            namespace: Some(
                about
                    .namespace
                    .clone()
                    .unwrap_or_else(|| "default".to_owned()),
            ),
            name: Some(format!("{name}.{:016x}", now.as_nanosecond())),
            ..ObjectMeta::default()
        },
        involved_object: about.clone(),
        reason: Some(draft.reason.into_owned()),
        message: Some(draft.note),
        type_: Some(if draft.warning { "Warning" } else { "Normal" }.to_owned()),
        first_timestamp: Some(Time(now)),
        last_timestamp: Some(Time(now)),
        count: Some(1),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(uid: &str) -> ObjectReference {
        ObjectReference {
            uid: Some(uid.to_owned()),
            name: Some("web".to_owned()),
            namespace: Some("default".to_owned()),
            ..ObjectReference::default()
        }
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + seconds).unwrap()
    }

    #[test]
    fn repeats_share_one_event_with_the_newest_message() {
        let mut series = Series::new();
        let web = object("a");
        let first = series.add(&web, EventDraft::warning("NotApplied", "one"), at(0));
        let Step::Create(event) = first else {
            panic!("{first:?}")
        };
        assert_eq!(event.count, Some(1));
        for second in 1..=1_000 {
            let again = series.add(
                &web,
                EventDraft::warning("NotApplied", "two"),
                at(second / 10),
            );
            assert!(matches!(again, Step::Count), "{again:?}");
        }
        let due = series.due();
        assert_eq!(due.len(), 1);
        assert_eq!(
            (due[0].count, due[0].message.as_deref()),
            (Some(1_001), Some("two"))
        );
        assert_eq!(due[0].metadata.name, event.metadata.name);
        assert!(series.due().is_empty(), "told");
        let later = series.add(&web, EventDraft::warning("NotApplied", "two"), at(1_000));
        assert!(matches!(later, Step::Create(_)), "a new series");
    }

    #[test]
    fn a_series_that_has_ended_is_forgotten() {
        let mut series = Series::new();
        for (uid, second) in [("a", 0), ("b", 500), ("c", 1_000)] {
            series.add(&object(uid), EventDraft::warning("R", ""), at(second));
        }
        assert_eq!(series.known.len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn events_are_limited_per_object_and_in_total() {
        let mut series = Series::new();
        let reasons: Vec<&'static str> = (0..40).map(|n| &*format!("R{n}").leak()).collect();
        let created = |series: &mut Series, uid: &str| {
            let web = object(uid);
            let steps = reasons
                .iter()
                .map(|reason| series.add(&web, EventDraft::normal(*reason, "x"), at(0)));
            steps.filter(|step| matches!(step, Step::Create(_))).count()
        };
        assert_eq!(created(&mut series, "a"), 25);
        let all: usize = ["b", "c", "d", "e", "f"]
            .iter()
            .map(|uid| created(&mut series, uid))
            .sum();
        assert_eq!(all, 75, "100 with those of the first");
    }

    #[test]
    fn the_event_cache_is_bounded() {
        let mut series = Series::new();
        for n in 0..5_000 {
            series.add(
                &object(&n.to_string()),
                EventDraft::normal("Applied", "x"),
                at(n),
            );
        }
        assert!(series.known.len() <= CACHE_CAPACITY && series.objects.len() <= CACHE_CAPACITY);
    }

    #[tokio::test(start_paused = true)]
    async fn works_leave_room_for_the_events_of_sets() {
        let mut series = Series::new();
        for n in 0..400 {
            let work = ObjectReference {
                kind: Some("ManifestWork".to_owned()),
                ..object(&(n % 200).to_string())
            };
            series.add(&work, EventDraft::warning("NotApplied", "x"), at(0));
        }
        assert!(series.due().is_empty());
        let failed = EventDraft::warning("ClustersFailed", "x");
        let step = series.add(&object("set"), failed, at(0));
        assert!(matches!(step, Step::Create(_)), "{step:?}");
    }
}
