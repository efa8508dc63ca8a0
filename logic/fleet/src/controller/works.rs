//! Plans the writes of a set's works, and takes their responses and their watch events.

use std::time::Duration;

use muster_api::ClusterName;
use muster_api::constants::CATCH_UP_LABEL;
use muster_contract::annotations::{
    HANDOVER_LABEL, PART_LABEL, TAKE_OVER_LABEL, TOOK_OVER_LABEL, UNDO_TAKEOVER_LABEL,
};
use muster_contract::wanted::Wanted;

use super::messages::{Failed, Notice, Request, WorkPatch, WorkRequest, WorkWrite, WriteOutcome};
use super::state::{Controller, Surroundings};
use super::work_template::WorkTemplate;
use crate::blueprint::{Agent, differ_in_rules_only};
use crate::release::{Provenance, RevisionId};
use crate::replicaset::{Delivery, RemovalCause, RemovalOrder, WorkAction, WorkFacts, WorkKey};

/// Maximum concurrent writes per set. At 5 ms per write this allows 6,400 writes per second, more
/// than a real API server handles. The limit leaves room for other sets.
const MAX_IN_FLIGHT: usize = 32;

impl Controller {
    /// Has it write one work at a time, or as many as usual.
    pub const fn make_way(&mut self, makes_way: bool) {
        self.works.makes_way = makes_way;
    }

    /// Returns whether it has as many writes under way as a set may have.
    pub fn has_filled_its_slots(&self) -> bool {
        self.works.in_flight.len() >= MAX_IN_FLIGHT
    }

    /// Fills the free slots with the writes of one cluster after another. Retries come last,
    /// so that failing clusters cannot starve the others.
    pub(super) fn plan_works(&mut self, around: Surroundings<'_>, requests: &mut Vec<Request>) {
        let slots = if self.works.makes_way {
            1
        } else {
            MAX_IN_FLIGHT
        };
        while self.works.in_flight.len() < slots {
            let mut actions = self.set.take_actions(1);
            let mut retried = None;
            if actions.is_empty() {
                let Some(key) = self.works.retries.pop_front() else {
                    return;
                };
                self.works.resting.remove(&key);
                self.set.retry(&key);
                (actions, retried) = (self.set.take_actions(1), Some(key));
            }
            for action in &actions {
                let (key, works) = (action.key(), &self.works);
                // Its response, its retry or the watch brings it back.
                let is_busy = works.in_flight.contains_key(key)
                    || works.resting.contains(key)
                    || matches!(action, WorkAction::Delete { .. }) && works.deleted.contains(key);
                if !is_busy {
                    requests.extend(
                        self.write(action, around)
                            .map(|it| Request::Work(it.into())),
                    );
                }
            }
            if let Some(key) = retried.filter(|it| !self.is_in_flight(it)) {
                self.works.failed.remove(&key); // no longer wanted
            }
        }
    }

    /// Returns what the spec of a work is made from, unless that has yet to be read.
    fn work_template(
        &mut self,
        action: &WorkAction,
        delivery: &Delivery,
        around: Surroundings<'_>,
    ) -> Option<WorkTemplate> {
        let (key, cluster) = (action.key(), &action.key().cluster);
        let earlier = delivery.earlier.as_ref().map(|it| RevisionId::of(&it.hash));
        let id = earlier.or(self.set.template_id())?;
        let Some(blueprint) = self.shelf.renderer(id, self.settings.rules.as_ref()?) else {
            self.shelf.want(id, Some(key));
            return None;
        };
        let ((view, compiled), set) = (self.object.as_ref()?, &self.set);
        let is_spec = Some(id) == self.spec_id();
        // An agent takes this for a user's word, which ends the hold after a restore.
        let is_ordered = !delivery.is_rollback || delivery.is_undo;
        let is_asked_for = delivery.is_undo || is_ordered && !set.has_stand_in();
        let started =
            (earlier.is_none() && is_asked_for).then(|| Provenance::start_of(&view.metadata));
        let created = view.metadata.creation_timestamp.as_ref().map(|it| it.0);
        let soaks = earlier.is_none() && !delivery.is_rollback;
        let soak = soaks.then(|| set.min_success_time(cluster));
        let consent = set.policy().consent.as_ref().filter(|_| is_spec);
        Some(WorkTemplate {
            blueprint,
            values: around.values.get(cluster).cloned(),
            mark: delivery.mark,
            goes_back: delivery.is_rollback,
            is_undo: delivery.is_undo,
            follows_failure: delivery.follows_failure,
            hook_event: delivery.hook_event,
            failure: delivery.failure.clone(),
            min_success_time: (compiled.config.checks_health)
                .then_some(soak.unwrap_or(Duration::ZERO)),
            released: started.flatten().or(delivery.released).or(created),
            set_generation: view
                .metadata
                .generation
                .filter(|_| is_ordered && earlier.is_none()),
            consent: consent.and_then(|it| it.to_prune(cluster)),
            wanted: Wanted::default(),
            agent: Agent {
                safeguard: set.safeguard(key),
                is_other: set.first_work(cluster).is_some_and(|it| it.has_other_agent),
            },
            part: match action {
                WorkAction::Part { part, .. } => *part,
                _ => 0,
            },
        })
    }

    fn write(&mut self, action: &WorkAction, around: Surroundings<'_>) -> Option<WorkWrite> {
        let (key, delivery) = (action.key(), self.set.delivery(&action.key().cluster));
        let (mut revision, mut cause) = (None, RemovalCause::PartRemoved);
        let request = match action {
            WorkAction::EndConsent { .. } => WorkRequest::EndConsent,
            WorkAction::Delete { cause: own, .. } => {
                cause = *own;
                WorkRequest::Delete
            }
            WorkAction::Patch {
                placement,
                template: false,
                ..
            } => self.request(action, placement, &delivery, None)?,
            WorkAction::Create { placement, .. }
            | WorkAction::Patch { placement, .. }
            | WorkAction::Part { placement, .. } => {
                let template = self.work_template(action, &delivery, around)?;
                revision = Some(RevisionId::of(&template.blueprint.hash()));
                self.request(action, placement, &delivery, Some(template))?
            }
        };
        let order = RemovalOrder {
            cause,
            goes_back: delivery.is_rollback,
            consent: self.set.policy().consent.as_ref(),
        };
        // The only other write that can end in a deletion is that of a surplus part.
        let may_delete = matches!(action, WorkAction::Delete { .. } | WorkAction::Part { .. });
        let work = self.set.work(key).filter(|_| may_delete);
        let order = work.and_then(|it| order.patch(&key.cluster, &it.labels, around.now));
        self.works.in_flight.insert(key.clone(), revision);
        Some(WorkWrite {
            key: key.clone(),
            request,
            cause,
            order,
        })
    }

    fn request(
        &self,
        action: &WorkAction,
        placement: &str,
        delivery: &Delivery,
        template: Option<WorkTemplate>,
    ) -> Option<WorkRequest> {
        let (set, catch_up) = (&self.set, CATCH_UP_LABEL.to_owned());
        let (facts, mut labels) = (set.work(action.key()), set.work_labels(placement));
        if !matches!(action, WorkAction::Part { part: 1.., .. })
            && facts.is_none_or(|it| !it.labels.contains_key(PART_LABEL))
        {
            let value = set.catch_up_label(&action.key().cluster, delivery);
            labels.extend(value.map(|it| (catch_up.clone(), it)));
        }
        let Some(facts) = facts else {
            return template.map(|template| WorkRequest::Create { labels, template });
        };
        let mut stale_labels: Vec<_> = set.stale_labels(&facts.labels).cloned().collect();
        if template.is_some() && facts.labels.contains_key(HANDOVER_LABEL) {
            stale_labels.push(HANDOVER_LABEL.to_owned());
        }
        if facts.labels.contains_key(&catch_up)
            && !labels.contains_key(&catch_up)
            && !stale_labels.contains(&catch_up)
        {
            stale_labels.push(catch_up);
        }
        // The label goes in the write of the next spec, or the agent would apply the failed one again.
        if template.is_none() && set.undoes_takeover(&action.key().cluster, facts) {
            labels.insert(UNDO_TAKEOVER_LABEL.to_owned(), "true".to_owned());
        } else if facts.labels.contains_key(UNDO_TAKEOVER_LABEL) {
            stale_labels.push(UNDO_TAKEOVER_LABEL.to_owned());
        }
        if set.remembers_takeover(facts) {
            labels.insert(TOOK_OVER_LABEL.to_owned(), "true".to_owned());
        } else if facts.labels.contains_key(TOOK_OVER_LABEL) {
            stale_labels.push(TOOK_OVER_LABEL.to_owned());
        }
        let only_rules = template.as_ref().is_some_and(|it| {
            let inputs = || it.blueprint.inputs(it.values.as_deref());
            facts.spec_hash == it.blueprint.hash()
                && (differ_in_rules_only(facts.inputs, inputs())
                    || facts.inputs == inputs() && facts.safeguard != facts.needed_safeguard)
        });
        // In a handover, the work has stubs of objects that its revision lacks.
        let only_values = template.as_ref().is_some_and(|it| {
            it.blueprint.uses_values()
                && facts.spec_hash == it.blueprint.hash()
                && facts.inputs != it.blueprint.inputs(it.values.as_deref())
                && !facts.labels.contains_key(HANDOVER_LABEL)
        });
        let takes_over = facts.labels.get(TAKE_OVER_LABEL);
        let leaves_takeover = delivery.is_rollback && takes_over.is_some_and(|it| it == "true");
        Some(WorkRequest::Patch(WorkPatch {
            only_rules,
            only_values: only_values && set.policy().is_safe,
            has_other_agent: facts.has_other_agent,
            is_guarded: facts.has_other_agent && (set.is_guarded() || leaves_takeover),
            stale_labels,
            labels,
            template,
            hands_over: matches!(action, WorkAction::Part { hands_over, .. } if *hands_over),
            unannotated_version: facts.unannotated.as_deref().map(str::to_owned),
        }))
    }

    pub(super) fn written(
        &mut self,
        key: &WorkKey,
        outcome: WriteOutcome,
        around: Surroundings<'_>,
    ) {
        self.works.in_flight.remove(key);
        self.works.failed.remove(key);
        let is_gone = self.works.gone_in_flight.remove(key);
        match outcome {
            WriteOutcome::Work(facts) => {
                if let Some(mut facts) = facts.filter(|_| !is_gone) {
                    self.works.written_labels.intern(&mut facts.labels);
                    self.work_changed(key.clone(), Some(*facts), around);
                }
            }
            // A live set waits for the watch, which may yet deliver earlier states of the work.
            WriteOutcome::DeleteAccepted { is_gone } if !is_gone || !self.is_deleting() => {
                // The watch may have been faster, and then nothing would remove the key again.
                if self.set.work(key).is_some() {
                    self.works.deleted.insert(key.clone());
                }
            }
            WriteOutcome::DeleteAccepted { .. } | WriteOutcome::Absent => {
                self.work_changed(key.clone(), None, around);
            }
        }
        // The work was skipped while the write was in flight.
        self.set.retry(key);
    }

    pub(super) fn write_failed(&mut self, key: WorkKey, failed: Failed) {
        let revision = self.works.in_flight.remove(&key).flatten();
        self.works.gone_in_flight.remove(&key);
        let text = failed.text.unwrap_or_default();
        if failed.is_unrendered {
            self.set.give_up_move(&key.cluster);
            let has_turn = self.set.delivery(&key.cluster).cause.is_none();
            if revision == self.set.template_id() && has_turn {
                self.set.set_unrendered(&key.cluster, text.clone());
            }
        }
        self.works.resting.insert(key.clone());
        self.works.failed.insert(key, text);
    }

    /// Has the writes that have failed in a cluster, or in any, tried at once, because their input has changed.
    pub(super) fn forget_failed_writes(&mut self, cluster: Option<&ClusterName>) {
        let (set, resting) = (&mut self.set, &mut self.works.resting);
        self.works.failed.retain(|key, _| {
            let is_meant = cluster.is_none_or(|it| *it == key.cluster);
            if is_meant {
                resting.remove(key);
                set.retry(key);
            }
            !is_meant
        });
    }

    /// Returns whether a watch event repeats the response to a write.
    pub(super) fn is_echo(&mut self, key: &WorkKey, facts: &WorkFacts) -> bool {
        let known = self.set.work(key).and_then(|known| known.version);
        let is_echo = known.is_some() && known == facts.version;
        if is_echo {
            self.works.relisted.remove(key);
        }
        is_echo
    }

    pub(super) fn work_changed(
        &mut self,
        key: WorkKey,
        facts: Option<WorkFacts>,
        around: Surroundings<'_>,
    ) {
        let may_go_back = self.works.relisted.remove(&key);
        let Some(facts) = facts else {
            let was_requested = self.works.deleted.remove(&key);
            if self.set.has_live_work(&key) && !was_requested {
                self.notices.push(Notice::Vanished);
            }
            self.set.remove_work(&key);
            self.check_bindings(Some(&key.cluster), around);
            if self.is_in_flight(&key) {
                self.works.gone_in_flight.insert(key);
            }
            return;
        };
        // Watch events and write responses arrive in any order. An agent's status can even arrive
        // before the response to the create.
        let known = self.set.work(&key);
        if !may_go_back && known.is_some_and(|known| facts.is_before(known)) {
            return;
        }
        let cluster = key.cluster.clone();
        let is_same = known.is_some_and(|it| it.deleting == facts.deleting);
        let origin = |it: &WorkFacts| (it.spec_hash, it.inputs);
        let is_written = known.map(origin) != Some(origin(&facts));
        let is_repaired = known.is_some_and(|it| it.last_repair != facts.last_repair);
        let repair = facts.last_repair.clone().filter(|_| is_repaired);
        (self.notices).extend(repair.map(|it| Notice::Repaired(cluster.clone(), it)));
        self.set.set_work(key, facts);
        if is_written {
            self.check_values(&cluster, around);
        }
        if !is_same {
            self.check_bindings(Some(&cluster), around);
        } else if self.room.unreported.contains(&cluster) {
            self.check_room(Some(&cluster));
        }
    }
}
