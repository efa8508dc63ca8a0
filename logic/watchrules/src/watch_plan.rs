//! Plans an agent's watches within the watch limit.
//!
//! Every watch holds a request open, which favours a few wide ones. But a wide watch also carries
//! unwanted events. The plan therefore uses:
//!
//! 1. a single-object watch for one object;
//! 2. a namespace watch for at least [`WatchLimits::widen_after`] objects of a type;
//! 3. a cluster watch for a type in several namespaces, but only to stay within
//!    [`WatchLimits::max_watches`];
//! 4. a watch of the whole area if all its objects are needed ([`Demand::whole`]), including future
//!    ones.
//!
//! A forbidden scope falls back to narrower ones. Watches over the limit wait, oldest first, and
//! never displace an open one.
//!
//! ```
//! use std::collections::BTreeSet;
//! use muster_watchrules::watch_plan::{Demand, Resource, Scope, WatchKey, WatchLimits, plan};
//!
//! let pods = Resource::new("", "v1", "pods");
//! let demand = |namespace: &str, name: &str| Demand {
//!     resource: pods.clone(),
//!     namespace: namespace.into(),
//!     since: 1,
//!     objects: 1,
//!     names: vec![name.into()],
//!     whole: false,
//! };
//! let demands = [demand("a", "web"), demand("b", "web")];
//! let limits = WatchLimits { max_watches: 1, ..WatchLimits::default() };
//! let plan = plan(&demands, limits, &BTreeSet::new(), |_| false);
//! assert_eq!(plan.watches, [WatchKey { resource: pods, scope: Scope::Cluster }]);
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// A resource type: group, version and plural name. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource(Arc<ResourceParts>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ResourceParts {
    group: String,
    resource: String,
    version: String,
}

impl Resource {
    /// Creates a type. The core group has an empty name.
    pub fn new(
        group: impl Into<String>,
        version: impl Into<String>,
        resource: impl Into<String>,
    ) -> Self {
        Self(Arc::new(ResourceParts {
            group: group.into(),
            version: version.into(),
            resource: resource.into(),
        }))
    }

    /// API group; empty for the core group.
    pub fn group(&self) -> &str {
        &self.0.group
    }

    /// API version.
    pub fn version(&self) -> &str {
        &self.0.version
    }

    /// Plural resource name.
    pub fn resource(&self) -> &str {
        &self.0.resource
    }
}

/// Formats as `deployments.v1.apps` or `configmaps.v1`.
impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (resource, version, group) = (self.resource(), self.version(), self.group());
        if group.is_empty() {
            write!(f, "{resource}.{version}")
        } else {
            write!(f, "{resource}.{version}.{group}")
        }
    }
}

/// The scope of a watch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// All objects of the type.
    Cluster,
    /// The objects in one namespace.
    Namespace(Arc<str>),
    /// A single object.
    Object {
        /// Its namespace; empty for an object without one.
        namespace: Arc<str>,
        /// Its name.
        name: Arc<str>,
    },
}

impl Scope {
    /// Returns whether the scope contains this object.
    pub fn covers(&self, namespace: &str, name: &str) -> bool {
        match self {
            Self::Cluster => true,
            Self::Namespace(own) => **own == *namespace,
            Self::Object {
                namespace: own,
                name: only,
            } => **own == *namespace && **only == *name,
        }
    }

    /// Returns whether the scope contains all of `other`.
    pub fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Cluster, _) => true,
            (_, Self::Cluster) => false,
            (Self::Namespace(own), Self::Namespace(namespace) | Self::Object { namespace, .. }) => {
                own == namespace
            }
            (Self::Object { .. }, _) => self == other,
        }
    }
}

/// Formats as `in the whole cluster`, `in ns1` or `ns1/web`.
impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("in the whole cluster"),
            Self::Namespace(namespace) => write!(f, "in {namespace}"),
            Self::Object { namespace, name } if namespace.is_empty() => f.write_str(name),
            Self::Object { namespace, name } => write!(f, "{namespace}/{name}"),
        }
    }
}

/// Identifies a watch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchKey {
    /// The watched type.
    pub resource: Resource,
    /// The watched scope.
    pub scope: Scope,
}

/// Formats as `deployments.v1.apps in ns1`.
impl fmt::Display for WatchKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.resource, self.scope)
    }
}

/// The subscribed objects of one type in one namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Demand {
    /// Their type.
    pub resource: Resource,
    /// Their namespace. Empty for cluster-scoped objects, or for all namespaces if `whole` is set.
    pub namespace: Arc<str>,
    /// Sequence number of the first subscription, for ordering.
    pub since: u64,
    /// The number of objects.
    pub objects: usize,
    /// Their names. May be truncated to [`WatchLimits::widen_after`] unless the wide watch is
    /// refused.
    pub names: Vec<Arc<str>>,
    /// Whether all objects are needed, including future ones.
    pub whole: bool,
}

impl Demand {
    /// Returns the watch that covers the whole namespace or cluster.
    pub fn wide(&self) -> WatchKey {
        let scope = if self.namespace.is_empty() {
            Scope::Cluster
        } else {
            Scope::Namespace(Arc::clone(&self.namespace))
        };
        self.key(scope)
    }

    fn key(&self, scope: Scope) -> WatchKey {
        WatchKey {
            resource: self.resource.clone(),
            scope,
        }
    }
}

/// The configured limits on watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchLimits {
    /// Maximum number of open watches. Upstream: `--max-feedback-watch`.
    pub max_watches: usize,
    /// The number of objects of a type in one namespace at which they share a watch. At least 1.
    pub widen_after: usize,
    /// How many slots that the plan leaves free may be lent to metadata watches of polled objects.
    pub max_poll_watches: usize,
}

impl Default for WatchLimits {
    fn default() -> Self {
        Self {
            max_watches: 50,
            widen_after: 2,
            max_poll_watches: 25,
        }
    }
}

/// The result of planning.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchPlan {
    /// The watches to run: open ones first, then by waiting time.
    pub watches: Vec<WatchKey>,
    /// The watches over the limit, next in line first.
    pub waiting: Vec<WatchKey>,
}

/// A watch that could serve some subscriptions.
#[derive(Debug)]
struct Candidate {
    key: WatchKey,
    since: u64,
}

/// The candidates of one type.
#[derive(Debug, Default)]
struct TypeCandidates {
    narrow: Vec<Candidate>,
    /// Whether one cluster watch replaces them.
    wide: bool,
}

impl TypeCandidates {
    fn len(&self) -> usize {
        if self.wide { 1 } else { self.narrow.len() }
    }

    /// Returns whether a cluster watch could replace several candidates.
    fn can_widen(&self, resource: &Resource, refused: &impl Fn(&WatchKey) -> bool) -> bool {
        !self.wide && self.narrow.len() > 1 && !refused(&cluster_wide(resource))
    }
}

fn cluster_wide(resource: &Resource) -> WatchKey {
    WatchKey {
        resource: resource.clone(),
        scope: Scope::Cluster,
    }
}

/// Plans the watches for `demands`, which must be unique by type and namespace.
///
/// `open` holds the current watches, and `refused` identifies forbidden ones. The result is
/// deterministic, and the cost does not depend on the number of objects.
pub fn plan(
    demands: &[Demand],
    limits: WatchLimits,
    open: &BTreeSet<WatchKey>,
    refused: impl Fn(&WatchKey) -> bool,
) -> WatchPlan {
    let mut types: BTreeMap<&Resource, TypeCandidates> = BTreeMap::new();
    for demand in demands {
        let of_type = types.entry(&demand.resource).or_default();
        let wide = demand.whole && demand.wide().scope == Scope::Cluster;
        of_type.wide |= wide && !refused(&cluster_wide(&demand.resource));
        of_type
            .narrow
            .extend(candidates(demand, limits, open, &refused));
    }
    widen(&mut types, limits.max_watches, open, &refused);

    let mut candidates: Vec<_> = types
        .into_iter()
        .flat_map(|(resource, of_type)| {
            if of_type.wide {
                let since = of_type.narrow.iter().map(|narrow| narrow.since).min();
                vec![Candidate {
                    key: cluster_wide(resource),
                    since: since.unwrap_or_default(),
                }]
            } else {
                of_type.narrow
            }
        })
        .collect();
    candidates.sort_by_cached_key(|candidate| {
        let open = open.contains(&candidate.key);
        (!open, candidate.since, candidate.key.clone())
    });
    let mut watches: Vec<_> = candidates.into_iter().map(|narrow| narrow.key).collect();
    let waiting = watches.split_off(watches.len().min(limits.max_watches));
    WatchPlan { watches, waiting }
}

/// Returns the narrowest watches for one type and namespace.
fn candidates(
    demand: &Demand,
    limits: WatchLimits,
    open: &BTreeSet<WatchKey>,
    refused: &impl Fn(&WatchKey) -> bool,
) -> Vec<Candidate> {
    let wide = demand.wide();
    // An open namespace watch is kept for a single object. A cluster watch is not.
    let kept = wide.scope != Scope::Cluster && open.contains(&wide);
    let enough = demand.objects >= limits.widen_after.max(1);
    // With `widen_after = 1`, one cluster-scoped object would otherwise watch its whole type.
    let single_of_cluster = wide.scope == Scope::Cluster && demand.objects < 2;
    let several = demand.objects > 0 && (enough && !single_of_cluster || kept);
    if (demand.whole || several) && !refused(&wide) {
        return vec![Candidate {
            key: wide,
            since: demand.since,
        }];
    }
    let of_object = |name: &Arc<str>| {
        demand.key(Scope::Object {
            namespace: Arc::clone(&demand.namespace),
            name: Arc::clone(name),
        })
    };
    demand
        .names
        .iter()
        .map(of_object)
        .filter(|key| !refused(key))
        .map(|key| Candidate {
            key,
            since: demand.since,
        })
        .collect()
}

/// Switches types to a cluster watch until the plan fits.
fn widen(
    types: &mut BTreeMap<&Resource, TypeCandidates>,
    max_watches: usize,
    open: &BTreeSet<WatchKey>,
    refused: &impl Fn(&WatchKey) -> bool,
) {
    let mut total: usize = types.values().map(TypeCandidates::len).sum();
    // Narrow again only with some headroom, or one object could make the watch flap.
    let low_water_mark = max_watches - max_watches / 4;
    for (resource, of_type) in types.iter_mut() {
        if total > low_water_mark
            && open.contains(&cluster_wide(resource))
            && of_type.can_widen(resource, refused)
        {
            total -= of_type.len() - 1;
            of_type.wide = true;
        }
    }
    while total > max_watches {
        // Widening the type with the most watches frees the most slots. The first wins a tie.
        let most = types
            .iter_mut()
            .filter(|(resource, of_type)| of_type.can_widen(resource, refused))
            .max_by(|(a_name, a), (b_name, b)| a.len().cmp(&b.len()).then(b_name.cmp(a_name)));
        let Some((_, of_type)) = most else { return };
        total -= of_type.len() - 1;
        of_type.wide = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployments() -> Resource {
        Resource::new("apps", "v1", "deployments")
    }

    fn pods() -> Resource {
        Resource::new("", "v1", "pods")
    }

    fn nodes() -> Resource {
        Resource::new("", "v1", "nodes")
    }

    fn demand(resource: &Resource, namespace: &str, since: u64, names: &[&str]) -> Demand {
        Demand {
            resource: resource.clone(),
            namespace: namespace.into(),
            since,
            objects: names.len(),
            names: names.iter().map(|name| (*name).into()).collect(),
            whole: false,
        }
    }

    fn whole(resource: &Resource, namespace: &str, since: u64) -> Demand {
        Demand {
            whole: true,
            ..demand(resource, namespace, since, &[])
        }
    }

    fn limits(max_watches: usize) -> WatchLimits {
        WatchLimits {
            max_watches,
            ..WatchLimits::default()
        }
    }

    fn texts(keys: &[WatchKey]) -> Vec<String> {
        keys.iter().map(ToString::to_string).collect()
    }

    fn fresh(demands: &[Demand], max_watches: usize) -> WatchPlan {
        plan(demands, limits(max_watches), &BTreeSet::new(), |_| false)
    }

    #[test]
    fn an_area_is_watched_even_when_empty() {
        let empty = fresh(&[whole(&pods(), "a", 1)], 10);
        assert_eq!(texts(&empty.watches), ["pods.v1 in a"]);
        let one = Demand {
            whole: true,
            ..demand(&pods(), "a", 1, &["web"])
        };
        assert_eq!(fresh(&[one], 10).watches, empty.watches);
        // A cluster watch also serves the namespaces.
        let all = [
            demand(&pods(), "a", 1, &["web"]),
            whole(&pods(), "b", 2),
            whole(&pods(), "", 3),
            demand(&deployments(), "a", 4, &["web"]),
        ];
        let shared = fresh(&all, 10);
        let expected = ["pods.v1 in the whole cluster", "deployments.v1.apps a/web"];
        assert_eq!(texts(&shared.watches), expected);
    }

    #[test]
    fn objects_in_a_refused_area_keep_their_watches() {
        let denied = |key: &WatchKey| matches!(key.scope, Scope::Cluster | Scope::Namespace(_));
        let all = [
            Demand {
                whole: true,
                ..demand(&pods(), "a", 1, &["web"])
            },
            whole(&pods(), "", 2),
        ];
        let plan = plan(&all, limits(10), &BTreeSet::new(), denied);
        assert_eq!(texts(&plan.watches), ["pods.v1 a/web"]);
    }

    #[test]
    fn areas_wait_for_a_slot_too() {
        let all = [
            demand(&deployments(), "a", 1, &["web"]),
            whole(&pods(), "a", 2),
            whole(&nodes(), "", 3),
        ];
        let plan = fresh(&all, 2);
        assert_eq!(
            texts(&plan.watches),
            ["deployments.v1.apps a/web", "pods.v1 in a"]
        );
        assert_eq!(texts(&plan.waiting), ["nodes.v1 in the whole cluster"]);
    }

    #[test]
    fn one_object_is_watched_alone_and_two_share_the_watch_of_their_namespace() {
        let one = fresh(&[demand(&deployments(), "a", 1, &["web"])], 10);
        assert_eq!(texts(&one.watches), ["deployments.v1.apps a/web"]);
        let two = fresh(&[demand(&deployments(), "a", 1, &["web", "db"])], 10);
        assert_eq!(texts(&two.watches), ["deployments.v1.apps in a"]);
        let thousands = Demand {
            objects: 5_000,
            ..demand(&deployments(), "a", 1, &["web"])
        };
        assert_eq!(fresh(&[thousands], 10).watches, two.watches);
    }

    #[test]
    fn objects_without_a_namespace_share_the_watch_of_their_type() {
        let one = fresh(&[demand(&nodes(), "", 1, &["n1"])], 10);
        assert_eq!(texts(&one.watches), ["nodes.v1 n1"]);
        let two = fresh(&[demand(&nodes(), "", 1, &["n1", "n2"])], 10);
        assert_eq!(texts(&two.watches), ["nodes.v1 in the whole cluster"]);
    }

    #[test]
    fn a_single_object_never_takes_the_whole_cluster() {
        let nodes = demand(&nodes(), "", 1, &["n1"]);
        let eager = WatchLimits {
            max_watches: 1,
            widen_after: 1,
            ..WatchLimits::default()
        };
        let open = BTreeSet::from([nodes.wide()]);
        for open in [BTreeSet::new(), open] {
            let plan = plan(std::slice::from_ref(&nodes), eager, &open, |_| false);
            assert_eq!(texts(&plan.watches), ["nodes.v1 n1"]);
        }
        let pod = demand(&pods(), "a", 1, &["p"]);
        let open = BTreeSet::from([cluster_wide(&pods())]);
        let plan = plan(&[pod], limits(1), &open, |_| false);
        assert_eq!(texts(&plan.watches), ["pods.v1 a/p"]);
    }

    #[test]
    fn the_cluster_is_watched_only_when_the_rest_would_not_fit() {
        let demands = [
            demand(&pods(), "a", 1, &["p"]),
            demand(&pods(), "b", 2, &["p"]),
            demand(&pods(), "c", 3, &["p", "q"]),
            demand(&deployments(), "a", 4, &["d"]),
            demand(&deployments(), "b", 5, &["d"]),
        ];
        let all = fresh(&demands, 5);
        assert_eq!(all.watches.len(), 5);
        let tight = fresh(&demands, 4);
        assert_eq!(
            texts(&tight.watches),
            [
                "pods.v1 in the whole cluster",
                "deployments.v1.apps a/d",
                "deployments.v1.apps b/d"
            ]
        );
        let least = fresh(&demands, 2);
        assert_eq!(
            texts(&least.watches),
            [
                "pods.v1 in the whole cluster",
                "deployments.v1.apps in the whole cluster"
            ]
        );
        assert!(least.waiting.is_empty());
        let less = fresh(&demands, 1);
        assert_eq!(texts(&less.watches), ["pods.v1 in the whole cluster"]);
        assert_eq!(
            texts(&less.waiting),
            ["deployments.v1.apps in the whole cluster"]
        );
        assert!(fresh(&demands, 0).watches.is_empty());
    }

    #[test]
    fn a_freed_slot_goes_to_the_longest_waiting_and_no_open_watch_is_taken_away() {
        let types: Vec<_> = ["a", "b", "c"]
            .map(|name| Resource::new("x", "v1", name))
            .to_vec();
        let demands = [
            demand(&types[0], "ns", 7, &["o"]),
            demand(&types[1], "ns", 9, &["o"]),
            demand(&types[2], "ns", 8, &["o"]),
        ];
        let plan_with =
            |open: &BTreeSet<WatchKey>, max| plan(&demands, limits(max), open, |_| false);
        let first = plan_with(&BTreeSet::new(), 1);
        assert_eq!(texts(&first.watches), ["a.v1.x ns/o"]);
        assert_eq!(texts(&first.waiting), ["c.v1.x ns/o", "b.v1.x ns/o"]);
        let open = BTreeSet::from([first.waiting[1].clone()]);
        let kept = plan_with(&open, 1);
        assert_eq!(texts(&kept.watches), ["b.v1.x ns/o"]);
        // With a lower limit, the newest watch is closed.
        let open = kept.watches.iter().chain(&kept.waiting).cloned().collect();
        assert_eq!(texts(&plan_with(&open, 2).waiting), ["b.v1.x ns/o"]);
    }

    #[test]
    fn a_refused_wide_watch_falls_back_to_narrow_ones() {
        let demands = [
            demand(&pods(), "a", 1, &["p", "q"]),
            demand(&pods(), "b", 2, &["p"]),
        ];
        let open = BTreeSet::new();
        let no_namespace = |key: &WatchKey| matches!(key.scope, Scope::Namespace(_));
        let narrow = plan(&demands, limits(5), &open, no_namespace);
        assert_eq!(
            texts(&narrow.watches),
            ["pods.v1 a/p", "pods.v1 a/q", "pods.v1 b/p"]
        );
        let no_cluster = |key: &WatchKey| key.scope == Scope::Cluster;
        let some = plan(&demands, limits(1), &open, no_cluster);
        assert_eq!(texts(&some.watches), ["pods.v1 in a"]);
        assert_eq!(texts(&some.waiting), ["pods.v1 b/p"]);
        let nothing = plan(&demands, limits(5), &open, |_| true);
        assert_eq!(nothing, WatchPlan::default());
    }

    #[test]
    fn a_cluster_watch_narrows_only_with_headroom() {
        let in_namespaces = |count: usize| -> Vec<Demand> {
            (0_u64..)
                .take(count)
                .map(|at| demand(&pods(), &format!("ns{at}"), at, &["p"]))
                .collect()
        };
        let wide = fresh(&in_namespaces(9), 8);
        assert_eq!(texts(&wide.watches), ["pods.v1 in the whole cluster"]);
        let open: BTreeSet<_> = wide.watches.into_iter().collect();
        let count = |demands: usize| {
            plan(&in_namespaces(demands), limits(8), &open, |_| false)
                .watches
                .len()
        };
        assert_eq!(count(8), 1);
        assert_eq!(count(7), 1);
        assert_eq!(count(6), 6);
        let namespace = demand(&pods(), "a", 1, &["p"]);
        let open = BTreeSet::from([namespace.wide()]);
        let kept = plan(&[namespace], limits(8), &open, |_| false);
        assert_eq!(texts(&kept.watches), ["pods.v1 in a"]);
    }

    #[test]
    fn scopes_contain_their_objects() {
        let object = |namespace: &str, name: &str| Scope::Object {
            namespace: namespace.into(),
            name: name.into(),
        };
        let namespace = Scope::Namespace("a".into());
        assert!(Scope::Cluster.covers("a", "x") && Scope::Cluster.covers("", "x"));
        assert!(namespace.covers("a", "x") && !namespace.covers("b", "x"));
        assert!(object("a", "x").covers("a", "x") && !object("a", "x").covers("a", "y"));
        assert!(Scope::Cluster.includes(&namespace) && !namespace.includes(&Scope::Cluster));
        assert!(namespace.includes(&object("a", "x")) && !namespace.includes(&object("b", "x")));
        assert!(!object("a", "x").includes(&namespace));
        assert!(object("a", "x").includes(&object("a", "x")));
    }

    /// For any input, the limit holds, every object has an open or waiting watch unless all are
    /// refused, and no single object gets a cluster watch.
    #[test]
    fn plans_keep_their_invariants() {
        let mut random = 42_u64;
        let mut next = |below: u64| {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) % below
        };
        let types = [deployments(), pods(), nodes()];
        let names = ["n", "o", "p"];
        let mut open = BTreeSet::new();
        for round in 0..5_000 {
            let mut demands = Vec::new();
            for resource in &types {
                let namespaces: &[&str] = if *resource == nodes() {
                    &[""]
                } else {
                    &["a", "b", "c", "d"]
                };
                for namespace in namespaces {
                    let count = usize::try_from(next(4)).unwrap();
                    if count > 0 {
                        demands.push(demand(resource, namespace, next(100), &names[..count]));
                    }
                }
            }
            let limits = WatchLimits {
                max_watches: usize::try_from(next(9)).unwrap(),
                widen_after: 1 + usize::try_from(next(3)).unwrap(),
                ..WatchLimits::default()
            };
            let (no_cluster, no_namespace) = (next(3) == 0, next(3) == 0);
            let refused = |key: &WatchKey| match key.scope {
                Scope::Cluster => no_cluster,
                Scope::Namespace(_) => no_namespace,
                Scope::Object { .. } => false,
            };
            let made = plan(&demands, limits, &open, refused);
            let why = format!("round {round}: {demands:?} {limits:?} {made:?}");
            assert!(made.watches.len() <= limits.max_watches, "{why}");
            let all: Vec<_> = made.watches.iter().chain(&made.waiting).collect();
            let shown = |resource: &Resource, namespace: &str, name: &str| {
                all.iter()
                    .any(|key| key.resource == *resource && key.scope.covers(namespace, name))
            };
            for demand in &demands {
                for name in &demand.names {
                    let (resource, namespace) = (&demand.resource, &demand.namespace);
                    assert!(shown(resource, namespace, name), "{name} of {why}");
                }
            }
            for key in &all {
                assert!(!refused(key), "{why}");
                let of_type = demands
                    .iter()
                    .filter(|demand| demand.resource == key.resource);
                let objects: usize = of_type.map(|demand| demand.objects).sum();
                assert!(key.scope != Scope::Cluster || objects > 1, "{why}");
            }
            let different: BTreeSet<_> = all.iter().collect();
            assert_eq!(different.len(), all.len(), "{why}");
            open = made.watches.into_iter().collect();
        }
    }
}
