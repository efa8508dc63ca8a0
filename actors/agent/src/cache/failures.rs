//! What is known of each object that is unhealthy or not yet proven, and the logs of those that failed.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use muster_work::health::Suspect;
use muster_work::health::history::Inherited;
use muster_work::health::pods::CurrentPods;
use muster_work::health::restarts::Restarts;
use tokio::time::Instant;

/// The objects that are remembered. One that is deleted while unhealthy stays until this is reached.
const MAX_OBJECTS: usize = 10_000;
/// Several works can have one object, each with its own generation.
const MAX_GENERATIONS: usize = 4;
/// The failed templates whose log is kept. The oldest goes first.
const MAX_LOGS: usize = 256;

/// The last verdict on an unhealthy object.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastFinding {
    /// The selector of its pods.
    pub(crate) pods: Option<String>,
    /// The failure in its own status.
    pub(crate) failure: Option<String>,
}

/// What one generation of a work has seen of an object.
#[derive(Debug, Clone)]
pub(crate) struct History {
    /// What was failing before.
    pub(crate) inherited: Inherited,
    pub(crate) restarts: Restarts,
    /// Its pods while it was last healthy. A workload names none until its controller has seen a change.
    pub(crate) pods: Option<CurrentPods>,
    /// The hash of a Deployment's template, with the generation that it was found for.
    pub(crate) revision: Option<(i64, String)>,
    /// When the object was first seen unhealthy.
    pub(crate) since: Instant,
    /// The last pod with a cause. A Job may delete its pods as it fails.
    pub(crate) suspect: Option<Suspect>,
}

impl History {
    pub(crate) fn new(inherited: Inherited) -> Self {
        Self {
            inherited,
            restarts: Restarts::default(),
            pods: None,
            revision: None,
            since: Instant::now(),
            suspect: None,
        }
    }
}

/// What is known of an object's past.
#[derive(Debug)]
pub(crate) enum Past {
    /// It was healthy.
    Nothing,
    /// What this generation of the work has found.
    Known(Box<History>),
    /// The object was unhealthy when this generation arrived.
    Unhealthy(LastFinding),
}

/// The last lines of a container that keeps a template from succeeding.
#[derive(Debug, Clone)]
pub(crate) struct KeptLog {
    /// The owner label of the set.
    pub(crate) set: String,
    pub(crate) template: Arc<str>,
    /// The kind and name of the workload. A hook that is tried again has another UID.
    pub(crate) object: String,
    pub(crate) uid: String,
    /// Whether it has failed, or only waits.
    pub(crate) has_failed: bool,
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) container: String,
    pub(crate) text: String,
}

/// One generation of one work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Generation {
    /// The UID of the work.
    pub(crate) work: Arc<str>,
    pub(crate) number: i64,
}

#[derive(Debug, Default)]
struct Entry {
    last: LastFinding,
    /// The count of arrivals when the failure of that verdict began.
    failed_at: u64,
    generations: Vec<(Generation, History)>,
}

/// A work's first check of any of its objects with a generation.
#[derive(Debug)]
struct Arrival {
    generation: i64,
    serial: u64,
}

#[derive(Debug, Default)]
struct Known {
    objects: HashMap<Box<str>, Entry>,
    logs: VecDeque<KeptLog>,
    /// By the UID of the work.
    arrivals: HashMap<Arc<str>, Arrival>,
    arrival_count: u64,
}

impl Known {
    /// Returns the position of a generation in the order of arrival.
    fn arrive(&mut self, Generation { work, number }: &Generation) -> u64 {
        if let Some(known) = self
            .arrivals
            .get(work)
            .filter(|it| it.generation == *number)
        {
            return known.serial;
        }
        if self.arrivals.len() >= MAX_OBJECTS {
            self.arrivals.clear();
        }
        self.arrival_count += 1;
        let (generation, serial) = (*number, self.arrival_count);
        (self.arrivals).insert(Arc::clone(work), Arrival { generation, serial });
        serial
    }
}

/// The unhealthy objects of a cluster, by UID.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<Known>);

impl Failures {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn past(&self, uid: &str, generation: &Generation) -> Past {
        let mut known = self.lock();
        let arrival = known.arrive(generation);
        let Some(entry) = known.objects.get(uid) else {
            return Past::Nothing;
        };
        if let Some((_, history)) = entry.generations.iter().find(|it| it.0 == *generation) {
            return Past::Known(Box::new(history.clone()));
        }
        let mut before = entry.last.clone();
        // Another work that has the object may be the first to see a failure of this one.
        before.failure.take_if(|_| entry.failed_at >= arrival);
        Past::Unhealthy(before)
    }

    pub(crate) fn record(
        &self,
        uid: &str,
        generation: Generation,
        history: History,
        now: LastFinding,
    ) {
        let known = &mut *self.lock();
        if known.objects.len() >= MAX_OBJECTS && !known.objects.contains_key(uid) {
            known.objects.clear();
        }
        let entry = known.objects.entry(uid.into()).or_default();
        // A workload names no pods until its controller has seen it.
        entry.last.pods = now.pods.or(entry.last.pods.take());
        if entry.last.failure != now.failure {
            (entry.last.failure, entry.failed_at) = (now.failure, known.arrival_count);
        }
        entry.generations.retain(|it| it.0 != generation);
        entry.generations.insert(0, (generation, history));
        entry.generations.truncate(MAX_GENERATIONS);
    }

    /// Forgets an object that is healthy, and its log unless that is of a failure.
    pub(crate) fn forget(&self, uid: &str, template: Option<&Arc<str>>) {
        let mut known = self.lock();
        if known.objects.remove(uid).is_some() {
            (known.logs)
                .retain(|it| it.has_failed || it.uid != uid || Some(&it.template) != template);
        }
    }

    /// Keeps one log for each template: that of the first workload that fails, or else that waits.
    pub(crate) fn keep_log(&self, log: KeptLog) {
        let logs = &mut self.lock().logs;
        let is_same = |it: &&mut KeptLog| it.set == log.set && it.template == log.template;
        match logs.iter_mut().find(is_same) {
            Some(kept)
                if (log.has_failed, kept.object == log.object) > (kept.has_failed, false) =>
            {
                *kept = log;
            }
            Some(_) => {}
            None => {
                logs.drain(..logs.len().saturating_sub(MAX_LOGS - 1));
                logs.push_back(log);
            }
        }
    }

    pub(crate) fn log(&self, set: &str, template: &str) -> Option<KeptLog> {
        let logs = &self.lock().logs;
        logs.iter()
            .find(|it| it.set == set && *it.template == *template)
            .cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_of_the_first_failure_stays_until_too_many_templates_have_failed() {
        let failures = Failures::default();
        let keep = |template: usize, object: &str, has_failed, text: &str| {
            failures.keep_log(KeptLog {
                set: "a.web".to_owned(),
                template: template.to_string().into(),
                object: object.to_owned(),
                uid: String::new(),
                has_failed,
                namespace: String::new(),
                pod: String::new(),
                container: String::new(),
                text: text.to_owned(),
            });
            failures.log("a.web", "0").map(|it| it.text)
        };
        assert_eq!(keep(0, "slow", false, "1").unwrap(), "1");
        assert_eq!(keep(0, "bad", false, "2").unwrap(), "1");
        assert_eq!(keep(0, "bad", true, "3").unwrap(), "3");
        assert_eq!(keep(0, "slow", true, "4").unwrap(), "3");
        assert_eq!(keep(0, "bad", false, "5").unwrap(), "3");
        assert_eq!(keep(0, "bad", true, "6").unwrap(), "6");
        assert!(failures.log("b.web", "0").is_none());
        assert!((1..MAX_LOGS).all(|template| keep(template, "bad", true, "").is_some()));
        assert_eq!(keep(MAX_LOGS, "bad", true, ""), None);
    }

    fn generation(work: &str, number: i64) -> Generation {
        let work = work.into();
        Generation { work, number }
    }

    #[test]
    fn a_generation_inherits_only_the_failure_that_came_before_it() {
        let failures = Failures::default();
        let inherited = |work, number| match failures.past("db", &generation(work, number)) {
            Past::Unhealthy(verdict) => verdict.failure,
            Past::Nothing | Past::Known(_) => None,
        };
        assert_eq!((inherited("a", 1), inherited("b", 2)), (None, None));
        let (failure, history) = (Some("down".to_owned()), History::new(Inherited::default()));
        let (pods, first) = (None, generation("a", 1));
        failures.record("db", first, history, LastFinding { pods, failure });
        assert_eq!(inherited("b", 2), None);
        assert_eq!(inherited("b", 3).as_deref(), Some("down"));
        assert_eq!(inherited("c", 1).as_deref(), Some("down"));
    }

    #[test]
    fn one_unhealthy_object_too_many_forgets_the_others() {
        let failures = Failures::default();
        let record = |uid: usize| {
            failures.record(
                &uid.to_string(),
                generation("w", 1),
                History::new(Inherited::default()),
                LastFinding::default(),
            );
        };
        let is_remembered = |uid: usize| {
            matches!(
                failures.past(&uid.to_string(), &generation("w", 2)),
                Past::Unhealthy(_)
            )
        };
        (0..MAX_OBJECTS).for_each(record);
        record(0);
        assert!(is_remembered(1));

        record(MAX_OBJECTS);
        assert!(!is_remembered(1));
        assert!(is_remembered(MAX_OBJECTS));
    }
}
