//! A hub around a real set. It stores what the API server would, and does what the aggregator does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use muster_api::ClusterName;
use muster_api::constants::{APPROVAL_ANNOTATION_PREFIX, CATCH_UP_LABEL, FAILED_ANNOTATION};
use muster_contract::annotations::PART_LABEL;
use serde_json::Value;

use super::basics::{NEW, OLD, in_groups, key, work};
use crate::blueprint::template_id;
use crate::release::{Cause, Failure, Releases, RevisionId, State, approved_groups};
use crate::replicaset::*;
use crate::rollout::{Gates, Strategy, WindowState};

/// The hash of a revision. Revisions whose first byte is equal have the same manifests.
pub(super) type Hash = [u8; 32];

/// One write of the hub.
#[derive(Debug, Clone)]
pub(super) enum Write {
    Record,
    Revision,
    Label,
    Spec { cluster: ClusterName },
}

#[derive(Debug, Clone)]
pub(super) struct Hub {
    pub(super) set: ReplicaSet,
    pub(super) now: Timestamp,
    pub(super) hash: Hash,
    pub(super) strategy: Value,
    /// The options of the set. Its annotations add the rest.
    pub(super) policy: Policy,
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) pause: Pause,
    pub(super) placement: Arc<PlacementFacts>,
    pub(super) revisions: Vec<Revision>,
    pub(super) works: BTreeMap<WorkKey, WorkFacts>,
    pub(super) offline: BTreeMap<ClusterName, Timestamp>,
    pub(super) windows: BTreeMap<ClusterName, WindowState>,
}

pub(super) fn gates(gates: &Value) -> Gates {
    let gates: Vec<_> = serde_json::from_value(gates.clone()).unwrap();
    Gates::read(&gates, &["p"]).unwrap()
}

fn revision(hash: Hash, number: i64) -> Revision {
    Revision {
        name: template_id(&hash),
        uid: String::new(),
        version: String::new(),
        number,
        template: Some(hash),
        cause: None,
        outcome: None,
        failure: None,
        parts: Vec::new(),
        secrets: Vec::new(),
        has_values: false,
        releases: Vec::new(),
    }
}

impl Hub {
    /// Returns a set without a record, whose clusters have succeeded with the old template.
    pub(super) fn with_old(
        strategy: Value,
        policy: Policy,
        groups: &[(&str, &str, &[&str])],
    ) -> Self {
        let old = WorkFacts {
            started: Some(Timestamp::UNIX_EPOCH),
            ..work(OLD, "AVp")
        };
        let clusters = groups.iter().flat_map(|group| group.2);
        let mut hub = Self {
            set: ReplicaSet::new("default", "web"),
            now: "2026-01-05T12:00:00Z".parse().unwrap(), // a Monday
            hash: OLD,
            strategy,
            policy,
            annotations: BTreeMap::new(),
            pause: Pause::default(),
            placement: in_groups(groups),
            revisions: vec![Revision {
                outcome: Some(Outcome::Succeeded),
                ..revision(OLD, 1)
            }],
            works: clusters.map(|it| (key(it), old.clone())).collect(),
            offline: BTreeMap::new(),
            windows: BTreeMap::new(),
        };
        hub.restart();
        hub
    }

    /// Returns such a set that is about to roll out the new template.
    pub(super) fn new(strategy: Value, policy: Policy, groups: &[(&str, &str, &[&str])]) -> Self {
        let mut hub = Self::with_old(strategy, policy, groups);
        hub.write();
        hub.roll_out(NEW);
        hub
    }

    /// Keeps only what is stored.
    pub(super) fn restart(&mut self) {
        let rollout = self.set.status().rollout;
        self.set = ReplicaSet::new("default", "web");
        self.set.resume(rollout);
        self.set.tick(self.now);
        self.configure();
        self.set
            .set_placement("p", Some(Arc::clone(&self.placement)));
        for (key, work) in &self.works {
            self.set.set_work(key.clone(), work.clone());
        }
        self.set.set_offline(Arc::new(self.offline.clone()));
        self.set.set_windows(Arc::new(self.windows.clone()));
        self.set.set_history(history(&self.revisions));
    }

    /// Passes on a change of the spec.
    pub(super) fn configure(&mut self) {
        self.annotate();
        let strategy = serde_json::from_value(self.strategy.clone()).unwrap();
        let strategy = if self.policy.fails {
            Strategy::read_guarded(&strategy)
        } else {
            Strategy::read(&strategy)
        };
        self.set.set_template(Template {
            generation: 1,
            spec_hash: self.hash,
            labels: BTreeMap::new(),
            placements: vec![PlacementRef {
                name: "p".into(),
                strategy,
            }],
        });
    }

    /// Passes on a change of the annotations.
    pub(super) fn annotate(&mut self) {
        let annotations = Some(&self.annotations);
        self.set.set_policy(Policy {
            approved: approved_groups(annotations, &template_id(&self.hash)),
            releases: Releases::read(annotations).map(Arc::new),
            failure: Failure::read(annotations).map(Arc::new),
            manifests: Some(RevisionId::of(&[self.hash[0]; 32])),
            ..self.policy.clone()
        });
        self.set.set_pause(self.pause.clone());
    }

    pub(super) fn roll_out(&mut self, hash: Hash) {
        self.hash = hash;
        self.configure();
    }

    pub(super) fn approve(&mut self, group: &str) {
        let key = format!("{APPROVAL_ANNOTATION_PREFIX}{group}");
        self.annotations.insert(key, template_id(&self.hash));
        self.annotate();
    }

    pub(super) fn abort(&mut self, rollback: bool) {
        let cause = Cause {
            reason: "bad".to_owned(),
            cluster: None,
        };
        let failure = Failure {
            rollback,
            ..Failure::new(RevisionId::of(&self.hash), cause, self.now)
        };
        (self.annotations).insert(FAILED_ANNOTATION.to_owned(), failure.to_string());
        self.annotate();
    }

    pub(super) fn retry(&mut self) {
        self.annotations.remove(FAILED_ANNOTATION);
        self.annotate();
    }

    pub(super) fn set_offline(&mut self, clusters: &str) {
        let since = |it: &str| self.offline.get(it).copied().unwrap_or(self.now);
        let clusters = clusters.split_whitespace();
        self.offline = clusters.map(|it| (it.into(), since(it))).collect();
        self.set.set_offline(Arc::new(self.offline.clone()));
    }

    pub(super) fn set_windows(&mut self, clusters: &str, state: &WindowState) {
        let clusters = clusters.split_whitespace();
        self.windows = clusters.map(|it| (it.into(), state.clone())).collect();
        self.set.set_windows(Arc::new(self.windows.clone()));
    }

    pub(super) fn close(&mut self, clusters: &str) {
        let until = "2026-01-05T22:00:00Z".parse().unwrap();
        self.set_windows(clusters, &WindowState::Closed(until));
    }

    pub(super) fn replan(&mut self) {
        self.set.set_placement("p", None);
        self.set
            .set_placement("p", Some(Arc::clone(&self.placement)));
    }

    pub(super) fn wait(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
        self.set.tick(self.now);
    }

    /// Makes the next write, if one is due. The works of one cluster count as one.
    pub(super) fn step(&mut self) -> Option<Write> {
        if let Some(change) = self.set.release_change() {
            for (key, value) in change.patch(Some(&self.annotations)) {
                match value {
                    Some(value) => self.annotations.insert(key, value),
                    None => self.annotations.remove(&key),
                };
            }
            self.annotate();
            return Some(Write::Record);
        }
        if self.write_revision() {
            return Some(Write::Revision);
        }
        let actions = self.set.take_actions(1);
        let mut write = actions.first().map(|_| Write::Label);
        for action in &actions {
            if !matches!(
                action,
                WorkAction::Patch {
                    template: false,
                    ..
                }
            ) {
                let cluster = action.key().cluster.clone();
                write = Some(Write::Spec { cluster });
            }
            self.apply(action);
        }
        write
    }

    fn write_revision(&mut self) -> bool {
        let outcome = self.releases().and_then(Outcome::of);
        let desired = DesiredHistory {
            provenance: None,
            name: &template_id(&self.hash),
            template: self.hash,
            cause: None,
            paused: self.pause.all,
            limit: 1,
            outcome,
            failure: self.set.failure(),
            in_use: &self.set.revisions_in_use().collect(),
        };
        match plan_revisions(&self.revisions, &desired).first() {
            None => return false,
            Some(RevisionWrite::Create { number, .. }) => {
                self.revisions.push(revision(self.hash, *number));
            }
            Some(RevisionWrite::Update {
                name,
                number,
                outcome,
                failure,
                ..
            }) => {
                let known = self
                    .revisions
                    .iter_mut()
                    .find(|it| it.name == *name)
                    .unwrap();
                (known.number, known.outcome) = (*number, *outcome);
                known.failure.clone_from(failure);
            }
            Some(RevisionWrite::Delete { name, .. } | RevisionWrite::Conceal { name }) => {
                self.revisions.retain(|it| it.name != *name);
            }
        }
        self.set.set_history(history(&self.revisions));
        true
    }

    /// Makes all writes, and returns the clusters that get a new spec or lose theirs.
    pub(super) fn write(&mut self) -> String {
        let mut written = BTreeSet::new();
        for _ in 0..200 {
            match self.step() {
                Some(Write::Spec { cluster }) => written.extend([cluster.to_string()]),
                Some(_) => {}
                None => {
                    assert_eq!(self.set.status(), self.set.recount());
                    return Vec::from_iter(written).join(" ");
                }
            }
        }
        panic!("the writes do not end");
    }

    pub(super) fn apply(&mut self, action: &WorkAction) {
        let (key, set) = (action.key(), &self.set);
        let delivery = set.delivery(&key.cluster);
        let mut facts = match action {
            WorkAction::Delete { .. } => {
                self.works.remove(key);
                return self.set.remove_work(key);
            }
            WorkAction::Patch {
                template: false, ..
            } => self.works[key].clone(),
            _ => WorkFacts {
                started: Some(self.now),
                mark: delivery.mark,
                is_rollback: delivery.is_rollback,
                failure: delivery.failure,
                ..work(delivery.earlier.map_or(self.hash, |it| it.hash), "")
            },
        };
        let mut labels = set.work_labels("p");
        if let WorkAction::Part {
            part: part @ 1.., ..
        } = action
        {
            labels.insert(PART_LABEL.to_owned(), part.to_string());
        } else if let Some(label) = set.catch_up_label(&key.cluster) {
            labels.insert(CATCH_UP_LABEL.to_owned(), label);
        }
        facts.labels = Arc::new(labels);
        self.works.insert(key.clone(), facts.clone());
        self.set.set_work(key.clone(), facts);
    }

    /// Lets agents report the conditions of [`work`]. With O, they still observe their pods.
    pub(super) fn report(&mut self, clusters: &str, letters: &str) {
        for cluster in clusters.split_whitespace() {
            let facts = self.works.get_mut(&key(cluster)).unwrap();
            facts.conditions = work(OLD, letters).conditions;
            facts.is_seen = !letters.is_empty();
            let conditions = &mut facts.conditions;
            (conditions.is_observed, conditions.observed_seconds) = (letters.contains('O'), 30);
            let changed = [&mut conditions.progressing, &mut conditions.degraded];
            for it in changed.into_iter().flatten() {
                it.transition = self.now;
            }
            self.set.set_work(key(cluster), facts.clone());
        }
    }

    /// Lets the due clusters succeed, and returns them.
    pub(super) fn succeed(&mut self) -> String {
        let clusters = self.write();
        self.report(&clusters, "AVp");
        clusters
    }

    pub(super) fn finish(&mut self) {
        while !self.succeed().is_empty() {}
    }

    pub(super) fn work(&self, cluster: &str) -> &WorkFacts {
        &self.works[&key(cluster)]
    }

    pub(super) fn releases(&self) -> Option<&Releases> {
        self.set.policy().releases.as_deref()
    }

    /// Stores any change of the release, and returns its state.
    pub(super) fn state(&mut self) -> State {
        while self.set.release_change().is_some() {
            self.step();
        }
        self.releases().unwrap().current.state
    }

    /// Stores any change of the release, and returns its failure.
    pub(super) fn failure(&mut self) -> Option<Failure> {
        self.state();
        self.set.failure().cloned()
    }

    #[track_caller]
    pub(super) fn shows(&self, type_: &str, reason: &str, text: &str) {
        let status = self.set.status();
        let found = status.conditions.iter().find(|it| it.kind == type_);
        let fits = found.is_some_and(|it| it.reason == reason && it.message.contains(text));
        assert!(fits, "{status:#?}");
    }
}
