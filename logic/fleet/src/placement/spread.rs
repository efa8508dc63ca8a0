//! Spreads a selection over topologies, as Kubernetes spreads pods.

use std::collections::{BTreeMap, VecDeque};

use muster_api::placement::{SpreadConstraintsTerm, TopologyKeyType, UnsatisfiableMaxSkewAction};

use super::error::{MAX_COMPARISONS, PlacementError};
use super::inputs::{Candidate, ClusterFacts};

fn domain<'a>(constraint: &SpreadConstraintsTerm, cluster: &'a ClusterFacts) -> Option<&'a String> {
    let key = &constraint.topology_key;
    match constraint.topology_key_type {
        TopologyKeyType::Claim => cluster
            .claims
            .iter()
            .find(|it| it.name == *key)
            .map(|it| &it.value),
        _ => cluster.labels.get(key),
    }
}

/// Picks up to `limit` of the ranked candidates, one by one: the best of those that break the least
/// important constraints. A cluster without a topology's key breaks that constraint.
pub(super) fn pick(
    constraints: &[SpreadConstraintsTerm],
    ranked: &[Candidate<'_>],
    limit: usize,
) -> Result<Vec<String>, PlacementError> {
    let limit = limit.min(ranked.len());
    if constraints.is_empty() {
        return Ok(ranked[..limit].iter().map(|it| it.name.clone()).collect());
    }
    let mut ranks_by_domains: BTreeMap<Vec<Option<&String>>, VecDeque<usize>> = BTreeMap::new();
    let mut counts = vec![BTreeMap::<&String, usize>::new(); constraints.len()];
    for (rank, candidate) in ranked.iter().enumerate() {
        let domains: Vec<_> = constraints
            .iter()
            .map(|it| domain(it, candidate.cluster))
            .collect();
        for (counts, domain) in counts.iter_mut().zip(&domains) {
            counts.extend(domain.map(|domain| (domain, 0)));
        }
        ranks_by_domains.entry(domains).or_default().push_back(rank);
    }
    let comparisons = limit.saturating_mul(ranks_by_domains.len() * constraints.len());
    if comparisons > MAX_COMPARISONS {
        return Err(PlacementError::TooLarge {
            comparisons,
            clusters: ranked.len(),
        });
    }
    let mut picked = Vec::new();
    while picked.len() < limit {
        let least: Vec<_> = counts
            .iter()
            .map(|it| it.values().copied().min().unwrap_or_default())
            .collect();
        let choices = ranks_by_domains.iter_mut().filter_map(|(domains, ranks)| {
            let mut broken = 0_u64;
            for (at, constraint) in constraints.iter().enumerate() {
                let skew = domains[at].map(|domain| counts[at][domain] + 1 - least[at]);
                let holds = skew.is_some_and(|skew| {
                    usize::try_from(constraint.max_skew).is_ok_and(|most| skew <= most)
                });
                if !holds
                    && constraint.when_unsatisfiable == UnsatisfiableMaxSkewAction::DoNotSchedule
                {
                    return None;
                }
                broken = broken << 1 | u64::from(!holds);
            }
            Some(((broken, *ranks.front()?), domains, ranks))
        });
        let Some(((_, rank), domains, ranks)) = choices.min_by_key(|(key, ..)| *key) else {
            break;
        };
        ranks.pop_front();
        for (counts, domain) in counts.iter_mut().zip(domains) {
            if let Some(domain) = domain {
                *counts.entry(domain).or_default() += 1;
            }
        }
        picked.push(ranked[rank].name.clone());
    }
    Ok(picked)
}
