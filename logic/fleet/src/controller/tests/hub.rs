//! Connects a controller with its [`Api`], and lets agents and time act on both.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use muster_api::ClusterName;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_work::kind_rules::KindRules;
use serde_json::Value;

use super::api::{Api, Content, Spec};
use crate::blueprint::ClusterValues;
use crate::controller::*;
use crate::release::{Failure, Releases, State};
use crate::replicaset::tests::basics::{in_groups, key, work};
use crate::replicaset::*;
use crate::rollout::WindowState;

/// Images.
pub(super) const OLD: u8 = 1;
pub(super) const NEW: u8 = 2;
pub(super) const NEWER: u8 = 3;

/// When the tests begin. It is a Monday.
pub(super) const START: Timestamp = Timestamp::constant(1_767_614_400, 0);

pub(super) type Groups<'a> = [(&'a str, &'a str, &'a [&'a str])];

/// What becomes of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Fate {
    Served,
    /// It never reaches the server.
    Lost,
    /// It is served, and its response is lost. So the controller repeats it.
    Unanswered,
}

#[derive(Debug, Clone)]
pub(super) struct Hub {
    pub(super) api: Api,
    pub(super) controller: Controller,
    pub(super) now: Timestamp,
    /// When the hub has last been away.
    pub(super) returned: Option<Timestamp>,
    pub(super) is_down: bool,
    /// The requests that are under way.
    pub(super) pending: VecDeque<Request>,
    /// The lanes that rest after a failure.
    pub(super) resting: Vec<Lane>,
    pub(super) placement: Arc<PlacementFacts>,
    pub(super) values: Rc<ValuesByCluster>,
    pub(super) offline: BTreeMap<ClusterName, Timestamp>,
    pub(super) windows: BTreeMap<ClusterName, WindowState>,
}

fn controller() -> Controller {
    let settings = Settings {
        rules: Some(KindRules::from([])),
        ..Settings::default()
    };
    Controller::new("default", "web", settings)
}

/// Returns the cluster whose spec a request writes or deletes.
pub(super) fn changed_cluster(request: &Request) -> Option<&ClusterName> {
    let Request::Work(write) = request else {
        return None;
    };
    let is_label = matches!(&write.request, WorkRequest::Patch(it) if it.template.is_none());
    (!is_label).then_some(&write.key.cluster)
}

/// Returns whether a request stores a new revision.
pub(super) fn creates_revision(request: &Request) -> bool {
    let Request::WriteRevision(request) = request else {
        return false;
    };
    matches!(request.write, RevisionWrite::Create { .. })
}

impl Hub {
    /// Returns a set that is about to roll out the old image for the first time.
    pub(super) fn empty(
        choices: &'static Choices,
        strategy: Value,
        options: Value,
        groups: &Groups<'_>,
    ) -> Self {
        let spec = Spec {
            image: OLD,
            strategy: strategy.into(),
            options: options.into(),
        };
        let mut hub = Self {
            api: Api::new(spec, choices),
            controller: controller(),
            now: START - SignedDuration::from_hours(24),
            returned: None,
            is_down: false,
            pending: VecDeque::new(),
            resting: Vec::new(),
            placement: in_groups(groups),
            values: Rc::default(),
            offline: BTreeMap::new(),
            windows: BTreeMap::new(),
        };
        hub.restart();
        for cluster in groups.iter().flat_map(|it| it.2) {
            hub.set_region(cluster, 1);
        }
        hub
    }

    /// Returns a set whose clusters have succeeded with the old image, before it had its gates.
    pub(super) fn with_old(
        choices: &'static Choices,
        strategy: Value,
        options: &Value,
        groups: &Groups<'_>,
    ) -> Self {
        let mut first = options.clone();
        let gates = first.as_object_mut().and_then(|it| it.remove("gates"));
        let mut hub = Self::empty(choices, strategy, first, groups);
        while !hub.succeed().is_empty() {
            hub.wait(100);
        }
        hub.now = START;
        assert_eq!(hub.state(), State::Complete);
        if let Some(gates) = gates {
            hub.set_option("gates", gates);
        }
        hub.write();
        hub
    }

    /// Returns such a set that is about to roll out the new image.
    pub(super) fn new(strategy: Value, options: &Value, groups: &Groups<'_>) -> Self {
        let mut hub = Self::with_old(Choices::SAFE, strategy, options, groups);
        hub.roll_out(NEW);
        hub
    }

    pub(super) fn send(&mut self, input: Input) {
        let around = Surroundings {
            now: self.now,
            returned: self.returned,
            values: &self.values,
        };
        if !self.is_down {
            self.controller.handle(input, around);
            self.controller.take_notices();
        }
    }

    /// Passes a change of the set on.
    pub(super) fn send_set(&mut self) {
        let (view, compiled) = self.api.set();
        self.send(Input::Set(view, compiled));
    }

    /// Keeps only what is stored.
    pub(super) fn restart(&mut self) {
        (self.controller, self.is_down) = (controller(), false);
        (self.pending, self.resting) = <_>::default();
        self.send_set();
        self.send(Input::Placement(
            "p".into(),
            Some(Arc::clone(&self.placement)),
        ));
        for (key, work) in self.api.works.clone() {
            self.send(Input::Work(key, Some(work.facts.clone().into())));
        }
        self.send(Input::OfflineClusters(self.offline.clone().into()));
        self.send(Input::Windows(self.windows.clone().into()));
        self.send(Input::Successors(Some(Vec::new())));
        self.send(Input::Synced);
    }

    /// Lets the controller know that the hub has been away.
    pub(super) fn come_back(&mut self) {
        self.send_set();
        self.returned = Some(self.now);
    }

    pub(super) fn set_region(&mut self, cluster: &str, region: u8) {
        let values = ClusterValues {
            labels: [("region".to_owned(), region.to_string())].into(),
            ..ClusterValues::default()
        };
        Rc::make_mut(&mut self.values).insert(cluster.into(), values.into());
        self.send(Input::Values(cluster.into()));
    }

    pub(super) fn set_offline(&mut self, clusters: &str) {
        let since = |it: &str| self.offline.get(it).copied().unwrap_or(self.now);
        let clusters = clusters.split_whitespace();
        self.offline = clusters.map(|it| (it.into(), since(it))).collect();
        self.send(Input::OfflineClusters(self.offline.clone().into()));
    }

    pub(super) fn set_windows(&mut self, clusters: &str, state: &WindowState) {
        let clusters = clusters.split_whitespace();
        self.windows = clusters.map(|it| (it.into(), state.clone())).collect();
        self.send(Input::Windows(self.windows.clone().into()));
    }

    pub(super) fn close(&mut self, clusters: &str) {
        let until = "2026-01-05T22:00:00Z".parse().unwrap();
        self.set_windows(clusters, &WindowState::Closed(until));
    }

    pub(super) fn place(&mut self, facts: Arc<PlacementFacts>) {
        self.placement = Arc::clone(&facts);
        self.send(Input::Placement("p".into(), Some(facts)));
    }

    pub(super) fn replan(&mut self) {
        self.send(Input::Placement("p".into(), None));
        self.place(Arc::clone(&self.placement));
    }

    pub(super) fn wait(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
    }

    /// Lets the controller make its requests, and returns how many are new.
    pub(super) fn ask(&mut self) -> usize {
        let around = Surroundings {
            now: self.now,
            returned: self.returned,
            values: &self.values,
        };
        let new = self.controller.requests(around);
        let count = new.len();
        self.pending.extend(new);
        count
    }

    /// Ends the pending request at this position. Returns the event that it has caused.
    pub(super) fn end(&mut self, position: usize, fate: Fate) -> Option<Input> {
        let request = self.pending.remove(position)?;
        let lane = match &request {
            Request::Pin { .. } => Lane::Pins,
            Request::Load(it) => Lane::Content(crate::release::RevisionId::of(&it.hash())),
            Request::Read(id, _) => Lane::Content(*id),
            Request::Record(..) => Lane::Record,
            Request::ListRevisions | Request::WriteRevision(_) => Lane::Revisions,
            Request::Work(write) => Lane::Work(write.key.clone()),
        };
        let served = (fate != Fate::Lost).then(|| self.api.serve(request, self.now));
        let (response, event) = served.unzip();
        let timeout = Failed {
            text: Some("timed out".to_owned()),
            is_unrendered: false,
        };
        let response = response.filter(|_| fate == Fate::Served);
        let response = response.unwrap_or(Response::Failed(lane, timeout));
        if let Response::Failed(lane, _) = &response {
            self.resting.push(lane.clone());
        }
        self.send(Input::Response(response));
        let event = event.flatten()?;
        self.send(event.clone());
        Some(event)
    }

    /// Ends the rest of all lanes. Returns whether any has rested.
    pub(super) fn retry_requests(&mut self) -> bool {
        let lanes = std::mem::take(&mut self.resting);
        for lane in &lanes {
            self.send(Input::Retry(lane.clone()));
        }
        !lanes.is_empty()
    }

    /// Serves the requests that are `chosen` until none is due. Returns the clusters that get a new
    /// spec or lose theirs.
    fn serve(&mut self, is_chosen: impl Fn(&Request) -> bool) -> String {
        let mut written = BTreeSet::new();
        for _ in 0..500 {
            self.ask();
            if let Some(position) = self.pending.iter().position(&is_chosen) {
                written.extend(changed_cluster(&self.pending[position]).map(ToString::to_string));
                self.end(position, Fate::Served);
            } else if !self.retry_requests() {
                return Vec::from_iter(written).join(" ");
            }
        }
        panic!("the requests do not end: {:?}", self.pending);
    }

    /// Serves all requests, and returns the clusters that get a new spec or lose theirs.
    pub(super) fn write(&mut self) -> String {
        let written = self.serve(|_| true);
        self.store_status();
        assert_eq!(self.set().status(), self.set().recount());
        written
    }

    pub(super) fn store_status(&mut self) -> StatusDraft {
        let draft = self.controller.status();
        let condition = |it: &ConditionDraft| Condition {
            type_: it.kind.to_owned(),
            status: if it.status { "True" } else { "False" }.to_owned(),
            reason: it.reason.to_owned(),
            message: String::new(),
            observed_generation: None,
            last_transition_time: Time(self.now),
        };
        self.api.status = Rc::new(ManifestWorkReplicaSetStatus {
            conditions: draft.conditions.iter().map(condition).collect(),
            phase: draft.phase.clone(),
            rollout: draft.rollout.clone(),
            ..ManifestWorkReplicaSetStatus::default()
        });
        draft
    }

    /// Changes the status of a work.
    pub(super) fn edit(&mut self, key: &WorkKey, change: impl FnOnce(&mut WorkFacts)) {
        let mut work = (*self.api.works[key]).clone();
        change(&mut work.facts);
        let event = self.api.store(key, work);
        self.send(event);
    }

    /// Lets agents report the conditions of [`work`]. With O, they still observe their pods.
    pub(super) fn report(&mut self, clusters: &str, letters: &str) {
        for cluster in clusters.split_whitespace() {
            self.report_on(&key(cluster), letters);
        }
    }

    pub(super) fn report_on(&mut self, key: &WorkKey, letters: &str) {
        let now = self.now;
        self.edit(key, |facts| {
            let (seconds, all) = (facts.conditions.observed_seconds, &mut facts.conditions);
            *all = work([0; 32], letters).conditions;
            (all.is_observed, all.observed_seconds) = (letters.contains('O'), seconds);
            let each = [
                &mut all.applied,
                &mut all.available,
                &mut all.progressing,
                &mut all.degraded,
            ];
            for (at, it) in each.into_iter().enumerate() {
                if let Some(it) = it {
                    it.observed_generation = Some(facts.generation);
                    it.transition = if at < 2 { it.transition } else { now };
                }
            }
            facts.is_seen = !letters.is_empty();
        });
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

    pub(super) const fn set(&self) -> &ReplicaSet {
        self.controller.set()
    }

    pub(super) fn work(&self, cluster: &str) -> &WorkFacts {
        &self.api.works[&key(cluster)].facts
    }

    pub(super) fn content(&self, cluster: &str) -> Option<Content> {
        self.api.works.get(&key(cluster)).map(|it| it.content)
    }

    pub(super) fn image(&self, cluster: &str) -> u8 {
        self.content(cluster).unwrap().image
    }

    /// Returns the stored record.
    pub(super) fn releases(&self) -> Releases {
        Releases::read(self.api.metadata.annotations.as_ref()).unwrap()
    }

    /// Stores any change of the release, and returns its state. The writes of works stay under way.
    pub(super) fn state(&mut self) -> State {
        self.serve(|it| !matches!(it, Request::Work(_)));
        self.releases().current.state
    }

    /// Stores any change of the release, and returns its failure.
    pub(super) fn failure(&mut self) -> Option<Failure> {
        self.state();
        self.set().failure().cloned()
    }

    #[track_caller]
    pub(super) fn shows(&mut self, type_: &str, reason: &str, text: &str) {
        self.state();
        let status = self.controller.status();
        let found = status.conditions.iter().find(|it| it.kind == type_);
        let fits = found.is_some_and(|it| it.reason == reason && it.message.contains(text));
        assert!(fits, "{status:#?}");
    }
}
