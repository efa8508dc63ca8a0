//! The options of a set, checked and compiled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_api::replicaset::LocalPlacementReference;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set::SetOptions;
use muster_api::set_options::{
    AdoptionPolicy, AnnotationError, HealthCheck, Hooks, MassRemoval, OfflinePolicy, OnFailure,
    RollbackOrder,
};
use muster_api::work::UpdateStrategyType;
use muster_apimachinery::go_duration;
use muster_contract::annotations::{
    ADOPTION_POLICY_LABEL, GUARD_LABEL, HOOKS_LABEL, PROTECT_DATA_LABEL, TAKE_OVER_LABEL,
};
use muster_work::apply::{raw_spec_hash, spec_hash};
use serde_json::value::RawValue;

use super::defaults::{Choices, Defaults, WAIT_ON_FAILURE};
use super::dependencies::MAX_DEPENDENCIES;
use super::inputs::PlacementRef;
use super::removal::rules::RemovalRules;
use super::takeover;
use crate::blueprint::{
    Additions, Blueprint, BlueprintError, RESTARTED_ANNOTATION, Variations, is_name,
};
use crate::release::RevisionId;
use crate::rollout::{GateError, Gates, SizedStageError, SizedStages, Strategy};

/// An invalid option. The message starts with its field or annotation.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// An annotation has the wrong type.
    #[error(transparent)]
    Annotation(#[from] AnnotationError),
    /// A field has a value that is not in its list.
    #[error("{0}: expected one of {list}, found {2:?}", list = .1.join(", "))]
    Value(&'static str, &'static [&'static str], String),
    /// The delay of a mass removal is not a duration.
    #[error("massRemoval.delay: {0}")]
    Delay(#[from] go_duration::ParseError),
    /// There are too many dependencies.
    #[error("dependsOn: more than {MAX_DEPENDENCIES} sets")]
    Dependencies,
    /// A gate is invalid.
    #[error(transparent)]
    Gate(#[from] GateError),
    /// A stage is invalid.
    #[error(transparent)]
    Stage(#[from] SizedStageError),
    /// A variable or override is invalid.
    #[error(transparent)]
    Blueprint(#[from] BlueprintError),
}

/// What the spec and the annotations of a set ask for, apart from its placements.
#[derive(Debug)]
pub struct SetConfig {
    /// Makes the specs of its works.
    pub blueprint: Arc<Blueprint>,
    /// Whether its works report their health.
    pub checks_health: bool,
    /// The defaults of its release.
    pub choices: &'static Choices,
    /// Its gates.
    pub gates: Gates,
    /// Its `growingWaves`.
    pub has_growing_waves: bool,
    /// Its `sizedStages`.
    pub sized_stages: SizedStages,
    /// `None` waits for failed clusters, as OCM does.
    pub on_failure: Option<OnFailure>,
    /// The order of a rollback.
    pub rollback_order: RollbackOrder,
    /// What its rollouts do about clusters that are offline.
    pub offline_policy: OfflinePolicy,
    /// The labels that its works get in addition to its own.
    pub labels: BTreeMap<String, String>,
    /// Its `protectData`. `None` leaves that to the hub.
    pub protects_data: Option<bool>,
    /// The sets that it depends on, as it has written them.
    pub depends_on: Vec<String>,
    mass_removal: MassRemoval,
    removal_delay: Option<Duration>,
}

impl SetConfig {
    /// Parses the set's references, whose strategies depend on `onFailure`.
    pub fn placements(&self, references: &[LocalPlacementReference]) -> Vec<PlacementRef> {
        if self.on_failure.is_some() {
            PlacementRef::read_with(references, Strategy::read_guarded)
        } else {
            PlacementRef::read_all(references)
        }
    }

    /// Returns the configuration of a set that has an invalid option. It has the valid ones that its
    /// rollbacks need.
    pub(crate) fn refused(
        template: &Arc<RawValue>,
        options: &SetOptions,
        annotations: Option<&BTreeMap<String, String>>,
        defaults: Defaults,
    ) -> Self {
        let mut needed = SetOptions::default();
        needed.adoption_policy.clone_from(&options.adoption_policy);
        needed.health_check.clone_from(&options.health_check);
        needed.hooks.clone_from(&options.hooks);
        needed.offline_policy.clone_from(&options.offline_policy);
        needed.on_failure.clone_from(&options.on_failure);
        needed.rollback_order.clone_from(&options.rollback_order);
        needed.protect_data = options.protect_data;
        let compile =
            |options| Self::new(Arc::clone(template), options, annotations, &[], defaults);
        let compiled = compile(needed).or_else(|_| compile(SetOptions::default()));
        compiled.expect("a set without options is valid")
    }

    /// Compiles the options of a set, which already include its annotations. Parsing CEL takes
    /// milliseconds.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid option.
    pub fn new(
        template: Arc<RawValue>,
        mut options: SetOptions,
        annotations: Option<&BTreeMap<String, String>>,
        placements: &[LocalPlacementReference],
        defaults: Defaults,
    ) -> Result<Self, ConfigError> {
        check_values(&options)?;
        if takeover::has_ended(&template, &options, annotations) {
            options.take_over = None;
        }
        let variations = variations(&options, annotations);
        let revision = || variations.revision_hash(raw_spec_hash(Some(&template)));
        let choices = defaults.choices_for(annotations, || RevisionId::of(&revision()));
        choices.fill(&mut options, annotations);
        let checks_health = (options.health_check.as_ref())
            .map_or(defaults.checks_health, |it| *it == HealthCheck::WellKnown);
        let additions = Additions {
            checks_health,
            forces_apply: choices.forces_apply,
        };
        let is_guarded = choices.keeps_foreign_values
            && options.adoption_policy.is_none()
            && options.take_over != Some(true);
        let placements: Vec<_> = placements.iter().map(|it| &*it.name).collect();
        let labels = [
            (
                ADOPTION_POLICY_LABEL,
                options.adoption_policy.as_ref().map(AdoptionPolicy::as_str),
            ),
            (GUARD_LABEL, is_guarded.then_some("true")),
            (HOOKS_LABEL, options.hooks.as_ref().map(Hooks::as_str)),
            (PROTECT_DATA_LABEL, options.protect_data.map(label_value)),
            (TAKE_OVER_LABEL, options.take_over.map(label_value)),
        ];
        let depends_on = options.depends_on.clone().unwrap_or_default();
        if depends_on.len() > MAX_DEPENDENCIES {
            return Err(ConfigError::Dependencies);
        }
        let mass_removal = options.mass_removal.clone().unwrap_or_default();
        Ok(Self {
            blueprint: Arc::new(Blueprint::new(template, variations, additions)?),
            checks_health,
            choices,
            gates: Gates::read(options.gates.as_deref().unwrap_or_default(), &placements)?,
            has_growing_waves: options.growing_waves == Some(true),
            sized_stages: SizedStages::read(options.sized_stages.as_deref().unwrap_or_default())?,
            labels: labels
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())))
                .collect(),
            protects_data: options.protect_data,
            depends_on,
            removal_delay: mass_removal
                .delay
                .as_deref()
                .map(go_duration::parse)
                .transpose()?,
            mass_removal,
            on_failure: (options.on_failure).filter(|it| it.as_str() != WAIT_ON_FAILURE),
            offline_policy: options.offline_policy.unwrap_or_default(),
            rollback_order: options.rollback_order.unwrap_or_default(),
        })
    }

    /// Returns whether the set says for itself how its removals wait.
    pub(super) fn has_own_brake(&self) -> bool {
        self.mass_removal != MassRemoval::default()
    }

    /// Returns the hub's rules for removals with the set's own on top.
    pub fn removal_rules(&self, hub: RemovalRules) -> RemovalRules {
        let own = &self.mass_removal;
        RemovalRules {
            settle: hub.settle,
            min_clusters: own.min_clusters.unwrap_or(hub.min_clusters),
            percent: own.percent.unwrap_or(hub.percent),
            delay: self.removal_delay.unwrap_or(hub.delay),
            needs_approval: own.require_approval.unwrap_or(hub.needs_approval),
        }
    }

    /// Like [`Self::new`], for a client that has the whole set and does not know the hub's settings.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid option.
    pub fn of(set: &ManifestWorkReplicaSet) -> Result<Self, ConfigError> {
        let template = serde_json::value::to_raw_value(&set.spec.manifest_work_template);
        let template = template.map_err(BlueprintError::from)?.into();
        let annotations = set.metadata.annotations.as_ref();
        Self::new(
            template,
            options(set)?,
            annotations,
            &set.spec.placement_refs,
            Defaults::of_last_release(annotations),
        )
    }
}

fn check_values(options: &SetOptions) -> Result<(), ConfigError> {
    for (field, known, value) in [
        (
            "healthCheck",
            HealthCheck::KNOWN,
            options.health_check.as_ref().map(HealthCheck::as_str),
        ),
        (
            "onFailure",
            &["Stop", "Rollback", WAIT_ON_FAILURE],
            options.on_failure.as_ref().map(OnFailure::as_str),
        ),
        (
            "rollbackOrder",
            RollbackOrder::KNOWN,
            options.rollback_order.as_ref().map(RollbackOrder::as_str),
        ),
        (
            "offlinePolicy",
            OfflinePolicy::KNOWN,
            options.offline_policy.as_ref().map(OfflinePolicy::as_str),
        ),
        (
            "adoptionPolicy",
            AdoptionPolicy::KNOWN,
            options.adoption_policy.as_ref().map(AdoptionPolicy::as_str),
        ),
        (
            "hooks",
            Hooks::KNOWN,
            options.hooks.as_ref().map(Hooks::as_str),
        ),
        (
            "updateStrategy.type",
            UpdateStrategyType::KNOWN,
            options.update_strategy.as_ref().map(|it| it.type_.as_str()),
        ),
    ] {
        if let Some(value) = value.filter(|value| !known.contains(value)) {
            return Err(ConfigError::Value(field, known, value.to_owned()));
        }
    }
    Ok(())
}

const fn label_value(is_on: bool) -> &'static str {
    if is_on { "true" } else { "false" }
}

fn options(set: &ManifestWorkReplicaSet) -> Result<SetOptions, AnnotationError> {
    set.spec
        .options
        .clone()
        .with_annotations(set.metadata.annotations.as_ref())
}

/// Returns the `dependsOn` of a set. Invalid annotations count as absent.
pub fn depends_on(set: &ManifestWorkReplicaSet) -> Vec<String> {
    (options(set).ok().and_then(|it| it.depends_on)).unwrap_or_default()
}

fn variations(options: &SetOptions, annotations: Option<&BTreeMap<String, String>>) -> Variations {
    let secret_refs = options.secret_refs.clone().unwrap_or_default();
    let mut secret_snapshots = options.secret_snapshots.clone().unwrap_or_default();
    secret_snapshots.retain(|secret, snapshot| {
        is_name(snapshot) && secret_refs.iter().any(|it| it.name == *secret)
    });
    Variations {
        secret_refs,
        secret_snapshots,
        substitute: options.substitute.unwrap_or_default(),
        overrides: options.overrides.clone().unwrap_or_default(),
        update_strategy: options.update_strategy.clone(),
        parts: options.parts.clone().unwrap_or_default(),
        restarted_at: annotations.and_then(|it| it.get(RESTARTED_ANNOTATION).cloned()),
    }
}

/// Returns the hash of a set's current revision. Invalid annotations count as absent.
///
/// # Errors
///
/// Fails if a manifest is not valid JSON.
pub fn revision_hash(set: &ManifestWorkReplicaSet) -> serde_json::Result<[u8; 32]> {
    let template = spec_hash(&set.spec.manifest_work_template)?;
    Ok(variations_of(set).revision_hash(template))
}

/// Returns the hash of a set's revision without its restart and its values of Secrets.
///
/// # Errors
///
/// Fails if a manifest is not valid JSON.
pub fn manifests_hash(set: &ManifestWorkReplicaSet) -> serde_json::Result<[u8; 32]> {
    let template = spec_hash(&set.spec.manifest_work_template)?;
    Ok(variations_of(set).manifests_hash(template))
}

/// Returns the [hash of what a user has written](Variations::written_hash) into a set.
///
/// # Errors
///
/// Fails if a manifest is not valid JSON.
pub fn written_hash(set: &ManifestWorkReplicaSet) -> serde_json::Result<[u8; 32]> {
    let template = spec_hash(&set.spec.manifest_work_template)?;
    Ok(variations_of(set).written_hash(template))
}

fn variations_of(set: &ManifestWorkReplicaSet) -> Variations {
    let annotations = set.metadata.annotations.as_ref();
    variations(&options(set).unwrap_or_default(), annotations)
}
