//! The definition of a ManifestWorkReplicaSet, which the current and the deprecated type share.

/// Defines `ManifestWorkReplicaSet` and its spec, with the `SetOptions` that are in scope.
macro_rules! replica_set {
    ($(#[$attribute:meta])*) => {
        use kube::CustomResource;
        use schemars::JsonSchema;
        use serde::{Deserialize, Serialize};
        use $crate::null_as_default;
        use $crate::replicaset::{
            CascadeDeletionPolicy, LocalPlacementReference, ManifestWorkReplicaSetStatus,
        };
        use $crate::work::ManifestWorkSpec;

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
        $(#[$attribute])*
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
    };
}
