//! Partial views of hub objects. They decode and keep only what the actors need.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::hash::BuildHasher;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::constants as names;
use muster_api::null_as_default;
use muster_api::work::{
    FieldValue, ManifestResourceMeta, ManifestWork, ManifestWorkSpec, RawManifestWork,
    StatusFeedbackResult,
};
use muster_apimachinery::interner::Interner;
use muster_contract::extensions;
use muster_contract::safeguard::{self, Safeguard};
use muster_contract::wanted::ObjectHash;
use muster_fleet::blueprint::Stamp;
use muster_fleet::departures::is_unanswered;
use muster_fleet::replicaset::{Report, ResourceKey, Value, WorkFacts, WorkKey};
use muster_inspect::explain::{work_problem, work_unjudged, work_unsupported, work_wait};
use muster_work::apply::raw_spec_hash;
use muster_work::feedback::is_truncated;
use muster_work::health::by_feedback;
use serde::Deserialize;
use serde_json::value::RawValue;
use tracing::warn;

/// The hash of a work spec. All zeros if it cannot be parsed.
type SpecHash = [u8; 32];

/// A ManifestWork with its spec, or only the [outline](muster_contract::outline) of that, as JSON text.
#[derive(Debug, Clone, Deserialize, kube::Resource)]
#[resource(inherit = "ManifestWork")]
#[serde(from = "RawManifestWork")]
pub(super) struct WorkView {
    pub(super) metadata: ObjectMeta,
    spec: Option<Box<RawValue>>,
    pub(super) status: StatusView,
}

impl From<RawManifestWork> for WorkView {
    /// A malformed status counts as none, so that it affects only its own work.
    fn from(
        RawManifestWork {
            metadata,
            spec,
            status,
        }: RawManifestWork,
    ) -> Self {
        let json = status.as_deref().map_or("{}", RawValue::get);
        let status = serde_json::from_str(json).unwrap_or_else(|error| {
            warn!(work = %ObjectName::from_meta(&metadata), %error, "failed to parse a status, ignoring it");
            StatusView::default()
        });
        Self {
            metadata,
            spec,
            status,
        }
    }
}

/// A work's status without the conditions of its manifests, which are most of it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct StatusView {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) conditions: Vec<Condition>,
    resource_status: ResourcesView,
}

impl StatusView {
    /// Adds the conditions that muster's agent would report for the workloads, and takes the values that
    /// those follow from. Returns whether there are workloads.
    fn judge_by_feedback(&mut self, spec: &str) -> bool {
        let mut all = Vec::new();
        for manifest in &mut self.resource_status.manifests {
            let (meta, values) = (
                &manifest.resource_meta,
                &mut manifest.status_feedback.values,
            );
            all.extend(by_feedback::judge(meta, values, spec).map(|it| (&*meta, it)));
            values.retain(|it| !it.name.starts_with(by_feedback::PREFIX));
        }
        by_feedback::summarize(&all, &mut self.conditions);
        !all.is_empty()
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
struct ResourcesView {
    #[serde(default, deserialize_with = "null_as_default")]
    manifests: Vec<ManifestView>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestView {
    #[serde(default)]
    resource_meta: ManifestResourceMeta,
    #[serde(default)]
    status_feedback: StatusFeedbackResult,
}

impl WorkView {
    /// Returns `deleteOption.ttlSecondsAfterFinished`, which matters only for a finished work.
    pub(super) fn ttl_seconds(&self) -> Option<i64> {
        muster_api::conditions::find(self.conditions(), names::WORK_COMPLETE)?;
        let spec: ManifestWorkSpec = serde_json::from_str(self.spec.as_ref()?.get()).ok()?;
        spec.delete_option?.ttl_seconds_after_finished
    }

    /// Returns the conditions of the work.
    pub(super) fn conditions(&self) -> &[Condition] {
        &self.status.conditions
    }
}

/// The namespace and name of an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ObjectName {
    pub namespace: String,
    pub name: String,
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl ObjectName {
    /// Reads the namespace and name. An API server always sets both; they default to empty.
    pub(super) fn from_meta(metadata: &ObjectMeta) -> Self {
        Self {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
        }
    }
}

/// A work that belongs to a replica set, reduced to facts.
#[derive(Debug, Clone)]
pub(super) struct OwnedWork {
    /// Value of the owner label.
    pub(super) owner: String,
    pub(super) key: WorkKey,
    pub(super) facts: WorkFacts,
    /// Whether the work is terminating and no agent has responded.
    pub(super) deletion_pending: bool,
}

impl OwnedWork {
    /// Returns the facts of `work`, or only its key if it belongs to no replica set.
    pub(super) fn new(work: WorkView) -> Result<Self, WorkKey> {
        Self::with_hash(work, |_, spec| raw_spec_hash(spec))
    }

    fn with_hash(
        mut work: WorkView,
        hash: impl FnOnce(&WorkKey, Option<&RawValue>) -> SpecHash,
    ) -> Result<Self, WorkKey> {
        let key = work_key(&work.metadata);
        let deletion_pending = is_unanswered(&work.metadata, &work.status.conditions);
        let (none, meta) = (BTreeMap::new(), &work.metadata);
        let labels = meta.labels.as_ref().unwrap_or(&none);
        let owner = labels.get(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY);
        let Some(owner) = owner.cloned() else {
            return Err(key);
        };
        let generation = meta.generation.unwrap_or_default();
        let origin = Stamp::origin(meta.annotations.as_ref(), hash(&key, work.spec.as_deref()));
        let spec = work.spec.as_deref().map_or("", RawValue::get);
        let safeguard = meta.annotations.as_ref().and_then(Safeguard::read);
        let (conditions, resources) = (&work.status.conditions, &work.status.resource_status);
        // Only an agent holds a work and lists its objects.
        let has_other_agent = meta.finalizers.iter().any(|it| !it.is_empty())
            && !resources.manifests.is_empty()
            && safeguard::was_ignored(labels, conditions);
        let needed_safeguard =
            safeguard.map(|it| it.needed(labels, conditions, generation, has_other_agent));
        // Right after a switch back, the report of muster's agent still holds.
        let has_other_report = has_other_agent && !safeguard::has_own_report(conditions);
        if has_other_report {
            safeguard::drop_leftovers(&mut work.status.conditions);
        }
        let mut has_workloads = false;
        if has_other_report && safeguard == Some(Safeguard::ReadOnly) {
            // That agent has only read the objects.
            work.status = StatusView::default();
        } else if has_other_report && spec.contains(by_feedback::PREFIX) {
            has_workloads = work.status.judge_by_feedback(spec);
        }
        let conditions = &work.status.conditions;
        let has_stand_ins = safeguard.is_some_and(|it| it != Safeguard::Label);
        let ignored = extensions::ignored(spec, labels, has_stand_ins, conditions, generation);
        let manifests = work.status.resource_status.manifests.iter();
        let manifests = manifests.map(|it| &it.resource_meta);
        let mut facts = WorkFacts {
            objects: ObjectHash::of_status(manifests, conditions).collect(),
            needed_safeguard,
            has_other_agent,
            problem: work_problem(conditions, generation)
                .or_else(|| work_wait(conditions, generation))
                .or_else(|| ignored.as_deref().map(work_unsupported))
                .or_else(|| work_unjudged(conditions, generation).filter(|_| !has_workloads))
                .map(Arc::new),
            ..WorkFacts::read(work.metadata, origin, conditions)
        };
        // That agent does not say whether it has replaced pods, and its first feedback may be of the old ones.
        facts.conditions.has_replaced_pods |= has_workloads;
        facts.report = report(work.status);
        Ok(Self {
            owner,
            key,
            facts,
            deletion_pending,
        })
    }
}

/// Reduces works to facts on a worker. Caches each spec hash by generation, so that a status update
/// does not parse the spec. Shares equal labels and lists of objects.
#[derive(Debug, Default)]
pub(super) struct WorkReducer {
    /// For each work, a hash of its UID and generation, and the matching spec hash.
    hashes: HashMap<WorkKey, (u64, SpecHash)>,
    labels: Interner<BTreeMap<String, String>>,
    objects: Interner<[ObjectHash]>,
}

impl WorkReducer {
    /// Like [`OwnedWork::new`], for one of many works.
    pub(super) fn reduce(&mut self, work: WorkView) -> Result<OwnedWork, WorkKey> {
        // A recreated work starts at generation 1 again, possibly with another spec.
        let revision = (&work.metadata.uid, work.metadata.generation);
        let revision = self.hashes.hasher().hash_one(revision);
        let mut owned = OwnedWork::with_hash(work, |key, spec| {
            let hash = || (revision, raw_spec_hash(spec));
            let known = self.hashes.entry(key.clone()).or_insert_with(hash);
            if known.0 != revision {
                *known = hash();
            }
            known.1
        })?;
        self.labels.intern(&mut owned.facts.labels);
        self.objects.intern(&mut owned.facts.objects);
        Ok(owned)
    }

    /// Forgets a deleted work.
    pub(super) fn forget(&mut self, key: &WorkKey) {
        self.hashes.remove(key);
    }
}

/// Returns the cluster and the name of a work.
pub(super) fn work_key(meta: &ObjectMeta) -> WorkKey {
    WorkKey {
        cluster: meta.namespace.as_deref().unwrap_or_default().into(),
        name: meta.name.as_deref().unwrap_or_default().into(),
    }
}

/// Returns the resource version as a number, for ordering the states of an object.
pub(super) fn parse_version(meta: &ObjectMeta) -> Option<u64> {
    meta.resource_version.as_deref()?.parse().ok()
}

fn report(status: StatusView) -> Report {
    let truncated = is_truncated(&status.conditions);
    let value = |value: FieldValue| -> Option<Value> {
        let text = value.string.or(value.json_raw).map(Value::Text);
        value
            .integer
            .map(Value::Integer)
            .or(text)
            .or(value.boolean.map(Value::Boolean))
    };
    status
        .resource_status
        .manifests
        .into_iter()
        .filter(|manifest| !manifest.status_feedback.values.is_empty())
        .map(|manifest| {
            let meta = manifest.resource_meta;
            let resource = ResourceKey {
                group: meta.group,
                version: meta.version,
                resource: meta.resource,
                name: meta.name,
                namespace: meta.namespace,
            };
            let values = manifest.status_feedback.values.into_iter();
            (
                resource,
                values
                    .filter_map(|v| Some((v.name, value(v.value)?)))
                    .collect(),
            )
        })
        .collect::<Report>()
        .with_truncated(truncated)
}

#[cfg(test)]
mod tests {
    use muster_contract::annotations::KEEP_ANNOTATION;
    use muster_fleet::rollout::Truth;
    use serde_json::json;

    use super::*;

    fn work(generation: i64, spec: &serde_json::Value) -> WorkView {
        let labels = json!({
            names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY: "default.web",
            names::MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY: "all",
        });
        serde_json::from_value(json!({
            "metadata": {"namespace": "c1", "name": "web", "generation": generation, "labels": labels},
            "spec": spec,
            "status": {
                "conditions": [{"type": "Applied", "status": "True", "observedGeneration": 2,
                    "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
                "resourceStatus": {"manifests": [{
                    "resourceMeta": {"ordinal": 0, "group": "apps", "version": "v1",
                        "kind": "Deployment", "resource": "deployments", "name": "web",
                        "namespace": "default"},
                    "conditions": [],
                    "statusFeedback": {"values": [
                        {"name": "Ready", "fieldValue": {"type": "Integer", "integer": 3}},
                        {"name": "Phase", "fieldValue": {"type": "String", "string": "Up"}},
                        {"name": "Odd", "fieldValue": {"type": "Integer"}}]}}]}
            }
        }))
        .unwrap()
    }

    #[test]
    fn an_agent_that_names_no_extensions_is_said_to_ignore_them() {
        let manifest = json!({"metadata": {"annotations": {KEEP_ANNOTATION: "true"}}});
        let problem = |spec| OwnedWork::new(work(2, &spec)).unwrap().facts.problem;
        let found = problem(json!({"workload": {"manifests": [manifest]}}));
        let expected = work_unsupported(KEEP_ANNOTATION);
        assert_eq!(found.as_deref(), Some(&expected));
        assert_eq!(problem(json!({})), None);
    }

    #[test]
    fn a_malformed_status_counts_as_none() {
        let json = r#"{"metadata": {"name": "a"}, "status": {"conditions": 7}}"#;
        let view: WorkView = serde_json::from_str(json).unwrap();
        assert_eq!(view.metadata.name.as_deref(), Some("a"));
        assert!(view.status.conditions.is_empty());
    }

    #[test]
    fn a_work_is_reduced_to_facts() {
        let owned = OwnedWork::new(work(2, &json!({}))).unwrap();
        assert_eq!(
            (owned.owner.as_str(), owned.key.cluster.as_str()),
            ("default.web", "c1")
        );
        assert_eq!(owned.facts.placement, "all");
        let applied = owned.facts.conditions.applied.unwrap();
        assert_eq!(
            (applied.status, applied.observed_generation),
            (Truth::True, Some(2))
        );
        let values = owned
            .facts
            .report
            .resources()
            .flat_map(|(_, values)| values);
        let expected = [
            ("Ready", &Value::Integer(3)),
            ("Phase", &Value::Text("Up".to_owned())),
        ];
        // The empty value is skipped.
        assert_eq!(values.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_spec_is_hashed_once_per_generation() {
        let mut reducer = WorkReducer::default();
        let spec = |name: &str| json!({"workload": {"manifests": [{"kind": name}]}});
        let first = reducer.reduce(work(1, &spec("A"))).unwrap().facts;
        let status_event = reducer.reduce(work(1, &spec("ignored"))).unwrap().facts;
        assert_eq!(first.spec_hash, status_event.spec_hash);
        assert!(Arc::ptr_eq(&first.labels, &status_event.labels));
        let changed = reducer.reduce(work(2, &spec("B"))).unwrap().facts;
        assert_ne!(first.spec_hash, changed.spec_hash);
        reducer.forget(&WorkKey {
            cluster: "c1".into(),
            name: "web".into(),
        });
        assert_ne!(
            reducer.reduce(work(2, &spec("C"))).unwrap().facts.spec_hash,
            changed.spec_hash
        );
    }

    #[test]
    fn a_deletion_is_pending_only_with_the_agent_finalizer() {
        for (finalizer, expected) in [(names::MANIFEST_WORK_FINALIZER, true), ("other", false)] {
            let mut view = work(1, &json!({}));
            view.metadata.deletion_timestamp =
                serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
            view.metadata.finalizers = Some(vec![finalizer.to_owned()]);
            let owned = OwnedWork::new(view).unwrap();
            assert_eq!(owned.deletion_pending, expected, "{finalizer}");
        }
    }

    #[test]
    fn an_unowned_work_is_reduced_to_its_key() {
        let view: WorkView =
            serde_json::from_value(json!({"metadata": {"namespace": "c1", "name": "mine"}}))
                .unwrap();
        let key = OwnedWork::new(view).unwrap_err();
        assert_eq!((key.cluster.as_str(), key.name.as_str()), ("c1", "mine"));
    }

    #[test]
    fn a_recreated_work_is_hashed_again() {
        let mut reducer = WorkReducer::default();
        let mut hash = |uid: &str, kind: &str| {
            let mut view = work(1, &json!({"workload": {"manifests": [{"kind": kind}]}}));
            view.metadata.uid = Some(uid.to_owned());
            reducer.reduce(view).unwrap().facts.spec_hash
        };
        assert_ne!(hash("first", "A"), hash("second", "B"));
    }

    #[test]
    fn a_truncated_status_is_noted() {
        let mut view = work(2, &json!({}));
        let whole = OwnedWork::new(view.clone()).unwrap();
        let mut condition = view.status.conditions[0].clone();
        condition.type_ = muster_contract::reasons::STATUS_TRUNCATED.into();
        view.status.conditions.push(condition);
        let truncated = OwnedWork::new(view).unwrap();

        assert_ne!(truncated.facts.report, whole.facts.report);
        assert_eq!(
            truncated.facts.report,
            whole.facts.report.with_truncated(true)
        );
    }

    /// A list is ordered by cluster, so the works of different sets alternate.
    #[test]
    fn works_of_alternating_sets_share_their_labels() {
        let mut reducer = WorkReducer::default();
        let [first, other, second] = ["a", "b", "a"].map(|app| {
            let mut view = work(1, &json!({}));
            let labels = view.metadata.labels.get_or_insert_default();
            labels.insert("app".to_owned(), app.to_owned());
            reducer.reduce(view).unwrap().facts.labels
        });
        assert!(Arc::ptr_eq(&first, &second));
        assert_ne!(first, other);
    }
}
