//! The options of a set, checked and compiled.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::constants::ADOPTION_POLICY_LABEL;
use muster_api::replicaset::{LocalPlacementReference, ManifestWorkReplicaSet};
use muster_api::set_options::{
    AdoptionPolicy, AnnotationError, HealthCheck, OnFailure, RollbackOrder, SetOptions,
};
use serde_json::value::RawValue;

use crate::apply::spec_hash;
use crate::blueprint::{Blueprint, BlueprintError, Variations};
use crate::rollout::{GateError, Gates};

/// An invalid option. The message starts with its field or annotation.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// An annotation has the wrong type.
    #[error(transparent)]
    Annotation(#[from] AnnotationError),
    /// A field has a value that is not in its list.
    #[error("{0}: expected one of {list}, found {2:?}", list = .1.join(", "))]
    Value(&'static str, &'static [&'static str], String),
    /// A gate is invalid.
    #[error(transparent)]
    Gate(#[from] GateError),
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
    /// Its gates.
    pub gates: Gates,
    /// `None` waits for failed clusters, as OCM does.
    pub on_failure: Option<OnFailure>,
    /// The order of a rollback.
    pub rollback_order: RollbackOrder,
    /// The labels that its works get in addition to its own.
    pub labels: BTreeMap<String, String>,
}

impl SetConfig {
    /// Returns the configuration of a set without options.
    pub fn plain(template: Arc<RawValue>) -> Self {
        Self {
            blueprint: Arc::new(Blueprint::plain(template)),
            checks_health: false,
            gates: Gates::default(),
            on_failure: None,
            rollback_order: RollbackOrder::default(),
            labels: BTreeMap::new(),
        }
    }

    /// Compiles the options of a set, which already include its annotations. `checks_health` is the
    /// hub's default. Parsing CEL takes milliseconds.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid option.
    pub fn new(
        template: Arc<RawValue>,
        options: SetOptions,
        placements: &[LocalPlacementReference],
        checks_health: bool,
    ) -> Result<Self, ConfigError> {
        for (field, known, value) in [
            (
                "healthCheck",
                HealthCheck::KNOWN,
                options.health_check.as_ref().map(HealthCheck::as_str),
            ),
            (
                "onFailure",
                OnFailure::KNOWN,
                options.on_failure.as_ref().map(OnFailure::as_str),
            ),
            (
                "rollbackOrder",
                RollbackOrder::KNOWN,
                options.rollback_order.as_ref().map(RollbackOrder::as_str),
            ),
            (
                "adoptionPolicy",
                AdoptionPolicy::KNOWN,
                options.adoption_policy.as_ref().map(AdoptionPolicy::as_str),
            ),
        ] {
            if let Some(value) = value.filter(|value| !known.contains(value)) {
                return Err(ConfigError::Value(field, known, value.to_owned()));
            }
        }
        let checks_health = options
            .health_check
            .as_ref()
            .map_or(checks_health, |it| *it == HealthCheck::WellKnown);
        let placements: Vec<_> = placements.iter().map(|it| &*it.name).collect();
        let adoption = options.adoption_policy.iter();
        Ok(Self {
            blueprint: Arc::new(Blueprint::new(
                template,
                variations(&options),
                checks_health,
            )?),
            checks_health,
            gates: Gates::read(options.gates.as_deref().unwrap_or_default(), &placements)?,
            labels: adoption
                .map(|it| (ADOPTION_POLICY_LABEL.to_owned(), it.to_string()))
                .collect(),
            on_failure: options.on_failure,
            rollback_order: options.rollback_order.unwrap_or_default(),
        })
    }

    /// Like [`Self::new`], for a client that has the whole set and does not know the hub's default.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid option.
    pub fn of(set: &ManifestWorkReplicaSet) -> Result<Self, ConfigError> {
        let template = serde_json::value::to_raw_value(&set.spec.manifest_work_template);
        let template = template.map_err(BlueprintError::from)?.into();
        Self::new(template, options(set)?, &set.spec.placement_refs, false)
    }
}

fn options(set: &ManifestWorkReplicaSet) -> Result<SetOptions, AnnotationError> {
    set.spec
        .options
        .clone()
        .with_annotations(set.metadata.annotations.as_ref())
}

fn variations(options: &SetOptions) -> Variations {
    Variations {
        substitute: options.substitute.unwrap_or_default(),
        overrides: options.overrides.clone().unwrap_or_default(),
    }
}

/// Returns the hash of a set's current revision. Invalid annotations count as absent.
///
/// # Errors
///
/// Fails if a manifest is not valid JSON.
pub fn revision_hash(set: &ManifestWorkReplicaSet) -> serde_json::Result<[u8; 32]> {
    let template = spec_hash(&set.spec.manifest_work_template)?;
    Ok(variations(&options(set).unwrap_or_default()).revision_hash(template))
}
