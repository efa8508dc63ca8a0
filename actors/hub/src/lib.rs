//! The hub's actors. They write the desired works for each cluster and aggregate their status.
//!
//! ```text
//!   hub API ──watches──► ReplicaSets ──SetUpdate──► ReplicaSetAggregator ──writes──► hub API
//!                        (routes by owner label,    (one per set; its logic is in
//!                         placement and name)        muster_fleet::replicaset)
//!   hub API ──watches──► PlacementResolver ──PlacementDecisions──► hub API   (embedded hub only)
//!   hub API ──standalone works──► FinishedWorks ──deletions──► hub API
//!   hub API ──ManagedClusters──► Departures ──conditions, finalizer removals──► hub API
//!   hub API ──FleetQueries──► Queries ──carriers, answers──► hub API
//!   hub API ──watch──► WorkSource ◄──► bus                         (if works are sent as events)
//! ```

mod aggregator;
mod departures;
mod finished_works;
mod known_keys;
mod leftovers;
mod managed_clusters;
mod metrics;
mod migration;
mod notifications;
mod pending_deletions;
mod placement_resolver;
mod queries;
mod registration;
mod right_of_way;
mod room;
mod router;
mod set_messages;
mod store;
mod teams;
mod uptime;
mod views;
mod work_events;
mod work_source;
mod write_error;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use muster_api::{ClusterName, constants as names};
use muster_fleet::replicaset::{Defaults, RemovalRules};
use muster_workclient::events::AgentPresence;
use tokio::sync::{mpsc, watch};

pub use aggregator::ReplicaSetAggregator;
pub use departures::Departures;
pub use finished_works::FinishedWorks;
pub use metrics::METRICS;
pub use notifications::Notification;
pub use pending_deletions::{ListPendingDeletions, PendingDeletions};
pub use placement_resolver::PlacementResolver;
pub use queries::Queries;
pub use queries::kept::KeptRequests;
pub use registration::{register_cluster, register_cluster_with};
pub use room::Room;
pub use router::ReplicaSets;
pub use store::share_specs;
pub use work_source::{WorkSource, WorkSourceState};

use muster_runtime::events::Recorder;
use muster_runtime::supervision::{Health, Io, Registry};

/// The label by which the hub lists each of these resources, once per replica set or placement.
/// Unless the API server indexes it, those lists take quadratic time in total.
pub const LISTED_BY_LABEL: [(&str, &str); 3] = [
    (
        "manifestworks.work.open-cluster-management.io",
        names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY,
    ),
    (
        "placementdecisions.cluster.open-cluster-management.io",
        names::PLACEMENT_LABEL,
    ),
    (
        "controllerrevisions.apps",
        names::REPLICA_SET_REVISION_LABEL,
    ),
];

/// Dependencies shared by the hub's actors.
#[derive(Clone)]
pub struct HubDeps {
    /// The hub's API.
    pub client: kube::Client,
    /// Worker threads for requests.
    pub io: Io,
    /// Starts and tracks the actors.
    pub registry: Registry,
    /// The health of their watches.
    pub health: Health,
    /// Records Kubernetes Events. `None` disables them.
    pub events: Option<Recorder>,
    /// Receives the milestones of rollouts. Those that do not fit are dropped.
    pub notifications: Option<mpsc::Sender<Notification>>,
    /// The presence that agents report. `None` unless works are sent as events.
    pub agents: Option<watch::Receiver<Agents>>,
    /// The budget of the store that has the works. `None` if that is Kubernetes.
    pub room: Option<Room>,
    /// The health rules and the kinds of data of the settings.
    pub health_rules: muster_work::kind_rules::KindRules,
    /// Intervals and grace periods.
    pub settings: HubSettings,
}

/// Agent presence by cluster.
pub type Agents = BTreeMap<ClusterName, AgentPresence>;

impl fmt::Debug for HubDeps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HubDeps")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// What a hub enforces. The default is nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Teams {
    /// Whether namespaces can be tied to an executor.
    pub executors: bool,
    /// Whether ManagedClusterSetBindings count.
    pub bindings: bool,
    /// Whether a namespace needs one for every cluster. The hub then waits until it may read them.
    pub is_strict: bool,
    /// Whether a team needs one for every cluster. A team is a namespace with a binding or an executor.
    pub confines_teams: bool,
}

/// Hub configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HubSettings {
    /// The average interval between status writes of a busy replica set.
    pub coalesce: Duration,
    /// How long an agent may be offline before its cluster counts as unknown.
    pub away_after: Duration,
    /// Interval at which counters are checked against a recount, and cached works and revisions
    /// against the API. A large hub checks counters and works less often.
    pub self_check: Duration,
    /// Grace period in which the agent of an abandoned cluster can still clean up.
    pub abandon_after: Duration,
    /// Interval at which works waiting for offline agents are checked.
    pub departures_interval: Duration,
    /// Whether the API has the ManagedClusterSets of muster, for the resolver to maintain.
    pub cluster_sets: bool,
    /// Whether the API signs each change of a set with the user's login.
    pub signs_changes: bool,
    /// What sets get for the options that they leave out.
    pub defaults: Defaults,
    /// The `minSuccessTime` of sets without one, in the clusters where pods were replaced.
    pub min_success_time: Duration,
    /// Whether sets without `protectData` are protected.
    pub protects_data: bool,
    /// How long removals wait, unless a set says otherwise.
    pub removal: RemovalRules,
    /// What limits the sets and placements of a namespace.
    pub teams: Teams,
}

impl Default for HubSettings {
    fn default() -> Self {
        Self {
            coalesce: Duration::from_millis(5),
            away_after: Duration::from_secs(30),
            self_check: Duration::from_secs(600),
            abandon_after: Duration::from_secs(300),
            departures_interval: Duration::from_secs(10),
            cluster_sets: false,
            signs_changes: false,
            defaults: Defaults::default(),
            min_success_time: Duration::from_secs(30),
            protects_data: true,
            removal: RemovalRules {
                needs_approval: true,
                ..RemovalRules::default()
            },
            teams: Teams::default(),
        }
    }
}
