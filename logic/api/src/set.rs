//! `work.open-cluster-management.io/v1alpha1`: ManifestWorkReplicaSet.
//!
//! ```
//! use muster_api::set::ManifestWorkReplicaSetSpec;
//! use serde_json::json;
//!
//! let json = json!({"manifestWorkTemplate": {}, "placementRefs": [{"name": "edge"}]});
//! let spec: ManifestWorkReplicaSetSpec = serde_json::from_value(json)?;
//! assert_eq!(spec.placement_refs[0].rollout_strategy.type_.as_str(), "All");
//! # Ok::<(), serde_json::Error>(())
//! ```
//!
//! Each of muster's [options](crate::set_options) can also be an annotation:
//!
//! ```
//! use muster_api::set::SetOptions;
//! use muster_api::set_options::OnFailure;
//!
//! let annotations = [("muster.dev/onFailure".to_owned(), "Rollback".to_owned())].into();
//! let options = SetOptions::default().with_annotations(Some(&annotations))?;
//! assert_eq!(options.on_failure, Some(OnFailure::Rollback));
//! # Ok::<(), muster_api::set_options::AnnotationError>(())
//! ```

use std::collections::BTreeMap;

use crate::null_as_default;
use crate::replicaset::{
    CascadeDeletionPolicy, LocalPlacementReference, ManifestWorkReplicaSetStatus,
};
use crate::set_options::{
    AdoptionPolicy, AnnotationError, Gate, HealthCheck, Hooks, MassRemoval, OfflinePolicy,
    OnFailure, Override, RollbackOrder, SecretRef, SizedStage, or_annotation,
};
use crate::work::ManifestWorkSpec;
use crate::work::UpdateStrategy;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One work for each cluster of one or more placements.
#[derive(CustomResource, JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "work.open-cluster-management.io",
    version = "v1alpha1",
    kind = "ManifestWorkReplicaSet",
    plural = "manifestworkreplicasets",
    shortname = "mwrs",
    doc = "Gives every cluster that its placements select a ManifestWork made from a template, keeps these works up to date as template and placements change, and sums up their status.",
    schema = "disabled",
    namespaced,
    status = "ManifestWorkReplicaSetStatus",
    derive = "PartialEq",
    derive = "Default",
    attr = "cfg_attr(all(), serde(default))",
    printcolumn = r#"{"name":"Placement","type":"string","description":"Reason of the PlacementVerified condition","jsonPath":".status.conditions[?(@.type==\"PlacementVerified\")].reason"}"#,
    printcolumn = r#"{"name":"Found","type":"string","description":"Whether clusters were found","jsonPath":".status.conditions[?(@.type==\"PlacementVerified\")].status"}"#,
    printcolumn = r#"{"name":"ManifestWorks","type":"string","description":"Reason of the ManifestworkApplied condition","jsonPath":".status.conditions[?(@.type==\"ManifestworkApplied\")].reason"}"#,
    printcolumn = r#"{"name":"Applied","type":"string","description":"Whether all works are applied","jsonPath":".status.conditions[?(@.type==\"ManifestworkApplied\")].status"}"#,
    printcolumn = r#"{"name":"Status","type":"string","description":"Phase of the rollout","jsonPath":".status.phase"}"#,
    printcolumn = r#"{"name":"Ready","type":"string","description":"Summary of the rollout","jsonPath":".status.message"}"#,
    printcolumn = r#"{"name":"Total","type":"integer","description":"Works","jsonPath":".status.summary.total","priority":1}"#,
    printcolumn = r#"{"name":"Available","type":"integer","description":"Works that are available","jsonPath":".status.summary.available","priority":1}"#,
    printcolumn = r#"{"name":"Progressing","type":"integer","description":"Works in progress","jsonPath":".status.summary.progressing","priority":1}"#,
    printcolumn = r#"{"name":"Degraded","type":"integer","description":"Works that are degraded","jsonPath":".status.summary.degraded","priority":1}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp","priority":1}"#
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("required" = ["placementRefs", "cascadeDeletionPolicy"]))]
pub struct ManifestWorkReplicaSetSpec {
    /// Spec of the work that each cluster gets.
    #[serde(default)]
    pub manifest_work_template: ManifestWorkSpec,

    /// The placements, in the namespace of this object, whose clusters get a work.
    #[serde(default, deserialize_with = "null_as_default")]
    #[schemars(length(min = 1), extend("x-kubernetes-list-type" = "atomic"))]
    pub placement_refs: Vec<LocalPlacementReference>,

    /// Whether deletion of this object waits until its works are gone (Foreground) or not
    /// (Background).
    #[serde(default)]
    #[schemars(extend("x-default" = "Background"))]
    pub cascade_deletion_policy: CascadeDeletionPolicy,

    /// The additions of muster.
    #[serde(flatten)]
    pub options: SetOptions,
}

/// What a set asks for beyond OCM's behaviour. All absent means nothing.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SetOptions {
    /// When a cluster has succeeded: with Applied once its objects exist, with WellKnown once they
    /// are healthy. The default is a setting of the hub. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,

    /// What happens when more clusters fail than maxFailures allows. With Wait, the rollout waits
    /// for them to recover. Defaults to Rollback. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["Stop", "Rollback", "Wait"]))]
    pub on_failure: Option<OnFailure>,

    /// The order of a rollback. Defaults to Reverse. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_order: Option<RollbackOrder>,

    /// What a rollout does about a cluster whose agent is offline. With CatchUp it goes on, and the
    /// cluster follows when it returns. With CatchUpIfNotStarted, a cluster that goes offline
    /// during its turn keeps its deadline. Defaults to CatchUp. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offline_policy: Option<OfflinePolicy>,

    /// Whether objects that exist and belong to no work are taken over. By default they are, unless
    /// that would replace a value of another writer in an object without its own update strategy.
    /// Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adoption_policy: Option<AdoptionPolicy>,

    /// Conditions for moving on from one decision group to the next. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub gates: Option<Vec<Gate>>,

    /// With the strategy All, whether an update goes to one cluster, then to a tenth of them, and
    /// then to the rest. `muster apply` turns it on. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growing_waves: Option<bool>,

    /// Stages that have a number or a share of the clusters, in order. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub sized_stages: Option<Vec<SizedStage>>,

    /// Whether variables such as `${cluster.name}` in the template are replaced. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub substitute: Option<bool>,

    /// Patches of the manifests for some of the clusters, applied in order. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
    pub overrides: Option<Vec<Override>>,

    /// The update strategy of the manifests that have none in manifestConfigs. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update_strategy: Option<UpdateStrategy>,

    /// With Helm, manifests with the annotation `helm.sh/hook` run in their order around the
    /// others. Defaults to Helm. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hooks: Option<Hooks>,

    /// Further manifests, for applications that do not fit into one work: the names of
    /// ControllerRevisions in this namespace whose data is `{"manifests": [...]}`. Each becomes a
    /// work of its own, in order, after the template's. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 160), extend("x-kubernetes-list-type" = "atomic"))]
    pub parts: Option<Vec<String>>,

    /// The sets that must be healthy in a cluster before this set is written there: NAME in this
    /// namespace, or NAMESPACE/NAME. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub depends_on: Option<Vec<String>>,

    /// When a removal from many clusters waits. The defaults are settings of the hub. Not in
    /// upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mass_removal: Option<MassRemoval>,

    /// Whether data is deleted only with a consent that names it. The default is a setting of the
    /// hub. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protect_data: Option<bool>,

    /// Whether objects that existed before the set become its own, and go with it. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub take_over: Option<bool>,

    /// Secrets in this namespace whose data goes into Secrets among the manifests. A change of one
    /// is a new revision. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "atomic"))]
    pub secret_refs: Option<Vec<SecretRef>>,

    /// For each of those Secrets, the hub's copy of the value to roll out. It is only an annotation.
    #[serde(skip)]
    pub secret_snapshots: Option<BTreeMap<String, String>>,
}

impl SetOptions {
    /// Fills the absent fields from a set's annotations.
    ///
    /// # Errors
    ///
    /// Fails if one of these annotations has the wrong type.
    pub fn with_annotations(
        self,
        annotations: Option<&BTreeMap<String, String>>,
    ) -> Result<Self, AnnotationError> {
        let Some(all) = annotations else {
            return Ok(self);
        };
        Ok(Self {
            health_check: or_annotation(self.health_check, "healthCheck", all)?,
            on_failure: or_annotation(self.on_failure, "onFailure", all)?,
            rollback_order: or_annotation(self.rollback_order, "rollbackOrder", all)?,
            offline_policy: or_annotation(self.offline_policy, "offlinePolicy", all)?,
            adoption_policy: or_annotation(self.adoption_policy, "adoptionPolicy", all)?,
            gates: or_annotation(self.gates, "gates", all)?,
            growing_waves: or_annotation(self.growing_waves, "growingWaves", all)?,
            sized_stages: or_annotation(self.sized_stages, "sizedStages", all)?,
            substitute: or_annotation(self.substitute, "substitute", all)?,
            overrides: or_annotation(self.overrides, "overrides", all)?,
            update_strategy: or_annotation(self.update_strategy, "updateStrategy", all)?,
            hooks: or_annotation(self.hooks, "hooks", all)?,
            parts: or_annotation(self.parts, "parts", all)?,
            depends_on: or_annotation(self.depends_on, "dependsOn", all)?,
            mass_removal: or_annotation(self.mass_removal, "massRemoval", all)?,
            protect_data: or_annotation(self.protect_data, "protectData", all)?,
            take_over: or_annotation(self.take_over, "takeOver", all)?,
            secret_refs: or_annotation(self.secret_refs, "secretRefs", all)?,
            secret_snapshots: or_annotation(self.secret_snapshots, "secretSnapshots", all)?,
        })
    }
}
