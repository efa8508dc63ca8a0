//! Explains a replica set, its placements and their clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::cluster::ManagedCluster;
use muster_api::conditions::{self, FALSE, TRUE};
use muster_api::constants as names;
use muster_api::placement::{Placement, PlacementDecision};
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::clock::AgentClock;
use muster_fleet::blueprint::Blueprint;
use muster_fleet::controller::{
    Compiled, Controller, Input, Response, RevisionOutcome, SetView, Settings, Surroundings,
    ValuesByCluster,
};
use muster_fleet::rehearsal::Scene;
use muster_fleet::release::Releases;
use muster_fleet::replicaset::{
    self, ClusterState, Decision, DeclaredGroup, Defaults, Dependencies, Holds, Neighbour, Pause,
    PlacementFacts, PlacementRef, Presence, Progress, Revision, WorkFacts, WorkKey,
    deferred_clusters, is_paused, pending_removal, placement_label, progress_text, revision_hash,
    what_runs,
};
use muster_fleet::rollout::Maintenance;

use super::cluster::{ClustersAhead, PlacementContext, agent_verdict, cluster_node, mark_behind};
use super::node::{Node, NodeState, State};
use super::reasons;
use super::work::FetchedWork;

/// The result of fetching an object.
#[derive(Debug, Clone, PartialEq)]
pub enum Lookup<T> {
    /// The object exists.
    Found(T),
    /// The object does not exist.
    Missing,
    /// The request failed with this message.
    Failed(String),
}

/// A replica set and its related objects.
#[derive(Debug, Clone, PartialEq)]
pub struct FetchedSet {
    /// The set.
    pub set: ManifestWorkReplicaSet,
    /// The blockers in its status.
    pub blockers: Vec<Blocker>,
    /// The placements that it refers to, by name.
    pub placements: BTreeMap<String, Lookup<Placement>>,
    /// The decisions of these placements; `None` if they could not be read.
    pub decisions: Option<Vec<PlacementDecision>>,
    /// Its revisions, if it has a change that no release has; `None` if they were not read.
    pub revisions: Option<Vec<Revision>>,
    /// The works.
    pub works: Vec<FetchedWork>,
    /// The ManagedClusters that could be read, by name.
    pub clusters: BTreeMap<String, ManagedCluster>,
    /// The state of the sets that it depends on.
    pub needs: Vec<(String, Neighbour)>,
    /// When the objects were fetched.
    pub now: Timestamp,
}

/// The clusters that may not take a change.
#[derive(Default)]
struct Absences {
    offline: BTreeMap<ClusterName, Timestamp>,
    paused: Vec<ClusterName>,
    windows: BTreeMap<ClusterName, Maintenance>,
}

fn facts_of(work: &FetchedWork) -> (WorkKey, WorkFacts) {
    let key = WorkKey {
        cluster: work.cluster().into(),
        name: work.metadata.name.clone().unwrap_or_default().into(),
    };
    let (metadata, origin) = (work.metadata.clone(), (work.spec_hash, 0));
    (
        key,
        WorkFacts::read(metadata, origin, &work.status.conditions),
    )
}

impl FetchedSet {
    /// Returns the works with this placement label, by cluster. Among duplicates, picks the one the
    /// hub counts: the first by name that is not being deleted.
    fn works_of(&self, label: &str) -> BTreeMap<&str, &FetchedWork> {
        let key = names::MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY;
        let mut works: Vec<&FetchedWork> = self
            .works
            .iter()
            .filter(|work| work.label(key) == label && work.part() == 0)
            .collect();
        works.sort_by_key(|work| {
            let deleting = work.metadata.deletion_timestamp.is_some();
            (!deleting, std::cmp::Reverse(work.metadata.name.as_deref()))
        });
        // The last entry for each cluster wins.
        works
            .into_iter()
            .map(|work| (work.cluster(), work))
            .collect()
    }

    /// Returns the further works of a large set by cluster, in order.
    fn parts(&self) -> BTreeMap<&str, Vec<&FetchedWork>> {
        let mut works: Vec<_> = self.works.iter().filter(|it| it.part() > 0).collect();
        works.sort_by_key(|work| work.part());
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for work in works {
            parts.entry(work.cluster()).or_default().push(work);
        }
        parts
    }

    /// Returns where the set is, and where it is healthy.
    pub fn presence(&self) -> Presence {
        let references = PlacementRef::read_all(&self.set.spec.placement_refs);
        self.controller(&references).set().presence()
    }

    /// Returns the works' placement labels that the set no longer references.
    fn labels_of_former_placements(&self, references: &[PlacementRef]) -> BTreeSet<&str> {
        let known: BTreeSet<String> = references
            .iter()
            .map(|reference| placement_label(&reference.name))
            .collect();
        let key = names::MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY;
        let labels = self.works.iter().map(|work| work.label(key));
        labels.filter(|label| !known.contains(*label)).collect()
    }

    /// Returns a placement's selection, or `None` if the placement does not exist.
    fn selection(&self, placement: &str) -> Option<PlacementFacts> {
        if self.placements.get(placement) == Some(&Lookup::Missing) {
            return None;
        }
        let label = |decision: &&PlacementDecision| {
            let labels = decision.metadata.labels.as_ref();
            labels.and_then(|labels| labels.get(names::PLACEMENT_LABEL))
                == Some(&placement.to_owned())
        };
        let decisions: Vec<Decision> = match &self.decisions {
            Some(all) => all.iter().filter(label).map(Decision::read).collect(),
            // The decisions could not be read, so infer them from the works.
            None => vec![Decision {
                clusters: self
                    .works_of(&placement_label(placement))
                    .into_keys()
                    .map(ToOwned::to_owned)
                    .collect(),
                group_index: Some("0".to_owned()),
                ..Decision::default()
            }],
        };
        let clusters = decisions.iter().map(|decision| decision.clusters.len());
        let selected = u32::try_from(clusters.sum::<usize>()).unwrap_or(u32::MAX);
        Some(PlacementFacts {
            declared: match self.placements.get(placement) {
                Some(Lookup::Found(placement)) => DeclaredGroup::read_all(placement),
                _ => Vec::new(),
            },
            ..PlacementFacts::from_decisions(selected, 1, &decisions)
        })
    }

    /// Combines the pause annotations of the set and its clusters.
    fn pause(&self) -> Pause {
        let mut pause = Pause::with_freeze(self.set.metadata.annotations.as_ref());
        let paused = self.clusters.iter().filter(|(_, cluster)| {
            // The annotation is the same on both kinds.
            is_paused(cluster.metadata.annotations.as_ref())
        });
        pause.clusters.extend(paused.map(|(name, _)| name.into()));
        pause
    }

    /// Returns the clusters that a blocker affects, each with its start. Some appear more than once.
    fn affected(
        &self,
        reason: &BlockerReason,
    ) -> impl Iterator<Item = (ClusterName, Option<Timestamp>)> {
        let blocker = reason.find_in(&self.blockers);
        blocker.into_iter().flat_map(|blocker| {
            let decisions = self.decisions.iter().flatten();
            let selected = decisions
                .flat_map(|it| &it.status)
                .flat_map(|it| &it.decisions);
            (selected.map(|it| it.cluster_name.as_str()))
                .chain(self.works.iter().map(FetchedWork::cluster))
                .filter(|it| blocker.names(it))
                .map(|it| (it.into(), blocker.since_in(it)))
        })
    }

    /// Returns which clusters are paused or offline, or have maintenance windows.
    fn absences(&self) -> Absences {
        let mut all = Absences::default();
        // The hub treats a cluster without a binding as paused, so no other waits for it.
        let barred = self.affected(&BlockerReason::NotBound);
        let barred = barred.chain(self.affected(&BlockerReason::NoRoom));
        (all.paused).extend(barred.map(|it| it.0));
        for (name, cluster) in &self.clusters {
            let agent = agent_verdict(cluster);
            let annotations = cluster.metadata.annotations.as_ref();
            if !agent.is_ok() {
                (all.offline).insert(name.into(), agent.since.unwrap_or(self.now));
            }
            if let Some(text) = Maintenance::annotation(annotations) {
                all.windows.insert(name.into(), Maintenance::read(text));
            }
            (all.paused).extend(is_paused(annotations).then(|| name.into()));
        }
        // A bus misses an agent before its heartbeats do, or although they go on.
        for (name, since) in self.affected(&BlockerReason::AgentOffline) {
            all.offline.entry(name).or_insert(since.unwrap_or(self.now));
        }
        all
    }

    /// The hub counts a deadline from when it saw a report that is dated in the future. The clock of
    /// the agent tells when that was.
    fn facts_by_hub_clock(&self, work: &FetchedWork) -> (WorkKey, WorkFacts) {
        let managed = self.clusters.get(work.cluster());
        let clock = managed.map(AgentClock::of).unwrap_or_default();
        let mut work = work.clone();
        for condition in &mut work.status.conditions {
            let time = &mut condition.last_transition_time.0;
            if *time > self.now {
                *time = clock.recent(*time).unwrap_or(*time);
            }
        }
        facts_of(&work)
    }

    /// Returns the start of a rehearsal in which the set has this blueprint, and its placements these
    /// selections. It assumes no new pods, and that the dependencies stay as they are.
    pub fn scene(
        &self,
        blueprint: Arc<Blueprint>,
        placements: &[(String, Arc<PlacementFacts>)],
    ) -> Scene {
        let timeline = |state: &Neighbour| {
            let since = |is_healthy| if is_healthy { self.now } else { Timestamp::MAX };
            let selected = placements.iter().flat_map(|it| &it.1.clusters);
            match state {
                Neighbour::Missing => None,
                Neighbour::Unknown => Some(selected.map(|it| (it.clone(), self.now)).collect()),
                Neighbour::Known(all) => {
                    Some(all.iter().map(|it| (it.0.clone(), since(*it.1))).collect())
                }
            }
        };
        let Absences {
            offline,
            paused,
            windows,
        } = self.absences();
        let first_works = self.works.iter().filter(|it| it.part() == 0);
        Scene {
            set: SetView::of(&self.set),
            blueprint,
            placements: (placements.iter().cloned().map(|it| (it.0, Some(it.1)))).collect(),
            works: first_works.map(facts_of).collect(),
            revisions: self.revisions.clone(),
            offline,
            paused,
            windows,
            needs: (self.needs.iter().map(|it| (it.0.clone(), timeline(&it.1)))).collect(),
            min_success_time: Duration::ZERO,
            replaces_pods: false,
            now: self.now,
        }
    }

    /// Runs the set's controller on the fetched objects.
    fn controller(&self, references: &[PlacementRef]) -> Controller {
        let (meta, view) = (&self.set.metadata, SetView::of(&self.set));
        let compiled = Compiled::new(&view, Defaults::of_last_release(meta.annotations.as_ref()));
        let dependencies = Dependencies {
            needs: self.needs.clone(),
            ..Dependencies::default()
        };
        let mut inputs = vec![Input::Dependencies(dependencies.into())];
        let known = self.revisions.clone().map(RevisionOutcome::Listed);
        inputs.extend(known.map(|it| Input::Response(Response::Revisions(it))));
        inputs.push(Input::Set(view.into(), compiled.into()));
        inputs.extend(
            references.iter().map(|it| {
                Input::Placement(it.name.clone(), self.selection(&it.name).map(Arc::new))
            }),
        );
        let absences = self.absences();
        let windows = absences.windows.into_iter();
        let windows = windows.map(|(cluster, it)| (cluster, it.state(self.now)));
        inputs.extend(
            absences
                .paused
                .into_iter()
                .map(|it| Input::Paused(it, true)),
        );
        inputs.push(Input::OfflineClusters(absences.offline.into()));
        inputs.push(Input::Windows(Arc::new(windows.collect())));
        let works = self.works.iter().map(|it| self.facts_by_hub_clock(it));
        let works = works.map(|(key, facts)| Input::Work(key, Some(facts.into())));
        let (namespace, name) = (meta.namespace.as_deref(), meta.name.as_deref());
        let (namespace, name) = (namespace.unwrap_or_default(), name.unwrap_or_default());
        let mut controller = Controller::new(namespace, name, Settings::default());
        let extension = BlockerReason::DeadlinesExtended.find_in(&self.blockers);
        let around = Surroundings {
            now: self.now,
            returned: extension.and_then(|it| Some(it.since.as_ref()?.0)),
            values: &ValuesByCluster::new(),
        };
        for input in inputs.into_iter().chain(works) {
            controller.handle(input, around);
        }
        controller.follow(&self.blockers);
        controller
    }

    /// Returns the verdict on a placement, ignoring its clusters.
    fn placement_verdict(&self, reference: &PlacementRef, selected: usize) -> NodeState {
        let name = &reference.name;
        let status = self.set.status.as_ref();
        let verified = conditions::find(
            status.map_or(&[][..], |status| &status.conditions),
            names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_VERIFIED,
        );
        let since = |reason: &str| {
            let verified = verified.filter(|found| found.reason == reason);
            verified.map(|found| found.last_transition_time.0)
        };
        let placement = match self.placements.get(name) {
            Some(Lookup::Found(placement)) => placement,
            Some(Lookup::Failed(error)) if selected == 0 => {
                return NodeState::new(State::Unknown, reasons::NOT_READ, error);
            }
            Some(Lookup::Failed(_)) => return NodeState::default(),
            Some(Lookup::Missing) | None => {
                let reason = names::REASON_PLACEMENT_DECISION_NOT_FOUND;
                let message = "it does not exist";
                return NodeState::new(State::Waiting, reason, message).since(since(reason));
            }
        };
        if let Err(error) = &reference.strategy {
            let message = format!("rolloutStrategy.{error}");
            return NodeState::new(State::Failed, names::REASON_NOT_AS_EXPECTED, message)
                .since(since(names::REASON_NOT_AS_EXPECTED));
        }
        let problem = BlockerReason::InvalidPlacement.find_in(&self.blockers);
        if let Some(problem) = problem.filter(|it| it.name == *name) {
            return NodeState::new(
                State::Failed,
                names::REASON_NOT_AS_EXPECTED,
                &problem.message,
            )
            .since(since(names::REASON_NOT_AS_EXPECTED));
        }
        let empty = Vec::new();
        let all = placement
            .status
            .as_ref()
            .map_or(&empty, |status| &status.conditions);
        let find = |type_: &str| conditions::find(all, type_);
        if let Some(misconfigured) = find(names::PLACEMENT_CONDITION_MISCONFIGURED)
            && misconfigured.status == TRUE
        {
            return NodeState::from_condition(State::Failed, misconfigured);
        }
        if selected > 0 {
            return NodeState::default();
        }
        match find(names::PLACEMENT_CONDITION_SATISFIED) {
            Some(satisfied) if satisfied.status == FALSE => {
                let mut verdict = NodeState::from_condition(State::Waiting, satisfied);
                verdict.message = format!("it selects no cluster: {}", verdict.message);
                verdict
            }
            Some(_) => {
                let reason = names::REASON_PLACEMENT_DECISION_EMPTY;
                NodeState::new(State::Waiting, reason, "it selects no cluster").since(since(reason))
            }
            None => {
                let message = "it has no placement decision yet";
                let created = placement.metadata.creation_timestamp.as_ref();
                NodeState::new(State::Waiting, reasons::NOT_SEEN, message)
                    .since(created.map(|time| time.0))
            }
        }
    }

    fn placement_warnings(&self, name: &str) -> Vec<String> {
        let Some(Lookup::Found(placement)) = self.placements.get(name) else {
            return Vec::new();
        };
        let status = placement.status.iter();
        let conditions = status.flat_map(|status| &status.conditions);
        conditions
            .filter(|found| found.type_ == names::PLACEMENT_CONDITION_SATISFIED)
            .filter(|found| found.status == FALSE)
            .map(|found| found.message.clone())
            .collect()
    }
}

/// Returns the verdict on a set, ignoring its placements.
fn set_verdict(set: &ManifestWorkReplicaSet, blockers: &[Blocker]) -> NodeState {
    let meta = &set.metadata;
    let status = set.status.clone().unwrap_or_default();
    let lead = what_runs(&status).map(|it| it + "; ").unwrap_or_default();
    if let Some(removal) = pending_removal(&status) {
        let mut state = NodeState::from_condition(State::Failed, removal);
        state.message.insert_str(0, &lead);
        return state;
    }
    if let Some(since) = &meta.deletion_timestamp {
        let wait = BlockerReason::DeletionWaiting.find_in(blockers);
        let message = wait.map_or("it is being deleted", |it| &it.message);
        return NodeState::new(State::Waiting, reasons::DELETING, message).since(since.0);
    }
    let progress = Progress::from_set(set);
    if progress == Progress::Unseen {
        let generation = meta.generation.unwrap_or_default();
        let message = format!("no hub has processed generation {generation}");
        let created = meta.creation_timestamp.as_ref().map(|time| time.0);
        return NodeState::new(State::Waiting, reasons::NOT_SEEN, message)
            .since(created.filter(|_| status.conditions.is_empty()));
    }
    let pause = Pause::with_freeze(meta.annotations.as_ref());
    let mut held_back = held_back(set, blockers);
    if let Some(it) = &mut held_back {
        it.message.insert_str(0, &lead);
    }
    let has_failed = held_back.iter().any(|it| it.state == State::Failed);
    if progress != Progress::Ready && pause.all && !has_failed {
        let message = format!("{lead}paused by annotation {}", pause.annotation());
        return NodeState::new(State::Waiting, reasons::PAUSED, message)
            .since(Holds::read(meta.annotations.as_ref()).of_all());
    }
    held_back.unwrap_or_else(|| NodeState {
        message: progress_text(set),
        ..NodeState::default()
    })
}

/// Returns why no further cluster gets the template, if a gate or a failure of the template is the
/// cause.
fn held_back(set: &ManifestWorkReplicaSet, blockers: &[Blocker]) -> Option<NodeState> {
    let status = set.status.as_ref()?;
    let progressing = conditions::find(
        &status.conditions,
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING,
    )?;
    let verdict = replicaset::Verdict::read(status)?;
    if verdict.has_release_failed() {
        let since = replicaset::failure_of(set).map(|it| it.time);
        return Some(NodeState::from_condition(State::Failed, progressing).since(since));
    }
    if verdict == replicaset::Verdict::Invalid {
        // A set that was ready was not progressing either, so that condition keeps its time.
        let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY;
        let ready = conditions::find(&status.conditions, kind)?;
        let since = (progressing.last_transition_time.0).max(ready.last_transition_time.0);
        return Some(NodeState::from_condition(State::Failed, progressing).since(since));
    }
    let gate = status.rollout.as_ref()?.gate.as_ref()?;
    let awaited = &BlockerReason::RolloutWaiting.find_in(blockers)?.message;
    Some(NodeState::new(State::Waiting, reasons::PAUSED, awaited).since(gate.since.0))
}

/// Explains the set that owns a work, without children.
pub fn explain_owner(
    set: &ManifestWorkReplicaSet,
    blockers: &[Blocker],
    work: &FetchedWork,
) -> Node {
    let meta = &set.metadata;
    let mut node = Node::new(
        "ManifestWorkReplicaSet",
        meta.namespace.clone().unwrap_or_default(),
        meta.name.clone().unwrap_or_default(),
    );
    let template = revision_hash(set).ok();
    if template.is_some_and(|template| template != work.spec_hash) {
        let warning = "the work does not match the current template";
        node.warnings.push(warning.to_owned());
    }
    node.with_verdict(set_verdict(set, blockers))
}

/// Explains a replica set.
pub fn explain_set(fetched: &FetchedSet) -> Node {
    let meta = &fetched.set.metadata;
    let namespace = meta.namespace.clone().unwrap_or_default();
    let references = PlacementRef::read_all(&fetched.set.spec.placement_refs);
    let controller = fetched.controller(&references);
    let set = controller.set();
    let pause = fetched.pause();
    let own_pause = Pause::with_freeze(meta.annotations.as_ref());
    let blockers = &fetched.blockers;
    let verdict = set_verdict(&fetched.set, blockers);
    let parts = fetched.parts();
    let releases = Releases::read(meta.annotations.as_ref());
    let views = set.cluster_views(&Holds::read(meta.annotations.as_ref()));
    let views: BTreeMap<_, _> = views.iter().map(|it| (it.name.as_str(), it)).collect();
    let clusters_of = |works: &BTreeMap<&str, &FetchedWork>, selected: &BTreeSet<ClusterName>| {
        let context = PlacementContext {
            set,
            template: set.template_hash(),
            deleting: meta.deletion_timestamp.is_some(),
            parts: &parts,
            pause: &pause,
            own_pause: &own_pause,
            blockers,
            selected,
            ahead: ClustersAhead::new(set, selected),
            held_back: held_back(&fetched.set, blockers),
            has_gone_back: (fetched
                .set
                .status
                .as_ref()
                .and_then(replicaset::Verdict::read))
            .is_some_and(replicaset::Verdict::has_gone_back),
        };
        let selected = selected.iter().map(|cluster| &**cluster);
        let clusters: BTreeSet<&str> = selected.chain(works.keys().copied()).collect();
        let nodes = clusters.into_iter().map(|cluster| {
            let work = works.get(cluster).copied();
            let node = cluster_node(&context, cluster, work, fetched.clusters.get(cluster));
            let mut node = mark_behind(node, releases.as_ref(), work);
            // Of a cluster that is not selected, the node may know of something worse than the view.
            let own = ClusterState::from(node.state);
            let view = (views.get(cluster)).filter(|it| set.is_selected(cluster) || it.state > own);
            node.cluster_state = view.map(|it| it.state).or(Some(own));
            let paused = view.filter(|it| it.state == ClusterState::Paused);
            node.since = node.since.or(paused.and_then(|it| it.since));
            node
        });
        nodes.collect::<Vec<Node>>()
    };
    let placements = references.iter().map(|reference| {
        let name = &reference.name;
        let selected = fetched.selection(name).unwrap_or_default().clusters;
        let clusters = clusters_of(&fetched.works_of(&placement_label(name)), &selected);
        let verdict = fetched.placement_verdict(reference, selected.len());
        let mut node = Node::new("Placement", &*namespace, name);
        if verdict.is_ok() {
            node.warnings = fetched.placement_warnings(name);
        }
        node.with_verdict(verdict).with_children(clusters)
    });
    let mut children: Vec<Node> = placements.collect();
    for label in fetched.labels_of_former_placements(&references) {
        let clusters = clusters_of(&fetched.works_of(label), &BTreeSet::new());
        let node = Node::new("Placement", &*namespace, label).with_children(clusters);
        children.push(Node {
            message: "the set no longer refers to it".to_owned(),
            ..node
        });
    }
    let mut node = Node::new(
        "ManifestWorkReplicaSet",
        namespace,
        meta.name.clone().unwrap_or_default(),
    );
    let revisions = BlockerReason::RevisionsNotKept.find_in(blockers);
    node.warnings.extend(revisions.map(|it| it.message.clone()));
    // Only the hub knows which clusters have yet to go back.
    let deferred = fetched.set.status.as_ref().and_then(deferred_clusters);
    let deferred = deferred.filter(|_| verdict.state == State::Failed);
    node.warnings.extend(deferred.map(|it| it.message.clone()));
    let holds = Holds::read(meta.annotations.as_ref());
    if is_paused(meta.annotations.as_ref()) && verdict.state != State::Waiting {
        let warning = format!("paused by annotation {}", own_pause.annotation());
        node.warnings.push(with_since(&warning, holds.of_all()));
    }
    let freeze = muster_contract::freeze::Freeze::read(meta.annotations.as_ref());
    if let Some(warning) = freeze.describe(fetched.now) {
        let times = freeze.0.keys().filter_map(|it| holds.of_cluster(it, None));
        node.warnings.push(with_since(&warning, times.min()));
    }
    node.with_verdict(verdict).with_children(children)
}

/// Adds to a warning since when it has been true, if that is known.
fn with_since(warning: &str, since: Option<Timestamp>) -> String {
    since.map_or_else(
        || warning.to_owned(),
        |it| format!("{warning}, since {it:.0}"),
    )
}
