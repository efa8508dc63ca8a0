//! `work.open-cluster-management.io/v1`: ManifestWork and AppliedManifestWork.
//!
//! ```
//! use muster_api::work::{Manifest, ManifestWork, ManifestWorkSpec};
//! use serde_json::json;
//!
//! let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "web"}});
//! let mut work = ManifestWork::new("web", ManifestWorkSpec::default());
//! work.metadata.namespace = Some("edge-1".into()); // the target cluster
//! work.spec.workload.manifests.push(Manifest::from_value(&namespace)?);
//! assert_eq!(work.spec.workload.manifests[0].to_value()?, namespace);
//! # Ok::<(), serde_json::Error>(())
//! ```

mod applied;
mod manifest;
mod raw;
mod size;
mod spec;
mod status;

pub use applied::{
    AppliedManifestResourceMeta, AppliedManifestWork, AppliedManifestWorkSpec,
    AppliedManifestWorkStatus,
};
pub use manifest::Manifest;
pub use raw::RawManifestWork;
#[doc(hidden)]
pub use size::{MAX_OBJECT_BYTES, size_limit};
pub use spec::{
    ConditionRule, ConditionRuleType, DeleteOption, DeletePropagationPolicyType, FeedBackType,
    FeedbackRule, FeedbackScrapeType, IgnoreField, IgnoreFieldsCondition, JsonPath,
    ManifestConfigOption, ManifestWork, ManifestWorkExecutor, ManifestWorkExecutorSubject,
    ManifestWorkExecutorSubjectType, ManifestWorkSpec, ManifestWorkSubjectServiceAccount,
    ManifestsTemplate, OrphaningRule, ResourceIdentifier, SelectivelyOrphan, ServerSideApplyConfig,
    UpdateStrategy, UpdateStrategyType,
};
pub use status::{
    FeedbackValue, FieldValue, ManifestCondition, ManifestResourceMeta, ManifestResourceStatus,
    ManifestWorkStatus, StatusFeedbackResult, ValueType,
};
