//! Selects the clusters of a placement, for hubs without OCM's scheduler.

mod error;
mod expressions;
mod inputs;
mod scores;
mod spread;
mod taints;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use muster_api::LabelSelector;
use muster_api::placement::{
    ClusterClaimSelector, ClusterPredicate, PlacementDecisionStatus, PlacementSortByType,
    PlacementSpec,
};
use muster_apimachinery::labels::Selector;

pub use self::error::{MAX_COMPARISONS, PlacementError};
use self::expressions::Expressions;
use self::inputs::Candidate;
pub use self::inputs::{ClusterFacts, Decided};
pub use self::scores::balances;
use self::taints::Admission;
pub use self::taints::{date_taints, next_expiry};

/// Annotation on a Placement: with `"true"`, another scheduler writes its decisions and its status.
/// Go: `PlacementDisableAnnotation`.
pub const SCHEDULING_DISABLE_ANNOTATION: &str =
    "cluster.open-cluster-management.io/experimental-scheduling-disable";

/// Returns whether a placement is left to another scheduler.
pub fn has_other_scheduler(placement: &ObjectMeta) -> bool {
    let annotations = placement.annotations.as_ref();
    let value = annotations.and_then(|all| all.get(SCHEDULING_DISABLE_ANNOTATION));
    value.is_some_and(|it| it == "true")
}

/// Returns the clusters that `spec` selects, in the order of its `sortBy`.
///
/// A cluster qualifies if it is accepted, its taints are tolerated, and it matches any predicate
/// (or there are no predicates). If more than `numberOfClusters` qualify, they are ranked by the
/// scores of its `prioritizerPolicy`, or without one by whether it already has them. Next come those
/// without a `PreferNoSelect` taint. Ties are broken by name. Its `spreadPolicy` overrules the ranks.
///
/// # Errors
///
/// Fails if a selector is malformed, a field requires OCM's scheduler, or the selection could
/// exceed [`MAX_COMPARISONS`].
pub fn select(
    spec: &PlacementSpec,
    clusters: &BTreeMap<String, ClusterFacts>,
    decided: &Decided,
    now: Timestamp,
) -> Result<Vec<String>, PlacementError> {
    select_among(spec, clusters, decided, now, |_| true).map(|(names, _)| names)
}

/// Like [`select`], among the clusters that pass `is_allowed`. Also counts those that qualify otherwise.
///
/// # Errors
///
/// Fails like [`select`].
pub fn select_among(
    spec: &PlacementSpec,
    clusters: &BTreeMap<String, ClusterFacts>,
    decided: &Decided,
    now: Timestamp,
    is_allowed: impl Fn(&ClusterFacts) -> bool,
) -> Result<(Vec<String>, usize), PlacementError> {
    let predicates = spec
        .predicates
        .iter()
        .enumerate()
        .map(|(index, predicate)| Predicate::compile(index, predicate))
        .collect::<Result<Vec<_>, _>>()?;
    taints::check(spec)?;
    let comparisons = comparisons(spec, clusters);
    if comparisons > MAX_COMPARISONS {
        return Err(PlacementError::TooLarge {
            comparisons,
            clusters: clusters.len(),
        });
    }

    let mut expressions = Expressions::compile(&spec.predicates)?;
    let mut chosen: Vec<Candidate<'_>> = clusters
        .iter()
        .filter(|(_, cluster)| cluster.accepted && !cluster.deleting)
        .filter(|(_, cluster)| {
            spec.cluster_sets.is_empty()
                || cluster
                    .sets
                    .iter()
                    .any(|set| spec.cluster_sets.contains(set))
        })
        .filter(|(name, cluster)| {
            let mut all = predicates.iter().enumerate();
            predicates.is_empty()
                || all
                    .any(|(index, p)| p.matches(cluster) && expressions.hold(index, name, cluster))
        })
        .filter_map(|(name, cluster)| {
            let selected = decided.own.contains(name);
            let deprioritized = match taints::admit(spec, &cluster.taints, selected, now) {
                Admission::Free => false,
                Admission::Last => true,
                Admission::Refused => return None,
            };
            Some(Candidate {
                name,
                cluster,
                score: selected.into(),
                deprioritized,
            })
        })
        .collect();
    expressions.finish()?;
    let barred = chosen.extract_if(.., |it| !is_allowed(it.cluster)).count();
    if let Some(policy) = &spec.prioritizer_policy {
        // The CRD gives every placement the default.
        if !["", "1m"].contains(&&*spec.score_rate_limit) {
            let field = "spec.scoreRateLimit".to_owned();
            return Err(PlacementError::NotSupported { field });
        }
        scores::score(policy, &mut chosen, decided)?;
    }
    chosen.sort_by_key(|it| (-it.score, it.deprioritized));
    let limit = spec
        .number_of_clusters
        .map_or(usize::MAX, |n| usize::try_from(n).unwrap_or(0));
    let constraints = spec
        .spread_policy
        .as_ref()
        .map_or(&[][..], |it| &it.spread_constraints);
    let mut names = spread::pick(constraints, &chosen, limit)?;
    names.sort();
    if spec.sort_by == PlacementSortByType::Score {
        let scores: BTreeMap<_, _> = chosen.iter().map(|it| (it.name, it.score)).collect();
        names.sort_by_cached_key(|it| Reverse(scores.get(it).copied()));
    }
    Ok((names, barred))
}

/// Clusters that a rollout can update together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    /// Empty for the clusters that no named group selects.
    pub name: String,
    /// Its clusters, in the order of the selection.
    pub clusters: Vec<String>,
}

/// Divides a selection into decision groups. A cluster joins the first group that selects it.
/// Groups over `clustersPerDecisionGroup` are split, and empty ones are left out.
///
/// # Errors
///
/// Fails if a selector or the size is invalid, or the division could exceed [`MAX_COMPARISONS`].
pub fn decision_groups(
    spec: &PlacementSpec,
    clusters: &BTreeMap<String, ClusterFacts>,
    mut selected: Vec<String>,
) -> Result<Vec<Group>, PlacementError> {
    let strategy = spec
        .decision_strategy
        .clone()
        .and_then(|s| s.group_strategy)
        .unwrap_or_default();
    let size = match &strategy.clusters_per_decision_group {
        IntOrString::Int(size) => usize::try_from(*size).ok().filter(|size| *size > 0),
        IntOrString::String(text) => match text.strip_suffix('%') {
            Some(percent) => percent
                .parse::<u8>()
                .ok()
                .map(|p| (selected.len() * usize::from(p)).div_ceil(100)),
            None => text.parse().ok(),
        },
    };
    let size = size.ok_or(PlacementError::GroupSize)?.max(1);
    let (mut groups, mut comparisons) = (Vec::new(), 0);
    let mut add = |name: &str, members: &[String]| {
        groups.extend(members.chunks(size).map(|chunk| Group {
            name: name.to_owned(),
            clusters: chunk.to_vec(),
        }));
    };
    let claims: usize = clusters.values().map(|cluster| cluster.claims.len()).sum();
    for (index, group) in strategy.decision_groups.iter().enumerate() {
        let base = format!(
            "spec.decisionStrategy.groupStrategy.decisionGroups[{index}].groupClusterSelector"
        );
        let selector = &group.group_cluster_selector;
        let predicate = Predicate::of_selectors(
            &base,
            selector.label_selector.as_ref(),
            selector.claim_selector.as_ref(),
        )?;
        comparisons +=
            claims + selected.len() * (1 + predicate.labels.len() + predicate.claims.len());
        if comparisons > MAX_COMPARISONS {
            return Err(PlacementError::TooLarge {
                comparisons,
                clusters: clusters.len(),
            });
        }
        let members = selected.extract_if(.., |name| {
            clusters.get(name).is_some_and(|c| predicate.matches(c))
        });
        add(&group.group_name, &members.collect::<Vec<_>>());
    }
    add("", &selected);
    Ok(groups)
}

/// Splits a selection into PlacementDecisions of at most 100 clusters. An empty selection yields
/// one empty list, as with OCM's scheduler.
pub fn decision_chunks(selected: &[String]) -> Vec<&[String]> {
    if selected.is_empty() {
        return vec![selected];
    }
    selected
        .chunks(PlacementDecisionStatus::MAX_DECISIONS)
        .collect()
}

/// Returns an upper bound on the comparisons that a selection needs.
fn comparisons(spec: &PlacementSpec, clusters: &BTreeMap<String, ClusterFacts>) -> usize {
    let requirements = |predicate: &ClusterPredicate| {
        let selector = predicate.required_cluster_selector.as_ref();
        let labels = selector.and_then(|selector| selector.label_selector.as_ref());
        let labels = labels.map_or(0, |labels| {
            labels.match_labels.as_ref().map_or(0, BTreeMap::len)
                + labels.match_expressions.as_ref().map_or(0, Vec::len)
        });
        let claims = selector.and_then(|selector| selector.claim_selector.as_ref());
        1 + labels + claims.map_or(0, |claims| claims.match_expressions.len())
    };
    let requirements: usize = spec.predicates.iter().map(requirements).sum();
    let tolerations = spec.tolerations.len();
    // Each predicate scans all claims of a cluster.
    let predicates = spec.predicates.len();
    clusters
        .values()
        .map(|cluster| {
            let taints = tolerations.saturating_mul(cluster.taints.len());
            let claims = predicates.saturating_mul(cluster.claims.len());
            // The set of all clusters does not count.
            let sets = spec
                .cluster_sets
                .len()
                .saturating_mul(cluster.sets.len().saturating_sub(1).max(1));
            sets + requirements + taints + claims
        })
        .fold(0, usize::saturating_add)
}

/// The parts of a predicate, all of which must hold.
#[derive(Default)]
struct Predicate {
    labels: Selector,
    claims: Selector,
}

impl Predicate {
    fn compile(index: usize, predicate: &ClusterPredicate) -> Result<Self, PlacementError> {
        let base = format!("spec.predicates[{index}].requiredClusterSelector");
        let Some(selector) = &predicate.required_cluster_selector else {
            return Ok(Self::default());
        };
        Self::of_selectors(
            &base,
            selector.label_selector.as_ref(),
            selector.claim_selector.as_ref(),
        )
    }

    fn of_selectors(
        base: &str,
        labels: Option<&LabelSelector>,
        claims: Option<&ClusterClaimSelector>,
    ) -> Result<Self, PlacementError> {
        let mut compiled = Self::default();
        if let Some(labels) = labels {
            let field = format!("{base}.labelSelector");
            compiled.labels = Selector::compile(&field, labels)?;
        }
        if let Some(claims) = claims {
            let field = format!("{base}.claimSelector.matchExpressions");
            compiled.claims = Selector::compile_expressions(&field, &claims.match_expressions)?;
        }
        Ok(compiled)
    }

    fn matches(&self, cluster: &ClusterFacts) -> bool {
        if !self.labels.matches(&cluster.labels) {
            return false;
        }
        if self.claims.is_empty() {
            return true;
        }
        let claims = cluster
            .claims
            .iter()
            .map(|c| (c.name.clone(), c.value.clone()))
            .collect();
        self.claims.matches(&claims)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_api::cluster::{ManagedClusterClaim, Taint};
    use serde_json::{Value, json};

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn clusters() -> BTreeMap<String, ClusterFacts> {
        let cluster = |env: &str, region: &str| ClusterFacts {
            labels: [("env".to_owned(), env.to_owned())].into(),
            claims: vec![ManagedClusterClaim {
                name: "region".into(),
                value: region.into(),
            }],
            accepted: true,
            ..ClusterFacts::default()
        };
        [
            ("c1", "prod", "eu"),
            ("c2", "prod", "us"),
            ("c3", "dev", "eu"),
        ]
        .map(|(name, env, region)| (name.to_owned(), cluster(env, region)))
        .into()
    }

    fn parse(spec: Value) -> PlacementSpec {
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn the_comparison_limit_is_enforced() {
        let clusters = clusters();
        let sets = |count: usize| {
            let mut sets = vec![String::new(); count];
            sets.extend(["s".to_owned()]);
            let spec = PlacementSpec {
                cluster_sets: sets,
                ..PlacementSpec::default()
            };
            select(&spec, &clusters, &Decided::default(), NOW)
        };
        assert_eq!(sets(MAX_COMPARISONS / 3 - 1), Ok(vec![]));
        assert_eq!(
            sets(MAX_COMPARISONS / 3).unwrap_err().to_string(),
            "spec: selecting among 3 clusters takes up to 1000002 comparisons, more than 1000000"
        );
    }

    fn select_from(
        clusters: &BTreeMap<String, ClusterFacts>,
        spec: Value,
        previous: &[&str],
    ) -> Result<Vec<String>, String> {
        let spec = parse(spec);
        let decided = Decided {
            own: previous.iter().map(|name| (*name).to_owned()).collect(),
            by_others: [("c1".to_owned(), 2), ("c2".to_owned(), 1)].into(),
        };
        select(&spec, clusters, &decided, NOW).map_err(|error| error.to_string())
    }

    fn with_selector(selector: &Value) -> Value {
        json!({ "predicates": [{ "requiredClusterSelector": selector }] })
    }

    #[test]
    fn an_outage_keeps_a_cluster_out_of_new_decisions_only() {
        for key in taints::OUTAGE_TAINTS {
            let mut all = clusters();
            all.get_mut("c1").unwrap().taints =
                serde_json::from_value(json!([{"key": key, "effect": "NoSelect"}])).unwrap();
            assert_eq!(select_from(&all, json!({}), &[]).unwrap(), ["c2", "c3"]);
            assert_eq!(
                select_from(&all, json!({}), &["c1"]).unwrap(),
                ["c1", "c2", "c3"]
            );
        }
    }

    #[test]
    fn labels_and_claims_select() {
        let all = clusters();
        let chosen = |spec| select_from(&all, spec, &[]).unwrap();
        assert_eq!(chosen(json!({})), ["c1", "c2", "c3"]);
        assert_eq!(
            chosen(with_selector(
                &json!({"labelSelector": {"matchLabels": {"env": "prod"}}})
            )),
            ["c1", "c2"]
        );
        let expression = |operator: &str, values: Value| {
            with_selector(&json!({"labelSelector": {"matchExpressions": [
                {"key": "env", "operator": operator, "values": values}]}}))
        };
        assert_eq!(chosen(expression("NotIn", json!(["prod"]))), ["c3"]);
        assert_eq!(chosen(expression("Exists", json!([]))), ["c1", "c2", "c3"]);
        assert!(chosen(expression("DoesNotExist", json!([]))).is_empty());
        let eu =
            json!({"matchExpressions": [{"key": "region", "operator": "In", "values": ["eu"]}]});
        assert_eq!(
            chosen(with_selector(&json!({"claimSelector": eu}))),
            ["c1", "c3"]
        );
        let both = json!({"labelSelector": {"matchLabels": {"env": "prod"}}, "claimSelector": eu});
        assert_eq!(chosen(with_selector(&both)), ["c1"]);
    }

    #[test]
    fn predicates_are_alternatives() {
        let spec = json!({"predicates": [
            {"requiredClusterSelector": {"labelSelector": {"matchLabels": {"env": "dev"}}}},
            {"requiredClusterSelector": {"claimSelector": {"matchExpressions": [
                {"key": "region", "operator": "In", "values": ["us"]}]}}}]});
        assert_eq!(select_from(&clusters(), spec, &[]).unwrap(), ["c2", "c3"]);
    }

    #[test]
    fn a_selection_can_be_sorted_by_score() {
        let spec = json!({"sortBy": "Score", "prioritizerPolicy": {}});
        assert_eq!(
            select_from(&clusters(), spec, &[]).unwrap(),
            ["c3", "c2", "c1"]
        );
    }

    #[test]
    fn an_unknown_mode_of_the_prioritizers_is_refused() {
        let spec = json!({"prioritizerPolicy": {"mode": "exact"}});
        let error = select_from(&clusters(), spec, &[]).unwrap_err();
        assert!(error.contains("prioritizerPolicy.mode"), "{error}");
    }

    #[test]
    fn an_unknown_operator_of_a_toleration_is_refused() {
        let spec = json!({"tolerations": [{"key": "a", "operator": ""}, {"operator": "exists"}]});
        let error = select_from(&clusters(), spec, &[]).unwrap_err();
        assert!(error.starts_with("spec.tolerations[1].operator"), "{error}");
    }

    #[test]
    fn a_bounded_selection_is_stable() {
        let all = clusters();
        let two = json!({"numberOfClusters": 2});
        assert_eq!(select_from(&all, two.clone(), &[]).unwrap(), ["c1", "c2"]);
        assert_eq!(
            select_from(&all, two.clone(), &["c3"]).unwrap(),
            ["c1", "c3"]
        );
        assert_eq!(
            select_from(&all, two, &["gone", "c3", "c2"]).unwrap(),
            ["c2", "c3"]
        );
    }

    #[test]
    fn taints_and_sets_and_acceptance_exclude() {
        let mut all = clusters();
        let taint = |effect: &str| -> Vec<Taint> {
            vec![serde_json::from_value(json!({"key": "maintenance", "effect": effect})).unwrap()]
        };
        all.get_mut("c1").unwrap().taints = taint("NoSelect");
        all.get_mut("c2").unwrap().taints = taint("NoSelectIfNew");
        assert_eq!(select_from(&all, json!({}), &[]).unwrap(), ["c3"]);
        assert_eq!(
            select_from(&all, json!({}), &["c1", "c2"]).unwrap(),
            ["c2", "c3"]
        );
        let tolerant = json!({"tolerations": [{"key": "maintenance", "operator": "Exists"}]});
        assert_eq!(
            select_from(&all, tolerant, &[]).unwrap(),
            ["c1", "c2", "c3"]
        );

        let mut all = clusters();
        all.get_mut("c1").unwrap().taints = taint("PreferNoSelect");
        assert_eq!(
            select_from(&all, json!({"numberOfClusters": 2}), &[]).unwrap(),
            ["c2", "c3"]
        );
        all.get_mut("c2").unwrap().accepted = false;
        all.get_mut("c3").unwrap().deleting = true;
        assert_eq!(select_from(&all, json!({}), &[]).unwrap(), ["c1"]);
        all.get_mut("c1").unwrap().sets.push("blue".into());
        assert_eq!(
            select_from(&all, json!({"clusterSets": ["blue"]}), &[]).unwrap(),
            ["c1"]
        );
        assert!(
            select_from(&all, json!({"clusterSets": ["red"]}), &[])
                .unwrap()
                .is_empty()
        );
    }

    #[test]
    fn errors_name_the_field() {
        let error = |spec| select_from(&clusters(), spec, &[]).unwrap_err();
        let bad = |operator: &str| {
            with_selector(
                &json!({"labelSelector": {"matchExpressions": [{"key": "env", "operator": operator}]}}),
            )
        };
        let field = "spec.predicates[0].requiredClusterSelector";
        assert_eq!(
            error(bad("Like")),
            format!("{field}.labelSelector.matchExpressions[0]: unknown operator \"Like\"")
        );
        assert_eq!(
            error(bad("In")),
            format!("{field}.labelSelector.matchExpressions[0]: operator In needs values")
        );
        let expression = |text: &str| {
            error(with_selector(
                &json!({"celSelector": {"celExpressions": [text]}}),
            ))
        };
        assert!(
            expression("cluster.a")
                .starts_with(&format!("{field}.celSelector.celExpressions[0]: "))
        );
        let list = format!("[{}]", ["1"; 100].join(","));
        let costly = expression(&format!(
            "{list}.all(a, {list}.all(b, {list}.all(c, true)))"
        ));
        assert!(costly.contains("cost limit exceeded"), "{costly}");
        assert_eq!(
            error(json!({"prioritizerPolicy": {}, "scoreRateLimit": "5m"})),
            "spec.scoreRateLimit: not evaluated by the embedded hub"
        );
        let add_on = json!({"scoreCoordinate": {"type": "AddOn", "addOn": {"resourceName": "a", "scoreName": "b"}}});
        assert_eq!(
            error(json!({"prioritizerPolicy": {"configurations": [add_on]}})),
            "spec.prioritizerPolicy.configurations[0].scoreCoordinate: not evaluated by the embedded hub"
        );
    }

    /// `c1` has the most CPUs, and `c3` no details.
    fn detailed() -> BTreeMap<String, ClusterFacts> {
        let mut all = clusters();
        for (name, cpu) in [("c1", "8"), ("c2", "500m")] {
            let cluster = json!({"metadata": {}, "spec": {},
                "status": {"allocatable": {"cpu": cpu}, "version": {"kubernetes": name}}});
            all.get_mut(name).unwrap().details =
                ClusterFacts::new(serde_json::from_value(cluster).unwrap(), Vec::new()).details;
        }
        all
    }

    #[test]
    fn expressions_select_and_an_error_does_not() {
        for (expression, expected) in [
            (
                "managedCluster.metadata.labels.env == 'prod' && managedCluster.metadata.name != 'c1'",
                "c2",
            ),
            (
                "managedCluster.status.clusterClaims.exists(c, c.value == 'eu')",
                "c1 c3",
            ),
            ("managedCluster.status.version.kubernetes != 'c1'", "c2"),
        ] {
            let spec = with_selector(&json!({"celSelector": {"celExpressions": [expression]}}));
            assert_eq!(
                select_from(&detailed(), spec, &[]).unwrap().join(" "),
                expected
            );
        }
    }

    #[test]
    fn cel_selectors_are_limited() {
        let digits = "[0,1,2,3,4,5,6,7,8,9]";
        let costly = (0..7).fold("true".to_owned(), |inner, level| {
            format!("{digits}.all(x{level}, {inner})")
        });
        for (expressions, expected) in [
            (vec!["true"; 17], "celExpressions[16]"),
            (vec![&*costly], "spec.predicates: "),
        ] {
            let spec = with_selector(&json!({"celSelector": {"celExpressions": expressions}}));
            let error = select_from(&detailed(), spec, &[]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn prioritizers_rank_by_their_weighted_scores() {
        for (mode, name, weight, previous, expected) in [
            ("Exact", "ResourceAllocatableCPU", 1, "c2", "c1"),
            ("Exact", "ResourceAllocatableCPU", -1, "c1", "c2"),
            ("Exact", "Balance", 1, "c1", "c3"),
            ("Additive", "Steady", 3, "c1", "c1"),
            ("Additive", "Steady", 0, "c1", "c3"),
        ] {
            let entry = json!({"scoreCoordinate": {"builtIn": name}, "weight": weight});
            let spec = json!({"numberOfClusters": 1, "prioritizerPolicy": {"mode": mode, "configurations": [entry]}});
            assert_eq!(
                select_from(&detailed(), spec, &[previous]).unwrap(),
                [expected],
                "{name} {weight}"
            );
        }
    }

    #[test]
    fn a_selection_spreads_over_its_topologies() {
        let mut all = clusters();
        all.insert("c0".into(), all["c1"].clone());
        for (key, type_, action, number, expected) in [
            ("env", "Label", "ScheduleAnyway", 2, "c0 c3"),
            ("region", "Claim", "ScheduleAnyway", 2, "c0 c2"),
            ("env", "Label", "ScheduleAnyway", 4, "c0 c1 c2 c3"),
            ("env", "Label", "DoNotSchedule", 4, "c0 c1 c3"),
            ("none", "Label", "DoNotSchedule", 4, ""),
        ] {
            let constraint =
                json!({"topologyKey": key, "topologyKeyType": type_, "whenUnsatisfiable": action});
            let spec = json!({"numberOfClusters": number, "spreadPolicy": {"spreadConstraints": [constraint]}});
            assert_eq!(
                select_from(&all, spec, &[]).unwrap().join(" "),
                expected,
                "{key} {action}"
            );
        }
    }

    #[test]
    fn decisions_hold_at_most_a_hundred_clusters() {
        let names: Vec<String> = (0..250).map(|n| format!("c{n:03}")).collect();
        let lengths: Vec<usize> = decision_chunks(&names)
            .iter()
            .map(|chunk| chunk.len())
            .collect();
        assert_eq!(lengths, [100, 100, 50]);
        assert_eq!(decision_chunks(&[]).len(), 1);
    }

    #[test]
    fn groups_are_named_first_then_split_by_size() {
        let facts = |name: &str| ClusterFacts {
            labels: [("name".into(), name.into())].into(),
            ..ClusterFacts::default()
        };
        let clusters =
            BTreeMap::from(["a", "b", "c", "d"].map(|name| (name.to_owned(), facts(name))));
        let groups = |size| {
            let selector = json!({"labelSelector": {"matchLabels": {"name": "c"}}});
            let named = ["canary", "shadowed"]
                .map(|name| json!({"groupName": name, "groupClusterSelector": selector}));
            let strategy = json!({"decisionGroups": named, "clustersPerDecisionGroup": size});
            let spec =
                serde_json::from_value(json!({"decisionStrategy": {"groupStrategy": strategy}}))
                    .unwrap();
            let groups = decision_groups(&spec, &clusters, clusters.keys().cloned().collect());
            groups.map(|all| {
                all.iter()
                    .map(|g| format!("{}={}", g.name, g.clusters.join(",")))
                    .collect::<Vec<_>>()
            })
        };
        assert_eq!(groups(json!("30%")).unwrap(), ["canary=c", "=a,b", "=d"]);
        assert_eq!(groups(json!(3)).unwrap(), ["canary=c", "=a,b,d"]);
        assert_eq!(groups(json!(0)), Err(PlacementError::GroupSize));
    }
}
