//! Holds the taints of a cluster against the tolerations of a placement.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use muster_api::cluster::{Taint, TaintEffect};
use muster_api::constants::{MANAGED_CLUSTER_TAINT_UNAVAILABLE, MANAGED_CLUSTER_TAINT_UNREACHABLE};
use muster_api::placement::{PlacementSpec, Toleration, TolerationOperator};

use super::error::PlacementError;

/// These keep a cluster from being newly selected, but remove it only once a toleration of them has
/// expired.
///
/// Differs from upstream, where a minute without a network deletes a cluster's workloads once it is
/// back.
pub(super) const OUTAGE_TAINTS: [&str; 2] = [
    MANAGED_CLUSTER_TAINT_UNAVAILABLE,
    MANAGED_CLUSTER_TAINT_UNREACHABLE,
];

/// What its taints mean for a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Admission {
    Free,
    /// It ranks behind clusters with the same score.
    Last,
    Refused,
}

/// Rejects a toleration with an unknown operator, because any guess could select the wrong clusters.
///
/// Differs from upstream, which accepts it.
pub(super) fn check(spec: &PlacementSpec) -> Result<(), PlacementError> {
    let is_unknown = |it: &Toleration| matches!(it.operator, TolerationOperator::Unrecognized(_));
    match spec.tolerations.iter().position(is_unknown) {
        Some(index) => Err(PlacementError::NotSupported {
            field: format!("spec.tolerations[{index}].operator"),
        }),
        None => Ok(()),
    }
}

/// Judges the taints of a cluster, which the placement may have `selected` already.
pub(super) fn admit(
    spec: &PlacementSpec,
    taints: &[Taint],
    selected: bool,
    now: Timestamp,
) -> Admission {
    let judge = |taint: &Taint| {
        let until = tolerated_until(spec, taint, now);
        let is_outage = OUTAGE_TAINTS.contains(&&*taint.key);
        match taint.effect {
            _ if until > Some(now) => Admission::Free,
            TaintEffect::NoSelectIfNew if selected => Admission::Free,
            TaintEffect::NoSelect if selected && is_outage && until.is_none() => Admission::Free,
            TaintEffect::PreferNoSelect => Admission::Last,
            _ => Admission::Refused,
        }
    };
    taints.iter().map(judge).max().unwrap_or(Admission::Free)
}

/// Returns when the placement next stops tolerating one of these taints.
pub fn next_expiry<'a>(
    spec: &PlacementSpec,
    taints: impl Iterator<Item = &'a Taint>,
    now: Timestamp,
) -> Option<Timestamp> {
    let mut tolerations = spec.tolerations.iter();
    tolerations.find(|it| it.toleration_seconds.is_some())?;
    taints
        .filter_map(|taint| tolerated_until(spec, taint, now))
        .filter(|until| *until > now && *until < Timestamp::MAX)
        .min()
}

/// Gives each taint without `timeAdded` the time that it had `before`, or else `now`.
///
/// Differs from upstream, where a webhook writes that field.
pub fn date_taints(taints: &mut [Taint], before: &[Taint], now: Timestamp) {
    for taint in taints.iter_mut().filter(|it| it.time_added.is_none()) {
        let same = before.iter().find(|old| {
            old.key == taint.key && old.value == taint.value && old.effect == taint.effect
        });
        let added = same.and_then(|old| old.time_added.clone());
        taint.time_added = added.or(Some(Time(now)));
    }
}

/// Returns the end of the longest toleration that matches. A taint without a time is new.
fn tolerated_until(spec: &PlacementSpec, taint: &Taint, now: Timestamp) -> Option<Timestamp> {
    let added = taint.time_added.as_ref().map_or(now, |it| it.0);
    let end = |toleration: &Toleration| {
        let seconds = toleration.toleration_seconds?.max(0);
        added.checked_add(SignedDuration::from_secs(seconds)).ok()
    };
    let matching = spec.tolerations.iter().filter(|it| matches(it, taint));
    matching.map(|it| end(it).unwrap_or(Timestamp::MAX)).max()
}

fn matches(toleration: &Toleration, taint: &Taint) -> bool {
    let key_matches = toleration.key.is_empty() || toleration.key == taint.key;
    let effect_matches = toleration
        .effect
        .as_ref()
        .is_none_or(|effect| *effect == taint.effect);
    let value_matches = match toleration.operator {
        TolerationOperator::Exists => true,
        _ => toleration.value == taint.value,
    };
    key_matches && effect_matches && value_matches
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{from_value, json};

    use super::Admission::{Free, Last, Refused};
    use super::*;

    const OUTAGE: &str = MANAGED_CLUSTER_TAINT_UNREACHABLE;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn taint(key: &str, effect: &str, added: Option<i64>) -> Taint {
        from_value(json!({"key": key, "effect": effect, "timeAdded": added.map(at)})).unwrap()
    }

    fn tolerating(seconds: &[Option<i64>]) -> PlacementSpec {
        let toleration = |it| json!({"operator": "Exists", "tolerationSeconds": it});
        from_value(json!({"tolerations": seconds.iter().map(toleration).collect::<Vec<_>>()}))
            .unwrap()
    }

    #[test]
    fn a_toleration_ends_after_its_seconds() {
        for (key, effect, seconds, expected) in [
            ("drain", "NoSelect", &[Some(61)][..], Free),
            ("drain", "NoSelect", &[Some(60)], Refused),
            ("drain", "NoSelect", &[Some(60), None], Free),
            ("drain", "NoSelect", &[Some(i64::MAX)], Free),
            ("drain", "NoSelect", &[Some(i64::MIN)], Refused),
            ("drain", "NoSelectIfNew", &[Some(60)], Free),
            ("drain", "PreferNoSelect", &[Some(60)], Last),
            (OUTAGE, "NoSelect", &[], Free),
            (OUTAGE, "NoSelect", &[Some(61)], Free),
            (OUTAGE, "NoSelect", &[Some(60)], Refused),
        ] {
            let taints = [taint(key, effect, Some(0))];
            let found = admit(&tolerating(seconds), &taints, true, at(60));
            assert_eq!(found, expected, "{key} {effect} {seconds:?}");
        }
    }

    #[test]
    fn a_taint_without_a_time_counts_from_when_it_was_first_seen() {
        let before = [taint("drain", "NoSelect", Some(5))];
        let mut taints = ["drain", "other"].map(|key| taint(key, "NoSelect", None));
        date_taints(&mut taints, &before, at(9));
        let times = taints.map(|it| it.time_added.unwrap().0);
        assert_eq!(times, [at(5), at(9)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: prop::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn nothing_changes_before_the_next_expiry(
            seconds in prop::collection::vec(prop::option::of(-5..30_i64), 0..3),
            added in prop::collection::vec(0..30_i64, 0..3),
            now in 0..60_i64,
        ) {
            let spec = tolerating(&seconds);
            let taints: Vec<_> = added.iter().map(|it| taint("a", "NoSelect", Some(*it))).collect();
            let end = next_expiry(&spec, taints.iter(), at(now)).map_or(99, Timestamp::as_second);
            let first = admit(&spec, &taints, true, at(now));
            for later in now..end {
                prop_assert_eq!(admit(&spec, &taints, true, at(later)), first);
            }
        }
    }
}
