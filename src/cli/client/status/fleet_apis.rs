//! Reads the sets, works and clusters of the fleet.

use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::placement::PlacementDecision;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_inspect::fleet::{ClusterLine, DecisionLine, Fleet, Id, SetLine, WorkLine};

use crate::cli::client::pagination::{Notes, list_each, optional};
use muster_ctl::error::CommandError;

/// The note for a user who [goes without works](Apis::goes_without_works).
pub(super) const NO_WORKS: &str = "this user cannot list ManifestWorks, so clusters are left out; muster explain shows those of a set";

/// API clients for the resources of the fleet.
pub(super) struct Apis {
    pub(super) sets: Api<ManifestWorkReplicaSet>,
    pub(super) works: Api<RawManifestWork>,
    pub(super) clusters: Api<ManagedCluster>,
    pub(super) decisions: Api<PlacementDecision>,
    /// Whether the sets are those of one namespace.
    is_namespaced: bool,
}

/// Reduces a set to its line in the report.
pub(super) fn set_line(set: &ManifestWorkReplicaSet) -> (Id, SetLine) {
    let id = (set.namespace().unwrap_or_default(), set.name_any());
    (id, SetLine::read(set))
}

/// Reduces a work to its line in the report.
pub(super) fn work_line(work: &RawManifestWork) -> (Id, WorkLine) {
    let id = (work.namespace().unwrap_or_default(), work.name_any());
    (id, WorkLine::read(work))
}

/// Reduces a decision to its clusters.
pub(super) fn decision_line(decision: &PlacementDecision) -> (Id, DecisionLine) {
    let id = (
        decision.namespace().unwrap_or_default(),
        decision.name_any(),
    );
    (id, DecisionLine::read(decision))
}

impl Apis {
    pub(super) fn new(client: Client, namespace: Option<&str>) -> Self {
        Self {
            sets: match namespace {
                Some(namespace) => Api::namespaced(client.clone(), namespace),
                None => Api::all(client.clone()),
            },
            decisions: match namespace {
                Some(namespace) => Api::namespaced(client.clone(), namespace),
                None => Api::all(client.clone()),
            },
            works: Api::all(client.clone()),
            clusters: Api::all(client),
            is_namespaced: namespace.is_some(),
        }
    }

    /// Returns whether to go on without the works. A team's member cannot list them, and the status
    /// of the team's sets is all there is to show.
    pub(super) fn goes_without_works(&self, error: &kube::Error) -> bool {
        self.is_namespaced && matches!(error, kube::Error::Api(status) if status.code == 403)
    }

    /// Reads the fleet once.
    pub(super) async fn read(&self) -> Result<(Fleet, Notes), CommandError> {
        let mut fleet = Fleet::default();
        let mut notes = Notes::new();
        let all = ListParams::default();
        let failed = |what: &str, source| CommandError::Api {
            what: format!("list {what}"),
            source,
        };
        list_each(&self.sets, &all, |set| {
            fleet.sets.extend([set_line(&set)]);
        })
        .await
        .map_err(|source| failed("ManifestWorkReplicaSets", source))?;
        let listed = list_each(
            &self.works,
            &all.clone()
                .labels(muster_contract::query::carrier::OTHER_WORKS),
            |work| {
                fleet.works.extend([work_line(&work)]);
            },
        )
        .await;
        match listed {
            Err(error) if self.goes_without_works(&error) => {
                return Ok((fleet, vec![NO_WORKS.to_owned()]));
            }
            listed => listed.map_err(|source| failed("ManifestWorks", source))?,
        }
        let listed = list_each(&self.clusters, &all, |cluster| {
            let agent = ClusterLine::read(&cluster);
            fleet.clusters.insert(cluster.name_any(), agent);
        })
        .await;
        optional(listed, "ManagedClusters", &mut notes)?;
        if fleet.needs_decisions() {
            let each = |it| fleet.decisions.extend([decision_line(&it)]);
            let listed = list_each(&self.decisions, &all, each).await;
            optional(listed, "PlacementDecisions", &mut notes)?;
        }
        Ok((fleet, notes))
    }
}
