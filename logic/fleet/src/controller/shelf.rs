//! The blueprints of the revisions that a controller needs, and the reads that complete them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_work::kind_rules::KindRules;

use super::messages::Request;
use crate::blueprint::{Additions, Blueprint, FirstConfigs};
use crate::release::RevisionId;
use crate::replicaset::{Revision, WorkKey};
use crate::teams::executor;

/// What the works of a set get, whichever revision they have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Finish {
    pub(super) additions: Additions,
    /// The executor of the set's namespace.
    pub(super) executor: Option<String>,
    pub(super) first_configs: Option<FirstConfigs>,
}

#[derive(Debug, Clone, Default)]
struct Entry {
    /// `None` until the stored revision is read.
    blueprint: Option<Arc<Blueprint>>,
    /// The same with the [`Finish`].
    renderer: Option<Arc<Blueprint>>,
    is_busy: bool,
    error: Option<String>,
    /// The works whose write waits for it.
    awaited: BTreeSet<WorkKey>,
}

impl Entry {
    fn loaded(&self) -> Option<&Arc<Blueprint>> {
        self.blueprint.as_ref().filter(|it| it.is_loaded())
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Shelf {
    entries: BTreeMap<RevisionId, Entry>,
    finish: Finish,
    /// The spec for which it was last cleared.
    pub(super) spec: Option<RevisionId>,
}

impl Shelf {
    /// Adds a blueprint, which may lack its content.
    pub(super) fn add(&mut self, blueprint: &Arc<Blueprint>) -> RevisionId {
        let id = RevisionId::of(&blueprint.hash());
        let entry = self.entries.entry(id).or_default();
        (entry.blueprint).get_or_insert_with(|| Arc::clone(blueprint));
        id
    }

    /// Has a stored revision read, unless it is there. The write of `work` waits for that.
    pub(super) fn want(&mut self, id: RevisionId, work: Option<&WorkKey>) {
        let entry = self.entries.entry(id).or_default();
        entry.awaited.extend(work.cloned());
    }

    /// Returns a blueprint, with or without its content.
    pub(super) fn get(&self, id: RevisionId) -> Option<&Arc<Blueprint>> {
        self.entries.get(&id)?.blueprint.as_ref()
    }

    pub(super) fn loaded(&self, id: RevisionId) -> Option<&Arc<Blueprint>> {
        self.entries.get(&id)?.loaded()
    }

    pub(super) fn error(&self, id: RevisionId) -> Option<&str> {
        self.entries.get(&id)?.error.as_deref()
    }

    /// Returns why another revision than this one cannot be read.
    pub(super) fn other_error(&self, id: Option<RevisionId>) -> Option<&str> {
        let mut others = self.entries.iter().filter(|it| Some(*it.0) != id);
        others.find_map(|it| it.1.error.as_deref())
    }

    /// Returns whether any blueprint gives clusters different specs.
    pub(super) fn varies(&self) -> bool {
        let mut all = self.entries.values().flat_map(|it| &it.blueprint);
        all.any(|it| it.varies())
    }

    pub(super) fn set_finish(&mut self, finish: Finish) {
        if self.finish != finish {
            self.finish = finish;
            (self.entries.values_mut()).for_each(|it| it.renderer = None);
        }
    }

    /// Returns what renders the works of a revision, once that has its content.
    pub(super) fn renderer(&mut self, id: RevisionId, rules: &KindRules) -> Option<Arc<Blueprint>> {
        let (entry, finish) = (self.entries.get_mut(&id)?, &self.finish);
        if entry.renderer.is_none() {
            let mut blueprint = entry.loaded()?.with_additions(finish.additions);
            if let Some(label) = &finish.executor {
                blueprint = blueprint.with_executor(executor(label));
            }
            if let Some(first) = &finish.first_configs {
                blueprint = blueprint.with_first_configs(first.clone());
            }
            let judging = blueprint.with_health_rules(rules);
            entry.renderer = Some(Arc::new(judging.unwrap_or(blueprint)));
        }
        entry.renderer.clone()
    }

    /// Forgets the blueprints that are not needed. Returns the works that have waited for those.
    pub(super) fn retain(&mut self, is_needed: impl Fn(RevisionId) -> bool) -> Vec<WorkKey> {
        let mut released = Vec::new();
        self.entries.retain(|id, entry| {
            if !is_needed(*id) {
                released.extend(std::mem::take(&mut entry.awaited));
            }
            is_needed(*id)
        });
        released
    }

    /// Adds the reads that are due.
    pub(super) fn read(&mut self, known: &[Revision], requests: &mut Vec<Request>) {
        let all = self.entries.iter_mut();
        for (id, entry) in all.filter(|it| !it.1.is_busy && it.1.loaded().is_none()) {
            let stored = known.iter().find(|it| it.id() == Some(*id));
            let request = match &entry.blueprint {
                Some(blueprint) => Some(Request::Load(Arc::clone(blueprint))),
                None => stored.map(|it| Request::Read(*id, it.name.clone())),
            };
            entry.is_busy = request.is_some();
            requests.extend(request);
        }
    }

    /// Takes a revision that was read. Returns the works that have waited for it.
    pub(super) fn finish_read(
        &mut self,
        id: RevisionId,
        blueprint: Arc<Blueprint>,
    ) -> BTreeSet<WorkKey> {
        let Some(entry) = self.entries.get_mut(&id) else {
            return BTreeSet::new();
        };
        (entry.blueprint, entry.error, entry.is_busy) = (Some(blueprint), None, false);
        std::mem::take(&mut entry.awaited)
    }

    /// Takes the message of a read that has failed.
    pub(super) fn fail_read(&mut self, id: RevisionId, message: String) {
        if let Some(entry) = self.entries.get_mut(&id).filter(|it| it.loaded().is_none()) {
            entry.error = Some(message);
        }
    }

    pub(super) fn retry(&mut self, id: RevisionId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.is_busy = false;
        }
    }
}
