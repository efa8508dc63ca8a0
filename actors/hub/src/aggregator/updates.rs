//! Applies the router's updates to the state of an aggregator. None of this needs I/O.

use std::sync::Arc;

use jiff::Timestamp;
use kube::api::ObjectMeta;
use muster_api::ClusterName;
use muster_api::{conditions, constants as names};
use muster_contract::annotations::PROTECT_DATA_LABEL;
use muster_contract::freeze::Freeze;
use muster_fleet::blueprint::Blueprint;
use muster_fleet::release::{Releases, approved_removal};
use muster_fleet::replicaset::{
    Dependencies, Inputs, Pause, Peaks, Policy, Template, WorkFacts, WorkKey, is_under_way,
    pending_removal,
};
use muster_fleet::teams::executor;

use super::parts::{LoadedParts, PartsSource};
use super::state::{Listing, ReplicaSetAggregator};
use crate::set_messages::Compiled;
use crate::teams::TeamRules;
use crate::views::SetView;
use crate::write_error::WriteError;

impl ReplicaSetAggregator {
    pub(super) fn set_changed(&mut self, view: &Arc<SetView>, compiled: Arc<Compiled>) {
        let hash = compiled.config.blueprint.hash();
        if self.inputs.view.is_none() {
            self.status.stored = view.status.clone();
            self.set.resume(view.status.rollout.clone());
            self.lookups.peaks.stored = Peaks::read(view.metadata.annotations.as_ref());
            self.set.resume_peaks(self.lookups.peaks.stored.clone());
            let announced = pending_removal(&view.status);
            if let Some(announced) =
                announced.filter(|it| it.reason != names::REASON_OBJECTS_DROPPED)
            {
                (self.set).resume_removal(announced.last_transition_time.0, &announced.reason);
            }
            let ready = conditions::find(
                &self.status.stored.conditions,
                names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY,
            );
            if ready.is_some_and(|it| it.observed_generation == view.metadata.generation) {
                let stored = Releases::read(view.metadata.annotations.as_ref());
                let release = stored.map_or(0, |it| it.current.number);
                (self.status.history.milestones).observe(release, &self.status.stored);
            }
        }
        let has_changed = self.inputs.view.as_ref().is_none_or(|old| {
            old.metadata.generation != view.metadata.generation
                || old.metadata.labels != view.metadata.labels
        });
        let has_changed = has_changed
            || self
                .inputs
                .compiled
                .as_ref()
                .is_none_or(|old| !Arc::ptr_eq(old, &compiled));
        self.lookups.pinning.is_due |= has_changed;
        let source = Some(PartsSource {
            template: hash,
            additions: compiled.config.blueprint.additions(),
        });
        if self.lookups.parts.source != source {
            self.lookups.parts = LoadedParts {
                source,
                ..LoadedParts::default()
            };
        }
        self.inputs.compiled = Some(compiled);
        let mut finalizers = view.metadata.finalizers.iter().flatten();
        self.inputs.orphans_works = view.metadata.deletion_timestamp.is_some()
            && (self.inputs.orphans_works || finalizers.any(|name| name == "orphan"));
        if view.metadata.deletion_timestamp.is_none() {
            self.set.set_deletion(None);
        }
        self.lookups.freezing.on_set = Freeze::read(view.metadata.annotations.as_ref());
        if self.inputs.view.is_none() && is_under_way(&view.status) {
            self.inputs.resumed = Some(Timestamp::now());
        }
        let before = self.inputs.view.replace(Arc::clone(view));
        self.revisions.dirty = true;
        if has_changed {
            self.configure();
            self.check_bindings(None);
        } else if before.is_some_and(|it| it.metadata.annotations != view.metadata.annotations) {
            self.update_policy();
        }
        self.update_pause();
    }

    /// Passes the spec and the annotations to the rollouts.
    pub(super) fn configure(&mut self) {
        let (Some(view), Some(compiled), Some(blueprint)) = (
            self.inputs.view.clone(),
            self.inputs.compiled.clone(),
            self.blueprint().cloned(),
        ) else {
            return;
        };
        let blueprint = self.renderer_of(blueprint);
        self.inputs.renderer = Some(Arc::clone(&blueprint));
        let config = &compiled.config;
        let annotations = view.metadata.annotations.as_ref();
        self.revisions.earlier.clear();
        self.update_policy();
        let rules = config.removal_rules(self.deps.settings.removal);
        self.set
            .set_removal_rules(rules, approved_removal(annotations));
        self.set.set_parts(blueprint.variations().parts.len());
        let mut inputs = Inputs {
            default: blueprint.inputs(None),
            ..Inputs::default()
        };
        if blueprint.uses_values() {
            let all = self.inputs.shared.values.borrow();
            inputs.by_cluster.extend(
                all.iter()
                    .map(|(name, values)| (name.clone(), blueprint.inputs(Some(values)))),
            );
        }
        self.set.set_inputs(inputs);
        let mut labels = view.metadata.labels.clone().unwrap_or_default();
        if self.deps.settings.protects_data {
            labels.insert(PROTECT_DATA_LABEL.to_owned(), "true".to_owned());
        }
        labels.extend(config.labels.clone());
        self.set.set_template(Template {
            generation: view.metadata.generation.unwrap_or_default(),
            spec_hash: blueprint.hash(),
            labels,
            placements: config.placements(&view.spec.placement_refs),
        });
        // The input changed, so retry failed writes immediately.
        for (key, _) in std::mem::take(&mut self.works.failing).errors() {
            self.set.retry(key);
        }
    }

    /// Passes the options that steer releases, and the stored record.
    fn update_policy(&mut self) {
        let (Some(view), Some(compiled), Some(blueprint)) =
            (&self.inputs.view, &self.inputs.compiled, self.blueprint())
        else {
            return;
        };
        let cycle = self.set.dependencies().cycle.as_ref();
        let cycle = cycle.map(|sets| format!("dependsOn: a cycle: {}", sets.join(" → ")));
        let unread = (self.lookups.parts.error()).filter(|_| !blueprint.is_loaded());
        let unpinned = self.lookups.pinning.error.clone();
        let invalid = cycle
            .or(unpinned.filter(|_| !blueprint.variations().is_pinned()))
            .or_else(|| unread.map(WriteError::text))
            .or_else(|| compiled.error.as_ref().map(ToString::to_string));
        let policy = Policy {
            default_soak: self.deps.settings.min_success_time,
            resumed: self.inputs.resumed,
            invalid,
            ..Policy::of(&compiled.config, &view.metadata)
        };
        let policy = policy.with_brake(&compiled.config, blueprint, &view.metadata);
        let freezing = &mut self.lookups.freezing;
        freezing.is_stale |= freezing.is_extended && policy.releases != self.set.policy().releases;
        self.set.set_policy(policy);
    }

    /// Advances the clock of the rollouts. If the hub has been away, their deadlines start again first.
    pub(super) fn tick(&mut self) {
        let now = Timestamp::now();
        let returned = self.inputs.shared.uptime.borrow().returned(now);
        // An absence that lasts would otherwise cause a new plan for each event.
        let is_new = |returned: &Timestamp| {
            let before = self.inputs.resumed;
            before.is_none_or(|it| returned.duration_since(it).as_secs() >= 1)
        };
        if returned.as_ref().is_some_and(is_new) && is_under_way(&self.status.stored) {
            self.inputs.resumed = returned;
            self.configure();
        }
        self.set.tick(now);
    }

    pub(super) fn course_changed(&mut self) {
        self.configure();
        self.revisions.dirty = true;
        self.status.dirty = true;
    }

    pub(super) fn dependencies_changed(&mut self, dependencies: Dependencies) {
        let has_cycle_changed = self.set.dependencies().cycle != dependencies.cycle;
        self.set.set_dependencies(dependencies);
        if has_cycle_changed {
            self.course_changed();
        }
    }

    pub(super) fn values_changed(&mut self, cluster: &ClusterName) {
        self.check_bindings(Some(cluster));
        let inputs = self.inputs.renderer.as_ref().map(|it| {
            it.inputs(
                self.inputs
                    .shared
                    .values
                    .borrow()
                    .get(cluster)
                    .map(Arc::as_ref),
            )
        });
        if inputs.is_some_and(|inputs| self.set.set_cluster_inputs(cluster, inputs)) {
            for key in self.works.failing.remove_cluster(cluster) {
                self.set.retry(&key);
            }
        }
    }

    fn own_pause(&self) -> Pause {
        let view = self.inputs.view.as_ref();
        Pause::with_freeze(view.and_then(|view| view.metadata.annotations.as_ref()))
    }

    pub(super) fn pause_changed(&mut self, cluster: ClusterName, is_paused: bool) {
        if is_paused {
            self.inputs.paused.insert(cluster.clone());
        } else {
            self.inputs.paused.remove(&cluster);
        }
        let held = is_paused
            || self.set.barred().contains(&cluster)
            || self.own_pause().clusters.contains(&cluster);
        self.set.set_cluster_pause(cluster, held);
    }

    /// Combines the pause annotations of the set and of the clusters.
    pub(super) fn update_pause(&mut self) {
        let mut pause = self.own_pause();
        pause
            .clusters
            .extend(self.inputs.paused.iter().chain(self.set.barred()).cloned());
        self.set.set_pause(pause);
    }

    pub(super) fn teams_changed(&mut self, teams: Arc<TeamRules>) {
        let old = std::mem::replace(&mut self.inputs.teams, teams);
        if old.executors.get(&self.id.namespace)
            != self.inputs.teams.executors.get(&self.id.namespace)
        {
            self.configure();
        }
        self.check_bindings(None);
    }

    /// Returns a blueprint with the executor of the set's namespace and the hub's health rules.
    pub(super) fn renderer_of(&self, blueprint: Arc<Blueprint>) -> Arc<Blueprint> {
        let blueprint = match self.inputs.teams.executors.get(&self.id.namespace) {
            Some(label) => Arc::new(blueprint.with_executor(executor(label))),
            None => blueprint,
        };
        let judging = blueprint.with_health_rules(&self.deps.health_rules);
        judging.map_or(blueprint, Arc::new)
    }

    /// Finds out whether the set may use one of its clusters, or each. This does not trust decisions,
    /// which anyone with the right can write by hand.
    pub(super) fn check_bindings(&mut self, only: Option<&ClusterName>) {
        let TeamRules {
            membership,
            bindings,
            ..
        } = &*self.inputs.teams;
        if !self.inputs.is_synced {
            return;
        }
        let clusters: Vec<_> = match only {
            Some(cluster) => vec![cluster.clone()],
            None if bindings.restricts() => self.set.clusters().collect(),
            None => self.set.doubtful_clusters().collect(),
        };
        let mut has_changed = false;
        for cluster in &clusters {
            let (is_closed, is_suspended) = match self.inputs.shared.values.borrow().get(cluster) {
                Some(it) => {
                    let is_open = !bindings.restricts()
                        || bindings.allows(&self.id.namespace, &membership.sets_of(&it.labels));
                    (!is_open, it.is_suspended)
                }
                // A cluster that is unknown gets no work, and one that was deleted loses its own.
                None => (bindings.restricts() && self.set.is_selected(cluster), false),
            };
            has_changed |= self.set.set_barred(cluster, is_closed, is_suspended);
        }
        if has_changed {
            let freezing = &mut self.lookups.freezing;
            freezing.is_stale |= !freezing.on_set.0.is_empty();
            self.update_pause();
        }
    }

    /// Returns whether a watch event only repeats the status that the aggregator has written.
    pub(super) fn is_status_echo(&self, view: &SetView, compiled: &Arc<Compiled>) -> bool {
        let inputs = |view: &SetView| ObjectMeta {
            resource_version: None,
            ..view.metadata.clone()
        };
        view.status == self.status.stored
            && self
                .inputs
                .compiled
                .as_ref()
                .is_some_and(|old| Arc::ptr_eq(old, compiled))
            && self
                .inputs
                .view
                .as_ref()
                .is_some_and(|old| inputs(old) == inputs(view))
    }

    /// Returns whether a watch event repeats the response to a write.
    pub(super) fn is_echo(&self, key: &WorkKey, facts: &WorkFacts) -> bool {
        let known = self.set.work(key).and_then(|known| known.version);
        self.works.listing == Listing::Idle && known.is_some() && known == facts.version
    }

    pub(super) fn work_changed(&mut self, key: WorkKey, facts: Option<WorkFacts>) {
        self.tick();
        if self.works.listing != Listing::Idle {
            self.works.changed_during_list.insert(key.clone());
        }
        let may_go_back = self.works.relisted.remove(&key);
        let Some(facts) = facts else {
            let was_requested = self.works.deleted.remove(&key);
            let was_alive = self.set.work(&key).is_some_and(|work| !work.deleting);
            self.lookups.set_check.is_due |= was_alive && !was_requested;
            self.set.remove_work(&key);
            self.check_bindings(Some(&key.cluster));
            if self.works.in_flight.contains(&key) {
                self.works.gone_in_flight.insert(key);
            }
            return;
        };
        // Watch events and write responses arrive in any order. An agent's status can even arrive
        // before the response to the create.
        let known = self.set.work(&key);
        if may_go_back || known.is_none_or(|known| !facts.is_before(known)) {
            let cluster = key.cluster.clone();
            let is_same = known.is_some_and(|it| it.deleting == facts.deleting);
            let is_repaired = known.is_some_and(|it| it.last_repair != facts.last_repair);
            if let Some(repair) = facts.last_repair.as_deref().filter(|_| is_repaired) {
                self.drift_repaired(&cluster, repair);
            }
            self.set.set_work(key, facts);
            if !is_same {
                self.check_bindings(Some(&cluster));
            }
        }
    }
}
