//! Turns the set, its record and the hub's settings into the template and the policy of its rollouts.

use muster_api::ClusterName;
use muster_contract::annotations::PROTECT_DATA_LABEL;

use super::messages::Notice;
use super::shelf::Finish;
use super::state::{Controller, Surroundings};
use crate::blueprint::{Blueprint, FirstConfigs};
use crate::release::{Clusters, History, Release, Releases, RevisionId, State, approved_removal};
use crate::replicaset::{Inputs, Pause, Policy, Template, check_part_names};

impl Controller {
    fn policy(&self) -> Option<Policy> {
        let ((view, compiled), blueprint) = (self.object.as_ref()?, self.blueprint()?);
        let cycle = self.set.dependencies().cycle.as_ref();
        let cycle = cycle.map(|sets| format!("dependsOn: a cycle: {}", sets.join(" → ")));
        let unpinned = self.pins.error.clone();
        let names = check_part_names(&self.name, blueprint.variations().parts.len());
        let invalid = cycle
            .or(unpinned.filter(|_| !blueprint.variations().is_pinned()))
            .or_else(|| self.content_error().map(str::to_owned))
            .or_else(|| compiled.error.as_ref().map(ToString::to_string))
            .or_else(|| names.err().map(|it| it.to_string()))
            .or_else(|| self.room.refusal.clone());
        let policy = Policy {
            default_soak: self.settings.min_success_time,
            resumed: self.resumed,
            started: self.started,
            invalid,
            ..Policy::of(&compiled.config, &view.metadata)
        };
        let (config, set) = (&compiled.config, &view.metadata);
        let policy = policy.with_brake(config, blueprint, set);
        Some(policy.with_adoption_brake(config, self.record.drops_adopted, set))
    }

    /// Finds out whether a set without a record and without revisions lacks an object that one of its
    /// works has reported.
    pub(super) fn check_adoption(&mut self, around: Surroundings<'_>) {
        let is_new = self.set.policy().releases.is_none()
            && *self.set.history() != History::Pending
            && self.set.history().all().next().is_none();
        let spec = self.blueprint().filter(|it| is_new && it.has_parts());
        let drops = spec.is_some_and(|spec| {
            self.set.work_keys().any(|key| {
                let work = self.set.work(&key);
                let work = work.filter(|it| !it.deleting && it.spec_hash != spec.hash());
                let values = around.values.get(&key.cluster).map(AsRef::as_ref);
                let own = spec.names().in_cluster(&key.cluster, values);
                work.is_some_and(|it| it.objects.iter().any(|it| !own.contains(*it, None)))
            })
        });
        if std::mem::replace(&mut self.record.drops_adopted, drops) != drops {
            self.configure(around);
        }
    }

    /// Returns the hash of the revision that rolls out, and the number of its parts.
    fn rolling_revision(&self, policy: &Policy, spec: &Blueprint) -> ([u8; 32], usize) {
        let of = |it: &Blueprint| (it.hash(), it.variations().parts.len());
        // While the next release cannot be recorded, the status must not be that of the last one.
        let is_stuck = self.record.error.is_some() || self.revisions.error.is_some();
        let stays = !is_stuck || policy.invalid.is_some() || !policy.is_ahead;
        let current = policy.releases.as_ref().filter(|_| stays);
        let found = current.and_then(|all| {
            let id = all.current.revision;
            let stored = self.set.history().get(id).map(|it| (it.hash, it.parts));
            self.shelf.get(id).map(|it| of(it)).or(stored)
        });
        found.unwrap_or_else(|| of(spec))
    }

    /// Returns the inputs of the works, unless they are to stay as they are.
    fn inputs(
        &mut self,
        policy: &Policy,
        id: RevisionId,
        around: Surroundings<'_>,
    ) -> Option<Inputs> {
        let is_valid = policy.invalid.is_none();
        if is_valid && policy.is_ahead && self.set.template_id() == Some(id) {
            return None;
        }
        self.without_value.clear();
        let rules = self.settings.rules.as_ref();
        let rules = rules.filter(|_| is_valid && (!policy.is_ahead || Some(id) == self.spec_id()));
        let Some(renderer) = rules.cloned().and_then(|it| self.shelf.renderer(id, &it)) else {
            return Some(Inputs {
                are_unknown: true,
                ..Inputs::default()
            });
        };
        let all = around.values.iter().filter(|_| renderer.uses_values());
        let lacking = all.clone().filter(|it| renderer.misses_value(it.1));
        self.without_value.extend(lacking.map(|it| it.0.clone()));
        Some(Inputs {
            default: renderer.inputs(None),
            by_cluster: (all.map(|(name, it)| (name.clone(), renderer.inputs(Some(it))))).collect(),
            are_unknown: false,
        })
    }

    /// Puts the revisions on the shelf that the spec and the record need, and takes the others off.
    fn stock_shelf(&mut self, policy: &Policy) {
        let (Some((view, compiled)), spec) = (&self.object, self.spec_id()) else {
            return;
        };
        let (config, releases) = (&compiled.config, policy.releases.as_deref());
        if compiled.error.is_none() && config.blueprint.variations().is_pinned() {
            self.shelf.add(&config.blueprint);
        }
        let restarts = releases.filter(|it| it.is_safe);
        self.shelf.set_finish(Finish {
            additions: config.blueprint.additions(),
            executor: self.teams.executors.get(&self.namespace).cloned(),
            first_configs: restarts.map(|it| FirstConfigs {
                digests: it.configs.clone(),
                salt: view.metadata.uid.clone().unwrap_or_default(),
            }),
        });
        let needed = releases.into_iter().flat_map(Releases::revisions);
        let needed: Vec<_> = needed.chain(spec).collect();
        // What else clusters need is read again. A set whose spec has failed keeps what may replace that.
        let is_other = std::mem::replace(&mut self.shelf.spec, spec) != spec;
        let has_changed = policy.releases != self.set.policy().releases || is_other;
        if has_changed && !policy.is_barred {
            for key in self.shelf.retain(|it| needed.contains(&it)) {
                self.set.retry(&key);
            }
        }
        if let Some(all) =
            releases.filter(|it| policy.is_barred && it.current.state != State::Failed)
        {
            self.shelf.want(all.current.revision, None);
        }
    }

    /// Passes the spec and the annotations to the rollouts.
    pub(super) fn configure(&mut self, around: Surroundings<'_>) {
        let (Some((view, compiled)), Some(policy)) = (self.object.clone(), self.policy()) else {
            return;
        };
        self.stock_shelf(&policy);
        let config = &compiled.config;
        let (hash, parts) = self.rolling_revision(&policy, &config.blueprint);
        let inputs = self.inputs(&policy, RevisionId::of(&hash), around);
        let mut labels = view.metadata.labels.clone().unwrap_or_default();
        if self.settings.protects_data {
            labels.insert(PROTECT_DATA_LABEL.to_owned(), "true".to_owned());
        }
        labels.extend(config.labels.clone());
        let template = Template {
            generation: view.metadata.generation.unwrap_or_default(),
            spec_hash: hash,
            labels,
            placements: config.placements(&view.spec.placement_refs),
        };
        let is_other = self.set.template_hash() != Some(hash);
        let number = self.set.release_number();
        self.notice_releases(&policy);
        let approved = approved_removal(view.metadata.annotations.as_ref());
        (self.set).set_removal_rules(config.removal_rules(self.settings.removal), approved);
        self.set.configure(template, parts, inputs, policy);
        self.revisions.is_dirty = true;
        if is_other || number != self.set.release_number() {
            self.forget_failed_writes(None);
            self.check_all_values(around);
        }
    }

    fn notice_releases(&mut self, policy: &Policy) {
        let (before, now) = (
            self.set.policy().releases.as_ref(),
            policy.releases.as_ref(),
        );
        if before == now {
            return;
        }
        self.notices.push(Notice::Releases);
        let was_open = |number| {
            before
                .and_then(|it| it.get(number))
                .is_some_and(Release::is_open)
        };
        let mut failed = now.into_iter().flat_map(|it| it.all());
        let failure = failed.find_map(|it| it.failure.as_ref().filter(|_| was_open(it.number)));
        (self.notices).extend(failure.map(|it| Notice::Failure(it.reason.clone())));
    }

    /// Finds out whether a cluster with an earlier revision has other values than its work.
    pub(super) fn check_values(&mut self, cluster: &ClusterName, around: Surroundings<'_>) {
        let (set, stored) = (&self.set, &mut self.shelf);
        let work = set
            .first_work(cluster)
            .filter(|_| set.policy().is_guarded());
        let work = work.filter(|it| Some(it.spec_hash) != set.template_hash());
        let are_old = work
            .zip(self.settings.rules.as_ref())
            .and_then(|(work, rules)| {
                let id = work.pin().revision;
                let varies = stored.get(id).map(|it| it.varies());
                let varies = varies.or_else(|| Some(set.history().get(id)?.varies))?;
                if varies {
                    stored.want(id, None);
                }
                let renderer = varies.then(|| stored.renderer(id, rules))??;
                let values = around.values.get(cluster)?;
                Some(!renderer.has_values(work.inputs, Some(values)))
            });
        self.set.set_old_values(cluster, are_old == Some(true));
    }

    pub(super) fn check_all_values(&mut self, around: Surroundings<'_>) {
        if self.shelf.varies() || self.set.history().all().any(|it| it.varies) {
            let all: Vec<_> = self.set.work_keys().map(|it| it.cluster).collect();
            for cluster in &all {
                self.check_values(cluster, around);
            }
        }
    }

    pub(super) fn own_pause(&self) -> Pause {
        Pause::with_freeze(self.annotations())
    }

    /// Combines the pause annotations of the set and of the clusters.
    pub(super) fn update_pause(&mut self) {
        let mut pause = self.own_pause();
        (pause.clusters).extend(self.paused.iter().chain(self.set.barred()).cloned());
        (pause.clusters).extend(self.room.held().into_iter().flatten().cloned());
        self.set.set_pause(pause);
    }

    /// Finds out whether the set may use one of its clusters, or each. This does not trust decisions,
    /// which anyone with the right can write by hand.
    pub(super) fn check_bindings(&mut self, only: Option<&ClusterName>, around: Surroundings<'_>) {
        let (membership, bindings) = (&self.teams.membership, &self.teams.bindings);
        if !self.is_synced {
            return;
        }
        let clusters: Vec<_> = match only {
            Some(cluster) => vec![cluster.clone()],
            None if bindings.restricts() => self.set.clusters().collect(),
            None => self.set.doubtful_clusters().collect(),
        };
        let mut has_changed = false;
        for cluster in &clusters {
            let (is_closed, is_suspended) = match around.values.get(cluster) {
                Some(it) => {
                    let is_open = !bindings.restricts()
                        || bindings.allows(&self.namespace, &membership.sets_of(&it.labels));
                    (!is_open, it.is_suspended)
                }
                // A cluster that is unknown gets no work, and one that was deleted loses its own.
                None => (bindings.restricts() && self.set.is_selected(cluster), false),
            };
            has_changed |= self.set.set_barred(cluster, is_closed, is_suspended);
        }
        self.check_room(only);
        if has_changed {
            self.notices.push(Notice::Barred);
            self.update_pause();
        }
    }
}
