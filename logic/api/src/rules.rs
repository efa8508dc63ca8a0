//! `rules.muster.dev/v1alpha1`: WatchRule and ClusterWatchRule, which are specific to muster.
//!
//! Users of a managed cluster create them to send resource changes to one of the agent's sinks.
//! They differ only in scope. A WatchRule selects objects in its own namespace. Each item of a
//! ClusterWatchRule selects either cluster-scoped objects or those in all namespaces.
//!
//! ```
//! use muster_api::rules::WatchRuleSpec;
//! use serde_json::json;
//!
//! let json = json!({"destination": "audit", "rules": [{"resources": ["configmaps"]}]});
//! let spec: WatchRuleSpec = serde_json::from_value(json)?;
//! assert!(spec.rules[0].operations.is_empty()); // all operations
//! # Ok::<(), serde_json::Error>(())
//! ```

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{null_as_default, schema};

/// Changes of objects in a namespace that go to a sink.
#[derive(CustomResource, JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "rules.muster.dev",
    version = "v1alpha1",
    kind = "WatchRule",
    plural = "watchrules",
    shortname = "wr",
    doc = "Selects objects in its namespace whose changes the agent hands to a sink.",
    schema = "disabled",
    namespaced,
    status = "WatchRuleStatus",
    derive = "PartialEq",
    derive = "Default",
    printcolumn = r#"{"name":"Destination","type":"string","description":"The sink","jsonPath":".spec.destination"}"#,
    printcolumn = r#"{"name":"Ready","type":"string","description":"Whether all selected resources are watched","jsonPath":".status.conditions[?(@.type==\"Ready\")].status"}"#,
    printcolumn = r#"{"name":"Reason","type":"string","description":"Reason of the Ready condition","jsonPath":".status.conditions[?(@.type==\"Ready\")].reason"}"#,
    printcolumn = r#"{"name":"Types","type":"integer","description":"Types that the rule selects","jsonPath":".status.types"}"#,
    printcolumn = r#"{"name":"Events","type":"integer","description":"Events for the sink since the agent started","jsonPath":".status.events"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("required" = ["destination", "rules"]))]
pub struct WatchRuleSpec {
    /// Name of the sink, from the agent's settings.
    #[serde(default)]
    #[schemars(length(min = 1, max = 253))]
    pub destination: String,

    /// The resources to watch. An event goes to the sink if any item matches.
    #[serde(default, deserialize_with = "null_as_default")]
    #[schemars(length(min = 1, max = 100), extend("x-kubernetes-list-type" = "atomic"))]
    pub rules: Vec<WatchRuleItem>,
}

/// Selects events; all of its fields must match.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("required" = ["resources"]))]
pub struct WatchRuleItem {
    /// The operations to report. If empty, all are reported.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 4), extend("x-kubernetes-list-type" = "atomic"))]
    pub operations: Vec<WatchOperation>,

    /// API groups; "" is the core group, "*" is every group. If it is empty, each resource is taken
    /// from the one group that serves it.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "schema::api_groups")]
    pub api_groups: Vec<String>,

    /// API versions; "*" is every served version. If empty, the preferred version is used.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "schema::api_versions")]
    pub api_versions: Vec<String>,

    /// Plural resource names; "*" is every resource that can be watched.
    #[serde(default, deserialize_with = "null_as_default")]
    #[schemars(schema_with = "schema::watched_resources")]
    pub resources: Vec<String>,

    /// Selects objects by label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::label_selector")]
    pub label_selector: Option<LabelSelector>,
}

/// Changes of objects anywhere in the cluster that go to a sink.
#[derive(CustomResource, JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "rules.muster.dev",
    version = "v1alpha1",
    kind = "ClusterWatchRule",
    plural = "clusterwatchrules",
    shortname = "cwr",
    doc = "Selects objects of the whole cluster, with or without a namespace, whose changes the agent hands to a sink.",
    schema = "disabled",
    status = "WatchRuleStatus",
    derive = "PartialEq",
    derive = "Default",
    printcolumn = r#"{"name":"Destination","type":"string","description":"The sink","jsonPath":".spec.destination"}"#,
    printcolumn = r#"{"name":"Ready","type":"string","description":"Whether all selected resources are watched","jsonPath":".status.conditions[?(@.type==\"Ready\")].status"}"#,
    printcolumn = r#"{"name":"Reason","type":"string","description":"Reason of the Ready condition","jsonPath":".status.conditions[?(@.type==\"Ready\")].reason"}"#,
    printcolumn = r#"{"name":"Types","type":"integer","description":"Types that the rule selects","jsonPath":".status.types"}"#,
    printcolumn = r#"{"name":"Events","type":"integer","description":"Events for the sink since the agent started","jsonPath":".status.events"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("required" = ["destination", "rules"]))]
pub struct ClusterWatchRuleSpec {
    /// Name of the sink, from the agent's settings.
    #[serde(default)]
    #[schemars(length(min = 1, max = 253))]
    pub destination: String,

    /// The resources to watch. An event goes to the sink if any item matches.
    #[serde(default, deserialize_with = "null_as_default")]
    #[schemars(length(min = 1, max = 100), extend("x-kubernetes-list-type" = "atomic"))]
    pub rules: Vec<ClusterWatchRuleItem>,
}

/// Selects events in the whole cluster; all of its fields must match.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("required" = ["resources", "scope"]))]
pub struct ClusterWatchRuleItem {
    /// Cluster selects cluster-scoped objects. Namespaced selects objects in all namespaces.
    pub scope: WatchScope,

    /// The resources and operations to select.
    #[serde(flatten)]
    pub item: WatchRuleItem,
}

string_enum! {
    /// A kind of change.
    pub enum WatchOperation {
        /// The object is new.
        Create = "CREATE",
        /// The object has changed.
        Update = "UPDATE",
        /// The object was deleted or is terminating.
        Delete = "DELETE",
        /// All operations.
        All = "*",
    }
}

string_enum! {
    /// Which objects of the cluster an item selects.
    pub enum WatchScope {
        /// Cluster-scoped objects.
        Cluster = "Cluster",
        /// Objects in all namespaces.
        Namespaced = "Namespaced",
    }
}

/// The observed state of a WatchRule or ClusterWatchRule.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WatchRuleStatus {
    /// The generation of the rule that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Conditions: Ready.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,

    /// Served types that the rule selects; a type in two versions counts twice.
    #[serde(default)]
    pub types: i64,

    /// The watches that serve the rule.
    #[serde(default)]
    pub watches: WatchCounts,

    /// The first ten resources of the rule that cannot be watched.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub unresolved: Vec<UnresolvedResource>,

    /// Events for the sink since the agent started.
    #[serde(default)]
    pub events: i64,

    /// The time of the last event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::date_time")]
    pub last_event_time: Option<Time>,
}

impl WatchRuleStatus {
    /// Maximum length of [`WatchRuleStatus::unresolved`].
    pub const MAX_UNRESOLVED: usize = 10;
}

/// How many watches serve a rule.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WatchCounts {
    /// Watches that the rule needs.
    pub total: i64,
    /// Watches that have completed their first list.
    pub synced: i64,
}

/// A resource of a rule that is not watched.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnresolvedResource {
    /// The resource as the rule names it.
    pub resource: String,
    /// The machine-readable reason.
    pub reason: String,
    /// A human-readable explanation with a hint.
    #[serde(default)]
    pub message: String,
}
