//! What was wrong with each unhealthy object, so that the next template is not blamed for it.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use muster_work::health::history::Inherited;

/// The objects that are remembered. One that is deleted while unhealthy stays until this is reached.
const MAX_OBJECTS: usize = 10_000;
/// Several works can have one object, each with its own generation.
const MAX_GENERATIONS: usize = 4;

/// The last verdict on an unhealthy object.
#[derive(Debug, Clone, Default)]
pub(crate) struct Verdict {
    /// The selector of its pods.
    pub(crate) pods: Option<String>,
    /// The failure in its own status.
    pub(crate) failure: Option<String>,
}

/// What is known of an object's past.
#[derive(Debug)]
pub(crate) enum Past {
    /// What this generation of the work has found.
    Known(Inherited),
    /// The object was unhealthy when this generation arrived.
    Unhealthy(Verdict),
}

#[derive(Debug, Default)]
struct Entry {
    last: Verdict,
    generations: Vec<(i64, Inherited)>,
}

/// The unhealthy objects of a cluster, by UID.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<HashMap<Box<str>, Entry>>);

impl Failures {
    fn lock(&self) -> MutexGuard<'_, HashMap<Box<str>, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn past(&self, uid: &str, generation: i64) -> Past {
        let objects = self.lock();
        let Some(entry) = objects.get(uid) else {
            return Past::Known(Inherited::default());
        };
        match entry.generations.iter().find(|it| it.0 == generation) {
            Some((_, inherited)) => Past::Known(inherited.clone()),
            None => Past::Unhealthy(entry.last.clone()),
        }
    }

    pub(crate) fn record(&self, uid: &str, generation: i64, inherited: Inherited, now: Verdict) {
        let mut objects = self.lock();
        if objects.len() >= MAX_OBJECTS && !objects.contains_key(uid) {
            objects.clear();
        }
        let Entry { last, generations } = objects.entry(uid.into()).or_default();
        // A workload names no pods until its controller has seen it.
        last.pods = now.pods.or(last.pods.take());
        last.failure = now.failure;
        if generations.iter().all(|it| it.0 != generation) {
            generations.insert(0, (generation, inherited));
            generations.truncate(MAX_GENERATIONS);
        }
    }

    pub(crate) fn forget(&self, uid: &str) {
        self.lock().remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unhealthy_object_too_many_forgets_the_others() {
        let failures = Failures::default();
        let record = |uid: usize| {
            failures.record(
                &uid.to_string(),
                1,
                Inherited::default(),
                Verdict::default(),
            );
        };
        let is_remembered =
            |uid: usize| matches!(failures.past(&uid.to_string(), 2), Past::Unhealthy(_));
        (0..MAX_OBJECTS).for_each(record);
        record(0);
        assert!(is_remembered(1));

        record(MAX_OBJECTS);
        assert!(!is_remembered(1));
        assert!(is_remembered(MAX_OBJECTS));
    }
}
