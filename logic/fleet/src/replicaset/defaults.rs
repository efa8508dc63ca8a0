//! What a set gets for the options that it leaves out.
//!
//! A release keeps the defaults with which it has started, so a switch of `hub.defaults` changes no
//! work.

use std::collections::BTreeMap;

use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::set::SetOptions;
use muster_api::set_options::{HealthCheck, Hooks, OfflinePolicy, OnFailure};

use crate::release::{Releases, RevisionId};

/// Annotation on a set: the namespace of its manifests that had none. Only `muster apply` writes it.
pub const TARGET_NAMESPACE_ANNOTATION: &str = "muster.dev/target-namespace";
/// The `onFailure` of a set that waits for failed clusters, whatever the defaults are.
pub(super) const WAIT_ON_FAILURE: &str = "Wait";

/// The values that one choice of `hub.defaults` stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent defaults")]
pub struct Choices {
    /// Whether these are the built-in ones. The record of a release stores that.
    pub is_built_in: bool,
    health_check: Option<HealthCheck>,
    hooks: Option<Hooks>,
    offline_policy: Option<OfflinePolicy>,
    on_failure: Option<OnFailure>,
    /// Whether manifests without a strategy get a forced apply.
    pub(super) forces_apply: bool,
    /// Whether the values of other writers are kept.
    pub(super) keeps_foreign_values: bool,
    /// Whether a release that drops its workloads or its data waits for an approval.
    pub has_brake: bool,
    /// Whether teams stay off the clusters that they have not bound.
    pub confines_teams: bool,
}

impl Choices {
    /// The built-in ones.
    pub const SAFE: &'static Self = &Self {
        is_built_in: true,
        health_check: Some(HealthCheck::WellKnown),
        hooks: Some(Hooks::Helm),
        offline_policy: Some(OfflinePolicy::CatchUp),
        on_failure: Some(OnFailure::Rollback),
        forces_apply: true,
        keeps_foreign_values: true,
        has_brake: true,
        confines_teams: true,
    };
    /// Those of Open Cluster Management.
    pub const OCM: &'static Self = &Self {
        is_built_in: false,
        health_check: None,
        hooks: None,
        offline_policy: None,
        on_failure: None,
        forces_apply: false,
        keeps_foreign_values: false,
        has_brake: false,
        confines_teams: false,
    };

    /// Returns those with which the current release of a set has started.
    pub const fn of_release(record: &Releases) -> &'static Self {
        if record.is_safe {
            Self::SAFE
        } else {
            Self::OCM
        }
    }

    /// Fills in the options that are no part of a revision, and no setting of their own.
    pub(crate) fn fill(
        &self,
        options: &mut SetOptions,
        annotations: Option<&BTreeMap<String, String>>,
    ) {
        fn fill<T: Clone>(own: &mut Option<T>, default: Option<&T>) {
            *own = own.take().or_else(|| default.cloned());
        }
        fill(&mut options.health_check, self.health_check.as_ref());
        fill(&mut options.hooks, self.hooks.as_ref());
        fill(&mut options.offline_policy, self.offline_policy.as_ref());
        // `muster apply` leaves this out only for `--on-failure wait`.
        if annotations.is_none_or(|it| !it.contains_key(TARGET_NAMESPACE_ANNOTATION)) {
            fill(&mut options.on_failure, self.on_failure.as_ref());
        }
    }
}

/// The defaults of a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Defaults {
    /// What `hub.defaults` stands for.
    pub choices: &'static Choices,
    /// Whether `hub.health_check` is `WellKnown`.
    pub checks_health: bool,
    /// Whether the set has works for its generation, although it has no record of a release.
    pub(super) is_rolled_out: bool,
}

impl Default for Defaults {
    fn default() -> Self {
        Self::new(Choices::SAFE, false)
    }
}

impl Defaults {
    /// Returns the defaults of a hub with these settings.
    pub const fn new(choices: &'static Choices, checks_health: bool) -> Self {
        Self {
            choices,
            checks_health,
            is_rolled_out: false,
        }
    }

    /// Returns what a client knows of the hub's defaults: those of the set's last release.
    pub fn of_last_release(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let record = Releases::read(annotations);
        Self::new(
            record.as_ref().map_or(Choices::SAFE, Choices::of_release),
            false,
        )
    }

    /// Takes the status of a set, which an earlier hub may have rolled out.
    #[must_use]
    pub fn with_status(
        self,
        status: &ManifestWorkReplicaSetStatus,
        generation: Option<i64>,
    ) -> Self {
        // OCM's status names a generation only in its conditions, if at all.
        let of_conditions = status.conditions.iter().map(|it| it.observed_generation);
        let observed = status
            .observed_generation
            .max(of_conditions.max().flatten());
        Self {
            is_rolled_out: status.summary.total > 0
                && (observed.is_none() || observed == generation),
            ..self
        }
    }

    /// Returns the choices for the release of a revision. What another hub has rolled out stays as
    /// OCM would have it.
    pub(super) fn choices_for(
        self,
        annotations: Option<&BTreeMap<String, String>>,
        revision: impl FnOnce() -> RevisionId,
    ) -> &'static Choices {
        match Releases::read(annotations) {
            Some(it)
                if Choices::of_release(&it) != self.choices
                    && it.current.revision == revision() =>
            {
                Choices::of_release(&it)
            }
            None if self.is_rolled_out => Choices::OCM,
            _ => self.choices,
        }
    }
}

#[cfg(test)]
mod tests {
    use muster_contract::annotations::GUARD_LABEL;
    use muster_contract::annotations::HOOKS_LABEL;
    use proptest::prelude::*;
    use serde_json::json;
    use serde_json::value::to_raw_value;

    use super::*;
    use crate::release::RELEASE_ANNOTATION;
    use crate::replicaset::SetConfig;

    const CHOICES: [(&str, &str); 6] = [
        ("healthCheck", "Applied"),
        ("onFailure", "Wait"),
        ("offlinePolicy", "Wait"),
        ("hooks", "None"),
        ("adoptionPolicy", "Always"),
        ("updateStrategy", r#"{"type":"Update"}"#),
    ];

    /// Returns for each of the [`CHOICES`] whether the set has the safe behaviour instead.
    fn behaviour(config: &SetConfig) -> [bool; 6] {
        let (spec, _) = (config.blueprint.render("a", None, |_, _| Ok(()))).unwrap();
        let label = |key: &str| config.labels.get(key).map(String::as_str);
        [
            config.checks_health,
            config.on_failure == Some(OnFailure::Rollback),
            config.offline_policy == OfflinePolicy::CatchUp,
            label(HOOKS_LABEL) == Some("Helm"),
            label(GUARD_LABEL).is_some(),
            spec.get().contains("ServerSideApply"),
        ]
    }

    #[test]
    fn a_status_without_a_generation_of_its_own_shows_what_another_hub_has_rolled_out() {
        for (observed, expected) in [(Some(2), true), (None, true), (Some(1), false)] {
            let condition = json!({"type": "PlacementVerified", "status": "True", "reason": "R",
                "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z", "observedGeneration": observed});
            let status = json!({"conditions": [condition], "summary": {"total": 1}});
            let status = serde_json::from_value(status).unwrap();
            let defaults = Defaults::default().with_status(&status, Some(2));
            assert_eq!(defaults.is_rolled_out, expected, "{observed:?}");
        }
    }

    proptest! {
        #[test]
        fn a_field_wins_and_a_release_keeps_the_defaults_of_its_start(
            chosen in any::<[bool; 6]>(),
            (is_safe, was_safe, is_changed) in any::<(bool, bool, bool)>(),
        ) {
            let own = CHOICES.iter().zip(chosen).filter(|it| it.1);
            let mut annotations: BTreeMap<_, _> =
                own.map(|((key, value), _)| (format!("muster.dev/{key}"), (*value).to_owned())).collect();
            let compile = |annotations: &BTreeMap<_, _>, is_safe| {
                let options = SetOptions::default().with_annotations(Some(annotations)).unwrap();
                let template = to_raw_value(&json!({})).unwrap().into();
                let choices = if is_safe { Choices::SAFE } else { Choices::OCM };
                SetConfig::new(template, options, Some(annotations), &[], Defaults::new(choices, false)).unwrap()
            };
            let hash = compile(&annotations, was_safe).blueprint.hash();
            let revision = RevisionId::of(&if is_changed { [1; 32] } else { hash });
            let record = json!({"number": 1, "revision": revision, "state": "Complete", "first": 1,
                "manifests": revision, "safe": was_safe});
            annotations.insert(RELEASE_ANNOTATION.to_owned(), record.to_string());
            let config = compile(&annotations, is_safe);
            let expected = if is_changed { is_safe } else { was_safe };
            prop_assert_eq!(behaviour(&config), chosen.map(|is_own| expected && !is_own));
            prop_assert_eq!(config.blueprint.hash(), hash);
        }
    }
}
