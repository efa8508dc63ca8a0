//! Keeps a set's indexes and counters current as its template, placements and works change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use muster_api::ClusterName;

use super::delivery::absence::differences;
use super::delivery::work_progress::record_progress;
use super::inputs::{Inputs, PlacementFacts, Template, WorkFacts};
use super::naming::work_labels;
use super::parts::Parts;
use super::policy::Policy;
use super::state::{Course, Replan, ReplicaSet, Work};
use super::status::counts::{Counts, PackedCounts};
use super::status::running::{Running, Share};
use super::status::sums::FeedbackSums;
use super::status::unknown::Unknown;
use super::work_key::WorkKey;

impl ReplicaSet {
    /// Sets all that follows from the set and its record, with one rebuild at most. Without `inputs`,
    /// those stay as they are.
    pub(crate) fn configure(
        &mut self,
        template: Template,
        parts: usize,
        inputs: Option<Inputs>,
        policy: Policy,
    ) {
        self.is_configuring = true;
        self.set_template(template);
        self.set_parts(parts);
        if let Some(inputs) = inputs {
            self.set_inputs(inputs);
        }
        self.set_policy(policy);
        self.is_configuring = false;
        if std::mem::take(&mut self.is_rebuild_due) {
            self.rebuild(false);
        }
    }

    /// Sets the template. If it changed, marks every cluster dirty.
    pub(crate) fn set_template(&mut self, template: Template) {
        if let Some(known) = &mut self.template {
            known.generation = template.generation;
        }
        if self.template.as_ref() == Some(&template) {
            return;
        }
        let referenced = |name: &String| template.placements.iter().any(|p| p.name == *name);
        self.placements.retain(|name, _| referenced(name));
        for placement in &template.placements {
            self.placements.entry(placement.name.clone()).or_default();
        }
        let before = self.template.take();
        let spec_changed = before
            .as_ref()
            .is_none_or(|before| before.spec_hash != template.spec_hash);
        if let Some(before) = before {
            self.retired_labels.extend(before.labels.into_keys());
        }
        self.retired_labels
            .retain(|key| !template.labels.contains_key(key));
        for (name, placement) in &mut self.placements {
            placement.labels = work_labels(&self.namespace, &self.name, name, &template.labels);
        }
        self.template = Some(template);
        if spec_changed {
            self.unrendered.clear();
        }
        self.rebuild(spec_changed);
    }

    /// Sets the inputs of all clusters.
    pub(crate) fn set_inputs(&mut self, inputs: Inputs) {
        if self.inputs != inputs {
            self.inputs = inputs;
            self.unrendered.clear();
            self.rebuild(false);
        }
    }

    /// Changes the inputs of one cluster, whose work then waits for its turn again. Returns whether
    /// they differ.
    pub(crate) fn set_cluster_inputs(&mut self, cluster: &ClusterName, inputs: u64) -> bool {
        if self.inputs.are_unknown {
            return false;
        }
        let before = self
            .inputs
            .by_cluster
            .remove(cluster)
            .unwrap_or(self.inputs.default);
        if inputs != self.inputs.default {
            self.inputs.by_cluster.insert(cluster.clone(), inputs);
        }
        if inputs != before {
            self.unrendered.remove(cluster);
            self.recount_cluster(cluster);
            self.dirty.insert(cluster.clone());
        }
        inputs != before
    }

    /// Sets the number of works that follow the first one in each cluster.
    pub(crate) fn set_parts(&mut self, count: usize) {
        if std::mem::replace(&mut self.parts.count, count) != count {
            self.rebuild(false);
        }
    }

    /// Records that the template cannot be rendered for a cluster, which fails it at once.
    pub(crate) fn set_unrendered(&mut self, cluster: &ClusterName, error: String) {
        if self.unrendered.insert(cluster.clone(), error).is_none() {
            self.recount_cluster(cluster);
        }
    }

    /// Records a placement's selection, or `None` if the placement does not exist. Ignores
    /// unreferenced placements.
    pub(crate) fn set_placement(&mut self, name: &str, facts: Option<Arc<PlacementFacts>>) {
        let Some(placement) = self.placements.get_mut(name) else {
            return;
        };
        // A cluster in the wrong stage would get the stable release of that stage.
        let is_premature = self.policy.is_guarded()
            && placement.facts.iter().any(|it| !it.is_half_written())
            && facts.iter().any(|it| it.is_half_written());
        if placement.facts == facts || is_premature {
            return;
        }
        let empty = BTreeSet::new();
        let was_decided = placement.is_decided();
        let before = placement.facts.take();
        placement.facts = facts;
        let old = before.as_ref().map_or(&empty, |facts| &facts.clusters);
        let new = placement
            .facts
            .as_ref()
            .map_or(&empty, |facts| &facts.clusters);
        let changed = old.symmetric_difference(new);
        let mut changed: BTreeSet<ClusterName> = changed.cloned().collect();
        if (before.is_some(), was_decided) != (placement.facts.is_some(), placement.is_decided()) {
            // While a placement is missing, all its works count, even those of deselected clusters.
            changed.extend(placement.works.keys().cloned());
        }
        self.count_desired();
        for cluster in &changed {
            self.recount_cluster(cluster);
        }
        let orphaned: Vec<_> = self.orphans.iter().map(|it| it.cluster.clone()).collect();
        for cluster in &orphaned {
            self.count_unplaced(cluster);
        }
        // Merging sorted sets takes linear time, like the comparison above.
        self.dirty.append(&mut changed);
        self.replan.get_or_insert(Replan::Clusters);
    }

    /// Adds or updates a work.
    pub(crate) fn set_work(&mut self, key: WorkKey, mut facts: WorkFacts) {
        self.seen = self.seen.max(facts.mark.seen());
        self.shapes.intern(&mut facts.report.shape);
        if facts.has_consent {
            self.unchecked_consents.insert(key.clone());
        }
        if self.awaits_status.contains(&key.cluster) {
            self.dirty.insert(key.cluster.clone());
        }
        if let Some((first, part)) = Parts::position(&key, &facts) {
            if let Some(work) = self.works.get(&first) {
                let own = self.parts.firsts.entry(first.clone());
                own.or_insert_with(|| work.facts.clone());
            }
            self.parts.insert(first.clone(), part, facts);
            self.part_changed(first);
        } else if self.parts_of(&key, &facts) > 0 || self.parts.after(&key).next().is_some() {
            self.parts.firsts.insert(key.clone(), facts);
            self.part_changed(key);
        } else {
            if !self.parts.firsts.is_empty() {
                self.parts.firsts.remove(&key);
            }
            self.set_first_work(key, facts);
        }
    }

    /// Returns how many works follow a first one in its own revision.
    fn parts_of(&self, key: &WorkKey, first: &WorkFacts) -> usize {
        if self.template_hash().is_none_or(|it| it == first.spec_hash) {
            return self.parts.count;
        }
        let stored = self.history.get(first.pin().revision);
        stored.map_or_else(|| self.parts.followers(key, first), |it| it.parts)
    }

    /// Returns a first work with the state of all its parts.
    fn combined(&mut self, key: &WorkKey) -> Option<WorkFacts> {
        let first = self.parts.firsts.get(key)?;
        let mut combined = self.parts.combine(key, first, self.parts_of(key, first));
        self.shapes.intern(&mut combined.report.shape);
        Some(combined)
    }

    fn part_changed(&mut self, first: WorkKey) {
        let cluster = first.cluster.clone();
        if let Some(combined) = self.combined(&first) {
            self.set_first_work(first, combined);
        }
        self.observe_leaving(&cluster);
        self.dirty.insert(cluster);
    }

    fn set_first_work(&mut self, key: WorkKey, mut facts: WorkFacts) {
        if let Some(problem) = &mut facts.problem {
            self.known_problems.intern(problem);
        }
        let Some(facts) = self.update_status(&key, facts) else {
            return;
        };
        self.unindex(&key);
        let cluster = key.cluster.clone();
        let placement = self.placement_of(&facts.placement);
        let placement = placement.unwrap_or_default();
        self.index(&key, &placement);
        self.works.insert(
            key,
            Box::new(Work {
                facts,
                contribution: PackedCounts::default(),
                reported: false,
                share: None,
            }),
        );
        self.notice_unplaced(&cluster);
        self.recount_cluster(&cluster);
        self.dirty.insert(cluster);
    }

    /// Applies a status-only change to a known work. Returns `facts` if a full update is needed.
    ///
    /// This is the fast path that nearly every event takes. It does not reindex the work or mark
    /// its cluster dirty.
    fn update_status(&mut self, key: &WorkKey, mut facts: WorkFacts) -> Option<WorkFacts> {
        let Some(work) = self.works.get_mut(key) else {
            return Some(facts);
        };
        let Work {
            facts: known,
            contribution,
            reported,
            share,
        } = &mut **work;
        if *known == facts {
            return None;
        }
        let same = known.spec_hash == facts.spec_hash
            && known.inputs == facts.inputs
            && known.deleting == facts.deleting
            && known.placement == facts.placement
            && known.failure == facts.failure
            && known.mark == facts.mark
            && (known.is_seen == facts.is_seen || !self.offline.contains_key(&key.cluster))
            && known.needed_safeguard == facts.needed_safeguard
            && known.labels == facts.labels;
        let placement = self.placements.get_mut(&facts.placement).filter(|_| same);
        let Some(placement) = placement else {
            return Some(facts);
        };
        let mut counts = contribution.unpack();
        let mut changed = false;
        let mut template = self.template.iter();
        let has_template = template.any(|it| self.inputs.is_current(it, &key.cluster, &facts));
        if contribution.is_counted() {
            let current = counts.updated > 0;
            placement.count.subtract(counts);
            counts = Counts::from_work(&facts, current);
            placement.count.add(counts);
            changed = *contribution != PackedCounts::pack(counts);
            *contribution = PackedCounts::pack(counts);
            if current {
                let (before, now) = (known.problem.as_ref(), facts.problem.as_ref());
                self.problems.replace(key, before, now);
            }
            if let Some(rollout) = placement.rollout_mut().filter(|_| has_template) {
                record_progress(rollout, &key.cluster, Some(&facts), &self.policy, self.now);
            }
        }
        let renewed = share.map(|it| Share {
            is_healthy: counts.is_healthy(&facts),
            ..it
        });
        self.running.update(facts.pin(), share, renewed);
        if *reported {
            self.sums.replace(&known.report, &facts.report);
            if facts.report.truncated {
                self.truncated.insert(key.clone());
            } else {
                self.truncated.remove(key);
            }
        }
        // Keep the old string and free the new one, which is still in the CPU cache.
        std::mem::swap(&mut known.placement, &mut facts.placement);
        *known = facts;
        if changed {
            self.measure(&key.cluster);
        }
        if !has_template || !self.transit.is_empty() || self.unplaced_in(&key.cluster).is_some() {
            self.observe_transit(&key.cluster);
        }
        None
    }

    /// Removes a deleted work.
    pub(crate) fn remove_work(&mut self, key: &WorkKey) {
        self.parts.firsts.remove(key);
        if self.unindex(key) {
            self.returned.remove(&key.cluster);
            self.old_values.remove(&key.cluster);
            self.recount_cluster(&key.cluster);
            self.dirty.insert(key.cluster.clone());
        } else if let Some(first) = self.parts.remove(key) {
            self.part_changed(first);
        }
    }

    /// Adds a work to the index of its placement, whose name is empty if unreferenced.
    fn index(&mut self, key: &WorkKey, placement: &str) {
        match self.placements.get_mut(placement) {
            Some(placement) => placement.add_work(key),
            None => _ = self.orphans.insert(key.clone()),
        }
    }

    /// Removes a work from all indexes. Returns whether it was in them.
    fn unindex(&mut self, key: &WorkKey) -> bool {
        let Some(mut work) = self.works.remove(key) else {
            return false;
        };
        (self.running).update(work.facts.pin(), &mut work.share, None);
        self.orphans.remove(key);
        if work.reported {
            self.sums.remove(&work.facts.report);
            self.truncated.remove(key);
        }
        if work.is_current() {
            self.problems
                .replace(key, work.facts.problem.as_ref(), None);
        }
        let name = self.placement_of(&work.facts.placement);
        if let Some(placement) = name.as_ref().and_then(|name| self.placements.get_mut(name)) {
            placement.count.subtract(work.contribution.unpack());
            if let Some(names) = placement.works.get_mut(&key.cluster) {
                names.retain(|name| *name != key.name);
                if names.is_empty() {
                    placement.works.remove(&key.cluster);
                }
            }
        }
        true
    }

    /// Updates a cluster's contribution to the counters. One live work counts for each placement
    /// that selects the cluster.
    pub(super) fn recount_cluster(&mut self, cluster: &ClusterName) {
        self.count_works(cluster);
        self.count_outdated(cluster);
        self.measure(cluster);
        self.observe_transit(cluster);
    }

    fn count_works(&mut self, cluster: &ClusterName) {
        self.observe_leaving(cluster);
        if !self.unrendered.is_empty() && !self.is_selected(cluster) {
            self.unrendered.remove(cluster);
        }
        let Some(template) = &self.template else {
            return;
        };
        // After a rollback, the counts and the feedback are about what the clusters run instead.
        let goes_back = matches!(self.course(), Course::Back { .. });
        let withdrawn = self.policy.releases.as_ref().filter(|_| goes_back);
        // All works of a cluster hold the same objects, so take feedback only from the first one
        // with the current template.
        let (mut has_feedback, mut has_release) = (false, false);
        for reference in &template.placements {
            let Some(placement) = self.placements.get_mut(&reference.name) else {
                continue;
            };
            // The works of a missing placement are kept and still count.
            let selected = placement
                .facts
                .as_ref()
                .is_none_or(|facts| facts.clusters.contains(cluster));
            let mut counted = false;
            let mut progress = None;
            for name in placement.works.get(cluster).into_iter().flatten() {
                let key = WorkKey {
                    cluster: cluster.clone(),
                    name: name.clone(),
                };
                let Some(work) = self.works.get_mut(&key) else {
                    continue;
                };
                let included = selected && !counted && !work.facts.deleting;
                counted |= included;
                let has_template =
                    included && self.inputs.is_current(template, cluster, &work.facts);
                let current = withdrawn.map_or(has_template, |it| {
                    included
                        && !it
                            .release_of(work.facts.pin())
                            .is_some_and(|it| it.goes_back)
                });
                if has_template {
                    progress = Some(key.clone());
                }
                let counts = if included {
                    Counts::from_work(&work.facts, current)
                } else {
                    Counts::default()
                };
                if current != work.is_current() {
                    let problem = work.facts.problem.as_ref();
                    let (before, now) = if current {
                        (None, problem)
                    } else {
                        (problem, None)
                    };
                    self.problems.replace(&key, before, now);
                }
                placement.count.subtract(work.contribution.unpack());
                placement.count.add(counts);
                work.contribution = PackedCounts::pack(counts);
                // Nobody knows whether such a work has arrived.
                let is_unconfirmed = !work.facts.is_seen && self.offline.contains_key(cluster);
                let share = (included && !has_release && !is_unconfirmed).then(|| Share {
                    is_healthy: counts.is_healthy(&work.facts),
                    is_confirmed: true,
                    is_selected: true,
                });
                has_release |= included;
                (self.running).update(work.facts.pin(), &mut work.share, share);
                let reports = current && !has_feedback;
                has_feedback |= reports;
                if reports != work.reported {
                    if reports {
                        self.sums.add(&work.facts.report);
                        if work.facts.report.truncated {
                            self.truncated.insert(key);
                        }
                    } else {
                        self.sums.remove(&work.facts.report);
                        self.truncated.remove(&key);
                    }
                    work.reported = reports;
                }
            }
            if progress.is_some() {
                self.unrendered.remove(cluster);
            }
            if let Some(rollout) = placement.rollout.as_mut().and_then(|r| r.as_mut().ok()) {
                if self.unrendered.contains_key(cluster) {
                    rollout.give_up(cluster, self.now);
                } else {
                    let work = progress
                        .and_then(|it| self.works.get(&it))
                        .map(|it| &it.facts);
                    record_progress(rollout, cluster, work, &self.policy, self.now);
                }
            }
        }
        self.count_unplaced(cluster);
    }

    /// Combines each first work with as many parts as its revision is now known to have.
    fn recombine(&mut self) {
        let unlisted = self
            .works
            .iter()
            .filter(|(key, it)| self.parts_of(key, &it.facts) > 0);
        let unlisted = unlisted.filter(|(key, _)| !self.parts.firsts.contains_key(*key));
        let unlisted: Vec<_> = unlisted
            .map(|(key, it)| (key.clone(), it.facts.clone()))
            .collect();
        self.parts.firsts.extend(unlisted);
        for key in self.parts.firsts.keys().cloned().collect::<Vec<_>>() {
            if let (Some(combined), Some(work)) = (self.combined(&key), self.works.get_mut(&key)) {
                work.facts = combined;
            }
        }
    }

    /// Rebuilds all indexes and counters after a template change, and marks every cluster dirty.
    pub(super) fn rebuild(&mut self, spec_changed: bool) {
        if spec_changed {
            self.replan = Some(Replan::Template);
        }
        self.replan.get_or_insert(Replan::Clusters);
        if self.is_configuring {
            self.is_rebuild_due = true;
            return;
        }
        self.recombine();
        self.running = Running::default();
        self.outdated.clear();
        self.sums = FeedbackSums::default();
        self.truncated.clear();
        self.orphans.clear();
        self.overlap.clear();
        self.problems.clear();
        self.count_desired();
        for placement in self.placements.values_mut() {
            placement.count = Counts::default();
            placement.works.clear();
        }
        let keys: Vec<(WorkKey, Option<String>)> = self
            .works
            .iter()
            .map(|(key, work)| (key.clone(), self.placement_of(&work.facts.placement)))
            .collect();
        for (key, placement) in keys {
            if let Some(work) = self.works.get_mut(&key) {
                work.contribution = PackedCounts::default();
                work.reported = false;
                work.share = None;
            }
            self.index(&key, &placement.unwrap_or_default());
            self.dirty.insert(key.cluster);
        }
        let mut clusters = std::mem::take(&mut self.dirty);
        clusters.extend(self.parts.all().map(|(key, _)| key.cluster));
        for facts in self.placements.values().flat_map(|it| &it.facts) {
            clusters.extend(facts.clusters.iter().cloned());
        }
        for cluster in &clusters {
            self.recount_cluster(cluster);
        }
        self.dirty = clusters;
    }

    /// Returns a cluster's contribution to each placement that selects it or counts a work for it.
    fn contributions<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = Counts> + 'a {
        let placements = self.placements.values();
        placements.filter_map(move |placement| {
            let names = placement.works.get(cluster).into_iter().flatten();
            let mut works = names.filter_map(|name| {
                let key = WorkKey {
                    cluster: cluster.into(),
                    name: name.clone(),
                };
                self.works.get(&key)
            });
            let counted = works.find(|work| work.contribution.is_counted());
            let empty = placement.selects(cluster).then_some(Counts::default());
            counted.map(|work| work.contribution.unpack()).or(empty)
        })
    }

    /// Records which agents are offline and when they went offline. Their clusters count as
    /// unknown.
    pub(crate) fn set_offline(&mut self, offline: Arc<BTreeMap<ClusterName, Timestamp>>) {
        self.unknown = Unknown::default();
        for (cluster, since) in &*offline {
            let counts = self.cluster_counts(cluster);
            self.unknown.set(cluster, *since, counts);
        }
        let before = std::mem::replace(&mut self.offline, offline);
        for cluster in differences(&before, &self.offline) {
            if self.first_work(&cluster).is_some_and(|it| !it.is_seen) {
                self.count_works(&cluster);
            }
            self.note_return(&cluster);
            self.update_absence(&cluster);
        }
    }

    /// Returns a cluster's contribution to the set's totals, merged across placements.
    pub(super) fn cluster_counts(&self, cluster: &str) -> Counts {
        Counts::merge(self.contributions(cluster))
    }

    /// Recomputes how much a cluster is overcounted or unknown. Costs O(placements).
    fn measure(&mut self, cluster: &ClusterName) {
        if let Some(since) = self.offline.get(cluster) {
            let counts = self.cluster_counts(cluster);
            self.unknown.set(cluster, *since, counts);
        }
        if self.placements.len() < 2 {
            return;
        }
        let mut excess = Counts::default();
        for counts in self.contributions(cluster) {
            excess.add(counts);
        }
        excess.subtract(self.cluster_counts(cluster));
        self.overlap.set(cluster, excess);
    }

    /// Counts the distinct selected clusters. Costs O(1) with a single placement.
    fn count_desired(&mut self) {
        let facts = || self.placements.values().filter_map(|p| p.facts.as_ref());
        self.desired = if facts().count() < 2 {
            facts().map(|facts| facts.clusters.len()).sum()
        } else {
            let clusters = facts().flat_map(|facts| &facts.clusters);
            clusters.collect::<BTreeSet<&ClusterName>>().len()
        };
    }
}
