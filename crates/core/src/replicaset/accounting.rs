//! Keeps a set's indexes and counters current as its template, placements and works change.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::counts::{Part, Share};
use super::inputs::{PlacementFacts, Template, WorkFacts};
use super::problems::Trouble;
use super::scheduling;
use super::state::{Placement, Replan, ReplicaSet, Work};
use super::sums::FeedbackSums;
use super::work_key::WorkKey;

impl ReplicaSet {
    /// The set changed: every work is compared again.
    pub fn set_template(&mut self, template: Template) {
        if self.template.as_ref() == Some(&template) {
            return;
        }
        let named = |name: &String| template.placements.iter().any(|p| p.name == *name);
        self.placements.retain(|name, _| named(name));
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
        self.template = Some(template);
        self.rebuild(spec_changed);
    }

    /// What a referenced placement selects; `None` when it does not exist. Placements that the
    /// template does not reference are ignored.
    pub fn set_placement(&mut self, name: &str, facts: Option<Arc<PlacementFacts>>) {
        let Some(placement) = self.placements.get_mut(name) else {
            return;
        };
        if placement.facts == facts {
            return;
        }
        let none = BTreeSet::new();
        let before = placement.facts.take();
        placement.facts = facts;
        let old = before.as_ref().map_or(&none, |facts| &facts.clusters);
        let new = placement
            .facts
            .as_ref()
            .map_or(&none, |facts| &facts.clusters);
        let changed = old.symmetric_difference(new);
        let mut changed: BTreeSet<String> = changed.map(ToString::to_string).collect();
        if before.is_some() != placement.facts.is_some() {
            // Works of clusters that the placement may no longer select count while it is missing.
            changed.extend(placement.works.keys().cloned());
        }
        self.count_desired();
        for cluster in &changed {
            self.reweigh(cluster);
        }
        self.dirty.extend(
            changed
                .into_iter()
                .map(|cluster| (name.to_owned(), cluster)),
        );
        self.replan.get_or_insert(Replan::Clusters);
    }

    /// A work of this set appeared or changed.
    pub fn set_work(&mut self, key: WorkKey, mut facts: WorkFacts) {
        self.shapes.share(&mut facts.report);
        self.share_trouble(&mut facts.trouble);
        let Some(facts) = self.update(&key, facts) else {
            return;
        };
        self.forget(&key);
        let cluster = key.cluster.clone();
        let placement = self.placement_of(&facts.placement);
        if let Some(placement) = placement
            .as_ref()
            .and_then(|name| self.placements.get_mut(name))
        {
            placement
                .works
                .entry(cluster.clone())
                .or_default()
                .insert(key.name.clone());
        }
        self.works.insert(
            key,
            Work {
                facts,
                part: Part::default(),
                reported: false,
            },
        );
        let placement = placement.unwrap_or_default();
        self.reweigh(&cluster);
        self.dirty.insert((placement, cluster));
    }

    /// Takes in what the agent of a known work says; gives back what more than that has changed.
    ///
    /// This is nearly every event, so it costs the same for any number of clusters: no index is
    /// touched, and nothing is to be written to the work.
    fn update(&mut self, key: &WorkKey, mut facts: WorkFacts) -> Option<WorkFacts> {
        let Some(work) = self.works.get_mut(key) else {
            return Some(facts);
        };
        let Work {
            facts: known,
            part,
            reported,
        } = work;
        if *known == facts {
            return None;
        }
        let same = known.spec_hash == facts.spec_hash
            && known.deleting == facts.deleting
            && known.placement == facts.placement
            && known.labels == facts.labels;
        let placement = self.placements.get_mut(&facts.placement).filter(|_| same);
        let Some(placement) = placement else {
            return Some(facts);
        };
        let mut share = part.share();
        let mut changed = false;
        if part.counts() {
            let current = share.updated > 0;
            placement.count.subtract(share);
            share = Share::of(&facts, current);
            placement.count.add(share);
            changed = *part != Part::of(share);
            *part = Part::of(share);
            if current {
                let (before, now) = (known.trouble.as_ref(), facts.trouble.as_ref());
                self.troubles.replace(key, before, now);
                if let Some(rollout) = placement.rollout_mut() {
                    let says = scheduling::says(&facts, self.now);
                    scheduling::tell(rollout, &key.cluster, Some(says), self.now);
                }
            }
        }
        if *reported {
            self.sums.replace(&known.report, &facts.report);
            if facts.report.truncated {
                self.truncated.insert(key.clone());
            } else {
                self.truncated.remove(key);
            }
        }
        // The text that was read with the event is freed while it is still in the CPU's cache.
        std::mem::swap(&mut known.placement, &mut facts.placement);
        *known = facts;
        if changed {
            self.measure_overlap(&key.cluster);
        }
        None
    }

    /// Has equal troubles of many works kept once.
    fn share_trouble(&mut self, trouble: &mut Option<Arc<Trouble>>) {
        let Some(told) = trouble else { return };
        match &self.last_trouble {
            Some(last) if last == told => *told = Arc::clone(last),
            _ => self.last_trouble = Some(Arc::clone(told)),
        }
    }

    /// A work of this set is gone.
    pub fn remove_work(&mut self, key: &WorkKey) {
        if let Some(placement) = self.forget(key) {
            self.reweigh(&key.cluster);
            self.dirty.insert((placement, key.cluster.clone()));
        }
    }

    /// Takes a work out of all indexes; returns the name of its placement (empty: unreferenced).
    fn forget(&mut self, key: &WorkKey) -> Option<String> {
        let work = self.works.remove(key)?;
        if work.reported {
            self.sums.remove(&work.facts.report);
            self.truncated.remove(key);
        }
        if work.is_current() {
            self.troubles
                .replace(key, work.facts.trouble.as_ref(), None);
        }
        let name = self.placement_of(&work.facts.placement);
        if let Some(placement) = name.as_ref().and_then(|name| self.placements.get_mut(name)) {
            placement.count.subtract(work.part.share());
            if let Some(names) = placement.works.get_mut(&key.cluster) {
                names.remove(&key.name);
                if names.is_empty() {
                    placement.works.remove(&key.cluster);
                }
            }
        }
        Some(name.unwrap_or_default())
    }

    /// Brings the shares of a cluster's works up to date: of each placement that selects it, one
    /// live work counts, the others do not.
    fn reweigh(&mut self, cluster: &str) {
        let Some(template) = &self.template else {
            return;
        };
        // Of several placements with the cluster, the first whose work has the template reports for
        // it: the objects are the same.
        let mut told = false;
        for reference in &template.placements {
            let Some(placement) = self.placements.get_mut(&reference.name) else {
                continue;
            };
            // A placement that is gone says nothing about its clusters: their works stay and count.
            let selected = placement
                .facts
                .as_ref()
                .is_none_or(|facts| facts.clusters.contains(cluster));
            let mut counted = false;
            let mut says = None;
            for name in placement.works.get(cluster).into_iter().flatten() {
                let key = WorkKey {
                    cluster: cluster.to_owned(),
                    name: name.clone(),
                };
                let Some(work) = self.works.get_mut(&key) else {
                    continue;
                };
                let counts = selected && !counted && !work.facts.deleting;
                counted |= counts;
                let current = counts && work.facts.spec_hash == template.spec_hash;
                let share = if counts {
                    Share::of(&work.facts, current)
                } else {
                    Share::default()
                };
                if current != work.is_current() {
                    let trouble = work.facts.trouble.as_ref();
                    let (before, now) = if current {
                        (None, trouble)
                    } else {
                        (trouble, None)
                    };
                    self.troubles.replace(&key, before, now);
                }
                placement.count.subtract(work.part.share());
                placement.count.add(share);
                work.part = Part::of(share);
                let reports = current && !told;
                told |= reports;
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
                if current {
                    says = Some(scheduling::says(&work.facts, self.now));
                }
            }
            if let Some(rollout) = placement.rollout.as_mut().and_then(|r| r.as_mut().ok()) {
                scheduling::tell(rollout, cluster, says, self.now);
            }
        }
        self.measure_overlap(cluster);
    }

    /// Builds every index and counter again and marks every cluster; for a changed template.
    fn rebuild(&mut self, spec_changed: bool) {
        self.sums = FeedbackSums::default();
        self.truncated.clear();
        self.overlap.clear();
        self.troubles.clear();
        self.count_desired();
        for placement in self.placements.values_mut() {
            placement.count = Share::default();
            placement.works.clear();
        }
        let keys: Vec<(WorkKey, Option<String>)> = self
            .works
            .iter()
            .map(|(key, work)| (key.clone(), self.placement_of(&work.facts.placement)))
            .collect();
        for (key, placement) in keys {
            if let Some(work) = self.works.get_mut(&key) {
                work.part = Part::default();
                work.reported = false;
            }
            let name = placement.unwrap_or_default();
            if let Some(placement) = self.placements.get_mut(&name) {
                placement
                    .works
                    .entry(key.cluster.clone())
                    .or_default()
                    .insert(key.name);
            }
            self.dirty.insert((name, key.cluster));
        }
        let mut clusters: BTreeSet<(String, String)> = self.dirty.clone();
        for (name, placement) in &self.placements {
            let selected = placement.facts.iter().flat_map(|facts| &facts.clusters);
            clusters.extend(selected.map(|cluster| (name.clone(), cluster.to_string())));
        }
        if spec_changed {
            self.replan = Some(Replan::Template);
        }
        self.replan.get_or_insert(Replan::Clusters);
        let names: BTreeSet<&String> = clusters.iter().map(|(_, cluster)| cluster).collect();
        for cluster in names {
            self.reweigh(cluster);
        }
        self.dirty = clusters;
    }

    /// What the works of a cluster add to the counters of each placement that has one for it.
    fn shares<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = Share> + 'a {
        let counts = |placement: &Placement| placement.selects(cluster);
        let placements = self.placements.values();
        placements.filter_map(move |placement| {
            let names = placement.works.get(cluster).into_iter().flatten();
            let mut works = names.filter_map(|name| {
                let key = WorkKey {
                    cluster: cluster.to_owned(),
                    name: name.clone(),
                };
                self.works.get(&key)
            });
            let counted = works.find(|work| work.part.counts());
            let none = counts(placement).then_some(Share::default());
            counted.map(|work| work.part.share()).or(none)
        })
    }

    /// What a cluster adds to the numbers of the set, whatever the number of its placements.
    pub(super) fn share_of_cluster(&self, cluster: &str) -> Share {
        Share::of_cluster(self.shares(cluster))
    }

    /// Brings up to date by how much a cluster is counted too much. Costs O(placements).
    fn measure_overlap(&mut self, cluster: &str) {
        if self.placements.len() < 2 {
            return;
        }
        let mut excess = Share::default();
        for share in self.shares(cluster) {
            excess.add(share);
        }
        excess.subtract(self.share_of_cluster(cluster));
        self.overlap.set(cluster, excess);
    }

    /// Counts the clusters that are selected, each once. Costs nothing where there is one placement.
    fn count_desired(&mut self) {
        let facts = || self.placements.values().filter_map(|p| p.facts.as_ref());
        self.desired = if facts().count() < 2 {
            facts().map(|facts| facts.clusters.len()).sum()
        } else {
            let clusters = facts().flat_map(|facts| &facts.clusters);
            clusters.collect::<BTreeSet<&Arc<str>>>().len()
        };
    }
}
