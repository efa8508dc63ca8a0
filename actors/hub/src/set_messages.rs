//! Messages between the router and the aggregators.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use actix::{Message, Recipient};
use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::constants::UNDONE_ANNOTATION;
use muster_contract::wanted::{ObjectHash, Wanted};
use muster_fleet::blueprint::{Blueprint, ClusterValues};
use muster_fleet::release::undone_to;
use muster_fleet::replicaset::{
    ConfigError, Defaults, Dependencies, PlacementFacts, Presence, SetConfig, Successor, WorkFacts,
    WorkKey,
};
use muster_fleet::rollout::WindowState;
use tokio::sync::watch;

use crate::teams::TeamRules;
use crate::uptime::Uptime;
use crate::views::{ObjectName, SetView};

/// The values of all ManagedClusters.
pub(super) type ValuesByCluster = watch::Receiver<HashMap<ClusterName, Arc<ClusterValues>>>;

/// What the router keeps current for all sets.
#[derive(Debug, Clone)]
pub(super) struct Shared {
    pub(super) values: ValuesByCluster,
    pub(super) uptime: watch::Receiver<Uptime>,
    pub(super) successors: Recipient<FindSuccessors>,
    pub(super) wanted: Recipient<FindWanted>,
}

/// The options of a set.
#[derive(Debug)]
pub(super) struct Compiled {
    /// Has no options if one is invalid.
    pub(super) config: SetConfig,
    pub(super) error: Option<ConfigError>,
    /// Whether `muster rollout undo` has written this generation, and gone to an older revision.
    pub(super) is_undone: bool,
    /// If it has written this template, when that was first rolled out.
    pub(super) undone_to: Option<String>,
}

impl Compiled {
    pub(super) fn new(set: &SetView, defaults: Defaults) -> Self {
        let (spec, template) = (&set.spec, &set.spec.manifest_work_template);
        let options = spec
            .options
            .clone()
            .with_annotations(set.metadata.annotations.as_ref());
        let compile = |options| {
            SetConfig::new(
                Arc::clone(template),
                options,
                set.metadata.annotations.as_ref(),
                &spec.placement_refs,
                defaults.with_status(&set.status, set.metadata.generation),
            )
        };
        let (config, error) = match options.map_err(ConfigError::from).and_then(compile) {
            Ok(config) => (config, None),
            Err(error) => (SetConfig::plain(Arc::clone(template)), Some(error)),
        };
        let annotations = set.metadata.annotations.as_ref();
        let undone = annotations.and_then(|all| all.get(UNDONE_ANNOTATION)?.parse().ok());
        Self {
            undone_to: undone_to(&set.metadata, &config.blueprint.hash()),
            config,
            error,
            is_undone: undone.is_some() && undone == set.metadata.generation,
        }
    }
}

/// The latest state of one input of a replica set.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) enum SetUpdate {
    /// The set itself, and its options.
    Set(Arc<SetView>, Arc<Compiled>),
    /// The labels or claims of this cluster have changed.
    Values(ClusterName),
    /// The selection of a placement in the set's namespace. `None` if it does not exist.
    Placement(String, Option<Arc<PlacementFacts>>),
    /// One of the set's works. `None` if it was deleted.
    Work(WorkKey, Option<Box<WorkFacts>>),
    /// The works are listed again, and a restore may have taken them back to earlier versions.
    Relisting,
    /// Clusters whose agents are offline, and since when.
    OfflineClusters(Arc<BTreeMap<ClusterName, Timestamp>>),
    /// The clusters that have maintenance windows, and whether those are open.
    Windows(Arc<BTreeMap<ClusterName, WindowState>>),
    /// Whether writes to a cluster are paused.
    Paused(ClusterName, bool),
    /// The sets on both sides of `dependsOn`.
    Dependencies(Box<Dependencies>),
    /// The bindings and executors of all namespaces.
    Teams(Arc<TeamRules>),
    /// One of the Secrets that the set refers to may have changed.
    Secrets,
    /// The initial state has been sent. From now on, an unknown object does not exist.
    Synced,
}

/// The key by which pending [`SetUpdate`]s are coalesced.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum UpdateKey {
    Set,
    Values(ClusterName),
    Placement(String),
    Work(WorkKey),
    Relisting,
    OfflineClusters,
    Windows,
    Paused(ClusterName),
    Dependencies,
    Teams,
    Secrets,
    Synced,
}

impl SetUpdate {
    pub(super) fn key(&self) -> UpdateKey {
        match self {
            Self::Set(..) => UpdateKey::Set,
            Self::Values(cluster) => UpdateKey::Values(cluster.clone()),
            Self::Placement(name, _) => UpdateKey::Placement(name.clone()),
            Self::Work(key, _) => UpdateKey::Work(key.clone()),
            Self::Relisting => UpdateKey::Relisting,
            Self::OfflineClusters(_) => UpdateKey::OfflineClusters,
            Self::Windows(_) => UpdateKey::Windows,
            Self::Paused(cluster, _) => UpdateKey::Paused(cluster.clone()),
            Self::Dependencies(_) => UpdateKey::Dependencies,
            Self::Teams(_) => UpdateKey::Teams,
            Self::Secrets => UpdateKey::Secrets,
            Self::Synced => UpdateKey::Synced,
        }
    }
}

/// A message from an aggregator to the router.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) enum FromSet {
    /// It has restarted, and needs the router's state for its set.
    Restarted(ObjectName),
    /// This generation of its set is in these clusters.
    Presence(ObjectName, i64, Presence),
}

/// Asks the router which other sets want objects of a set.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Vec<Successor>")]
pub(super) struct FindSuccessors {
    pub(super) set: ObjectName,
    pub(super) blueprint: Arc<Blueprint>,
    /// The clusters in which it has works.
    pub(super) clusters: Arc<[ClusterName]>,
}

/// Asks an aggregator whether its set wants one of these objects. With a namespace, only that counts.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Option<Successor>")]
pub(super) struct IsSuccessor(pub(super) FindSuccessors, pub(super) Option<String>);

/// Asks the router which other sets want the objects that a set drops in a cluster.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Wanted")]
pub(super) struct FindWanted {
    pub(super) set: ObjectName,
    pub(super) cluster: ClusterName,
    pub(super) objects: Arc<[ObjectHash]>,
}

/// Asks an aggregator which of those objects its set has yet to bring to that cluster. With a namespace,
/// only that counts.
#[derive(Debug, Message)]
#[rtype(result = "Vec<ObjectHash>")]
pub(super) struct Wants(pub(super) FindWanted, pub(super) Option<String>);

/// Makes an aggregator check its counters and its cached works. It replies when it is done.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct SelfCheck;
