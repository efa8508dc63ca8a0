//! Serves the requests of a controller from memory, and reports for its agents.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use kube::core::ObjectMeta;
use muster_api::ClusterName;
use muster_work::kind_rules::KindRules;

use super::scene::Scene;
use crate::blueprint::{Blueprint, Freshness};
use crate::controller::{
    Compiled, Controller, Failed, Input, Lane, Request, Response, RevisionOutcome, SetView,
    Settings, Surroundings, ValuesByCluster, WorkRequest, WorkWrite, WriteOutcome,
};
use crate::replicaset::{Defaults, Revision, WorkFacts, WorkKey};
use crate::rollout::{ClusterState, ConditionFacts, Truth, WorkConditions, cluster_state};

/// The most rounds of requests at one moment. Each round writes at least one work or record.
const MAX_ROUNDS: usize = 1_000_000;

#[derive(Debug)]
pub(super) struct StandInHub {
    pub(super) controller: Controller,
    pub(super) now: Timestamp,
    set: SetView,
    compiled: Arc<Compiled>,
    revisions: Option<Vec<Revision>>,
    replaces_pods: bool,
    version: u64,
    /// The works whose agents have yet to report.
    unreported: Vec<WorkKey>,
}

impl StandInHub {
    /// Starts like a hub that finds the changed set.
    pub(super) fn new(scene: &Scene) -> Self {
        let metadata = &scene.set.metadata;
        let defaults = Defaults::of_last_release(metadata.annotations.as_ref());
        let mut compiled = Compiled::new(&scene.set, defaults);
        compiled.config.blueprint = scene.blueprint.hollow().into();
        let settings = Settings {
            min_success_time: scene.min_success_time,
            rules: Some(KindRules::from([])),
            ..Settings::default()
        };
        let hollow = |it: &Revision| Revision {
            parts: Vec::new(),
            varies: false,
            freshness: Freshness::default(),
            ..it.clone()
        };
        let [namespace, name] = [&metadata.namespace, &metadata.name].map(Option::as_deref);
        let mut hub = Self {
            controller: Controller::new(
                namespace.unwrap_or_default(),
                name.unwrap_or_default(),
                settings,
            ),
            now: scene.now,
            set: scene.set.clone(),
            compiled: compiled.into(),
            revisions: (scene.revisions.as_ref()).map(|all| all.iter().map(hollow).collect()),
            replaces_pods: scene.replaces_pods,
            version: 0,
            unreported: Vec::new(),
        };
        hub.annotate(BTreeMap::new());
        for (name, facts) in &scene.placements {
            hub.send(Input::Placement(name.clone(), facts.clone()));
        }
        for (key, facts) in &scene.works {
            let state = cluster_state(facts.generation, &facts.conditions).0;
            if matches!(state, ClusterState::ToApply | ClusterState::Progressing)
                && !scene.offline.contains_key(&key.cluster)
            {
                hub.unreported.push(key.clone());
            }
            hub.store(
                key,
                WorkFacts {
                    inputs: 0,
                    ..facts.clone()
                },
            );
        }
        for cluster in &scene.paused {
            hub.send(Input::Paused(cluster.clone(), true));
        }
        hub.send(Input::OfflineClusters(scene.offline.clone().into()));
        hub.send(Input::Successors(Some(Vec::new())));
        hub.send(Input::Synced);
        hub
    }

    pub(super) fn send(&mut self, input: Input) {
        let around = Surroundings {
            now: self.now,
            returned: None,
            values: &ValuesByCluster::new(),
        };
        self.controller.handle(input, around);
        self.controller.take_notices();
    }

    /// Changes the annotations of the set.
    pub(super) fn annotate(&mut self, changes: BTreeMap<String, Option<String>>) {
        let annotations = self.set.metadata.annotations.get_or_insert_default();
        for (key, value) in changes {
            match value {
                Some(value) => annotations.insert(key, value),
                None => annotations.remove(&key),
            };
        }
        self.version += 1;
        self.set.metadata.resource_version = Some(self.version.to_string());
        self.send(Input::Set(
            self.set.clone().into(),
            Arc::clone(&self.compiled),
        ));
    }

    fn store(&mut self, key: &WorkKey, mut facts: WorkFacts) -> Box<WorkFacts> {
        self.version += 1;
        facts.version = Some(self.version);
        let facts = Box::new(facts);
        self.send(Input::Work(key.clone(), Some(facts.clone())));
        facts
    }

    /// Serves requests until none is due. Returns the clusters that have got the current release.
    pub(super) fn serve(&mut self) -> Vec<ClusterName> {
        let mut reached = Vec::new();
        for _ in 0..MAX_ROUNDS {
            let requests = self.controller.requests(Surroundings {
                now: self.now,
                returned: None,
                values: &ValuesByCluster::new(),
            });
            if requests.is_empty() {
                break;
            }
            for request in requests {
                if let Some(response) = self.respond(request, &mut reached) {
                    self.send(Input::Response(response));
                }
            }
        }
        reached
    }

    fn respond(&mut self, request: Request, reached: &mut Vec<ClusterName>) -> Option<Response> {
        Some(match request {
            Request::Pin { .. } => Response::Pinned,
            Request::Read(id, _) => {
                let mut all = self.revisions.iter().flatten();
                let hash = all.find(|it| it.id() == Some(id))?.template?;
                Response::Loaded(id, Blueprint::stand_in(hash).into())
            }
            Request::Record(_, annotations) => {
                self.annotate(annotations);
                Response::Recorded
            }
            Request::ListRevisions => match self.revisions.clone() {
                Some(all) => Response::Revisions(RevisionOutcome::Listed(all)),
                None => Response::Failed(Lane::Revisions, Failed::default()),
            },
            // A stand-in has nothing to load, and works do not wait for their revision.
            Request::Load(_) | Request::WriteRevision(_) => return None,
            Request::Work(write) => {
                let outcome = self.write(&write, reached)?;
                Response::Work(write.key, outcome)
            }
        })
    }

    fn write(&mut self, write: &WorkWrite, reached: &mut Vec<ClusterName>) -> Option<WriteOutcome> {
        let (key, set) = (&write.key, self.controller.set());
        let (old, current) = (set.work(key).cloned(), set.template_hash());
        let (mut labels, template) = match &write.request {
            WorkRequest::Create { labels, template } => (labels.clone(), Some(template)),
            WorkRequest::Patch(patch) => {
                let mut labels = (*old.as_ref()?.labels).clone();
                labels.retain(|key, _| !patch.stale_labels.contains(key));
                labels.extend(patch.labels.clone());
                (labels, patch.template.as_ref())
            }
            WorkRequest::EndConsent => {
                let facts = WorkFacts {
                    has_consent: false,
                    ..old?
                };
                return Some(WriteOutcome::Work(Some(self.store(key, facts))));
            }
            WorkRequest::Delete => return Some(WriteOutcome::Absent),
        };
        let mut metadata = ObjectMeta::default();
        let facts = if let Some(template) = template {
            let rendered = template.render(&key.cluster, None, |_, _| Ok(()), self.now);
            let (rendered, blueprint) = (rendered.ok()??, &template.blueprint);
            labels.extend(rendered.labels);
            let annotations = rendered.annotations.into_iter();
            metadata.annotations = Some(annotations.map(|it| (it.0.to_owned(), it.1)).collect());
            metadata.generation = Some(old.as_ref().map_or(1, |it| it.generation + 1));
            metadata.labels = Some(labels);
            let hash = Some(blueprint.hash());
            if hash == current && old.map(|it| it.spec_hash) != hash {
                reached.push(key.cluster.clone());
            }
            self.unreported.push(key.clone());
            WorkFacts::read(metadata, (blueprint.hash(), 0), &[])
        } else {
            metadata.labels = Some(labels);
            let WorkFacts {
                placement, labels, ..
            } = WorkFacts::read(metadata, ([0; 32], 0), &[]);
            WorkFacts {
                placement,
                labels,
                ..old?
            }
        };
        Some(WriteOutcome::Work(Some(self.store(key, facts))))
    }

    /// Lets the agents report success, except those that `is_offline`. Returns whether one has.
    pub(super) fn report(&mut self, is_offline: impl Fn(&ClusterName) -> bool) -> bool {
        let mut keys = std::mem::take(&mut self.unreported);
        keys.retain(|it| !is_offline(&it.cluster));
        for key in &keys {
            let Some(mut facts) = self.controller.set().work(key).cloned() else {
                continue;
            };
            let holds = Some(ConditionFacts {
                status: Truth::True,
                observed_generation: Some(facts.generation),
                transition: self.now,
            });
            facts.conditions = WorkConditions {
                applied: holds,
                available: holds,
                has_replaced_pods: self.replaces_pods,
                ..WorkConditions::default()
            };
            facts.is_seen = true;
            self.store(key, facts);
        }
        !keys.is_empty()
    }
}
