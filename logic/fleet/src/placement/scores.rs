//! The built-in prioritizers. Each scores from -100 to 100 (`ocm`: `pkg/placement/plugins`).

use std::collections::BTreeMap;

use muster_api::placement::{
    PlacementSpec, PrioritizerPolicy, PrioritizerPolicyModeType, ScoreCoordinateType,
};
use muster_apimachinery::quantity::Quantity;

use super::error::PlacementError;
use super::inputs::{Candidate, Decided};

const STEADY: &str = "Steady";
const BALANCE: &str = "Balance";
const CPU: &str = "ResourceAllocatableCPU";
const MEMORY: &str = "ResourceAllocatableMemory";

fn weights(policy: &PrioritizerPolicy) -> Result<BTreeMap<&str, i64>, PlacementError> {
    let mut weights = BTreeMap::new();
    match policy.mode {
        PrioritizerPolicyModeType::Exact => {}
        PrioritizerPolicyModeType::Unrecognized(ref mode) if !mode.is_empty() => {
            let field = "spec.prioritizerPolicy.mode".to_owned();
            return Err(PlacementError::NotSupported { field });
        }
        _ => weights.extend([(STEADY, 1), (BALANCE, 1)]),
    }
    for (index, entry) in policy.configurations.iter().enumerate() {
        let built_in = entry
            .score_coordinate
            .as_ref()
            .filter(|it| it.type_ == ScoreCoordinateType::BuiltIn);
        match built_in.map(|it| &*it.built_in) {
            Some(name @ (STEADY | BALANCE | CPU | MEMORY)) => {
                weights.insert(name, entry.weight.into());
            }
            // The constraints of the spread policy always apply.
            Some("Spread") => {}
            _ if entry.weight == 0 => {}
            _ => {
                let field =
                    format!("spec.prioritizerPolicy.configurations[{index}].scoreCoordinate");
                return Err(PlacementError::NotSupported { field });
            }
        }
    }
    weights.retain(|_, weight| *weight != 0);
    Ok(weights)
}

/// Returns whether the selection depends on the decisions of other placements.
pub fn balances(spec: &PlacementSpec) -> bool {
    let policy = spec
        .prioritizer_policy
        .as_ref()
        .filter(|_| spec.number_of_clusters.is_some());
    policy.is_some_and(|policy| weights(policy).is_ok_and(|it| it.contains_key(BALANCE)))
}

/// Replaces the score of each candidate with the weighted sum.
pub(super) fn score(
    policy: &PrioritizerPolicy,
    candidates: &mut [Candidate<'_>],
    decided: &Decided,
) -> Result<(), PlacementError> {
    let mut sums = vec![0; candidates.len()];
    for (name, weight) in weights(policy)? {
        let all = candidates.iter();
        let scores: Vec<i64> = match name {
            STEADY => all
                .map(|it| 100 * i64::from(decided.own.contains(it.name)))
                .collect(),
            BALANCE => {
                let most = i64::from(decided.by_others.values().copied().max().unwrap_or(1));
                let uses = |it: &Candidate<'_>| {
                    decided.by_others.get(it.name).copied().unwrap_or_default()
                };
                all.map(|it| 100 - 200 * i64::from(uses(it)) / most)
                    .collect()
            }
            CPU => allocatable(candidates, "cpu"),
            _ => allocatable(candidates, "memory"),
        };
        sums.iter_mut()
            .zip(scores)
            .for_each(|(sum, score)| *sum += weight * score);
    }
    candidates
        .iter_mut()
        .zip(sums)
        .for_each(|(it, sum)| it.score = sum);
    Ok(())
}

/// A cluster that does not report the resource scores 0.
#[allow(clippy::cast_possible_truncation, reason = "scores are at most 100")]
fn allocatable(candidates: &[Candidate<'_>], resource: &str) -> Vec<i64> {
    let amount = |it: &Candidate<'_>| {
        let details = it.cluster.details();
        Some(
            Quantity::parse(details["status"]["allocatable"][resource].as_str()?)
                .ok()?
                .approximate(),
        )
    };
    let amounts: Vec<_> = candidates.iter().map(amount).collect();
    let (least, most) = amounts
        .iter()
        .flatten()
        .fold((f64::MAX, f64::MIN), |(least, most), it| {
            (least.min(*it), most.max(*it))
        });
    let score = |amount: f64| {
        if most > least {
            (200.0 * (amount - least) / (most - least) - 100.0) as i64
        } else {
            100
        }
    };
    amounts.into_iter().map(|it| it.map_or(0, score)).collect()
}
