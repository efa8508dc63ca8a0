//! What counts as data, and the annotations that record an object's origin and protection even after
//! its hub, its work or its record is gone.

use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_api::constants::{
    DEFAULT_FIELD_MANAGER, MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as SET_LABEL,
};
use muster_api::work::{DeleteOption, DeletePropagationPolicyType};
use muster_contract::annotations::{
    KEEP_ANNOTATION, KEEP_VALUES_ANNOTATION, PROTECT_DATA_LABEL, TAKE_OVER_LABEL,
};
use muster_contract::extensions::{
    ARGO_KEEPS, ARGO_OPTIONS, FLUX_PRUNE, HELM_POLICY_ANNOTATION, is_protected,
};
use serde_json::{Map, Value};

use crate::ownership::{ObjectId, is_anchor, is_record, references_of};

/// Annotation on an object: whether muster has created it, taken it over, adopted it or released it.
pub const ORIGIN_ANNOTATION: &str = "muster.dev/origin";
/// Annotation on an object that may be data: the protected set that has applied it.
pub const PROTECTED_ANNOTATION: &str = "muster.dev/protected-by";
/// Annotation on an adopted object: a work has replaced a value of another writer.
pub const OVERWRITTEN_ANNOTATION: &str = "muster.dev/overwritten";
/// Annotation on data that several sets apply: how many they are.
pub const SHARERS_ANNOTATION: &str = "muster.dev/sharers";
/// Annotation on an object that was taken over: the values that a rollback gives back to it.
pub const BEFORE_TAKEOVER_ANNOTATION: &str = "muster.dev/before-takeover";
/// Annotation on a Secret: the claims that pods have mounted together with it. `*` stands for the
/// ordinal of a StatefulSet's pod.
pub const KEY_ANNOTATION: &str = "muster.dev/key-to";
/// All annotations that record an object's origin and protection.
pub const AGENT_ANNOTATIONS: [&str; 5] = [
    ORIGIN_ANNOTATION,
    BEFORE_TAKEOVER_ANNOTATION,
    PROTECTED_ANNOTATION,
    OVERWRITTEN_ANNOTATION,
    SHARERS_ANNOTATION,
];
/// The field manager of those annotations. It differs from the manifests', so that no apply removes them.
pub const ANNOTATION_MANAGER: &str = "muster-agent";

/// The origin of an object that a user has told muster to let go. It counts as adopted.
pub(crate) const RELEASED: &str = "released";

/// The field managers of kubectl, Helm, Argo CD and Flux, and the one to which the server ascribes an
/// object without managers.
pub(crate) const DEPLOY_TOOLS: [&str; 11] = [
    "argocd-application-controller",
    "argocd-controller",
    "before-first-apply",
    "helm",
    "helm-controller",
    "kubectl",
    "kubectl-client-side-apply",
    "kubectl-create",
    "kubectl-last-applied",
    "kubectl-replace",
    "kustomize-controller",
];

/// The groups of Kubernetes itself that have a dot. Every custom resource has one, too.
const BUILT_IN_GROUPS: [&str; 16] = [
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "apiregistration.k8s.io",
    "authentication.k8s.io",
    "authorization.k8s.io",
    "certificates.k8s.io",
    "coordination.k8s.io",
    "discovery.k8s.io",
    "events.k8s.io",
    "flowcontrol.apiserver.k8s.io",
    "networking.k8s.io",
    "node.k8s.io",
    "rbac.authorization.k8s.io",
    "resource.k8s.io",
    "scheduling.k8s.io",
    "storage.k8s.io",
];

/// How an object came to a work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A work has created it.
    Created,
    /// It was there before, and is muster's by a takeover or from an earlier work.
    TakenOver,
    /// Someone else has created it.
    Adopted,
}

impl Origin {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::TakenOver => "taken-over",
            Self::Adopted => "adopted",
        }
    }

    /// Reads the origin annotation of an object. An unknown value counts as adopted, which is safest.
    pub fn annotated(live: &Value) -> Option<Self> {
        annotation(live, ORIGIN_ANNOTATION).map(Self::parse)
    }

    fn parse(text: &str) -> Self {
        let mut known = [Self::Created, Self::TakenOver].into_iter();
        known
            .find(|it| it.as_str() == text)
            .unwrap_or(Self::Adopted)
    }

    /// Returns the origin of an object whose record was created at `recorded_at`. Without the
    /// annotation, as from OCM or an earlier release, its age and its writers decide.
    pub fn of(id: ObjectId<'_>, live: &Value, recorded_at: Option<Timestamp>) -> Self {
        let is_older = created_at(live).zip(recorded_at);
        match Self::annotated(live) {
            Some(annotated) => annotated,
            None if is_older.is_none_or(|(own, its)| own >= its) => Self::Created,
            None if holds_data(id) || is_foreign(live) => Self::Adopted,
            None => Self::TakenOver,
        }
    }
}

/// What the labels of a work or its record say about its objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Policy<'a> {
    /// The owner label, if the work is of a set.
    pub set: Option<&'a str>,
    /// The set's `protectData`.
    pub protects_data: Option<bool>,
    /// The set's `takeOver`.
    pub takes_over: bool,
    /// Whether the work's `deleteOption` says that its objects are deleted.
    pub deletes_claims: bool,
}

impl<'a> Policy<'a> {
    /// Reads the labels.
    pub fn of(labels: &'a BTreeMap<String, String>) -> Self {
        Self {
            set: labels.get(SET_LABEL).map(String::as_str),
            protects_data: labels.get(PROTECT_DATA_LABEL).map(|_| is_protected(labels)),
            takes_over: labels.get(TAKE_OVER_LABEL).is_some_and(|it| it == "true"),
            deletes_claims: false,
        }
    }

    /// Takes note of the work's `deleteOption`. The server fills in `Foreground` beside a time to
    /// live, so that combination says nothing about claims.
    #[must_use]
    pub fn with_delete_option(self, option: Option<&DeleteOption>) -> Self {
        let deletes_claims = option.is_some_and(|it| match it.propagation_policy {
            DeletePropagationPolicyType::Foreground => it.ttl_seconds_after_finished.is_none(),
            DeletePropagationPolicyType::SelectivelyOrphan => true,
            _ => false,
        });
        Self {
            deletes_claims,
            ..self
        }
    }

    /// Returns whether the work has no set, and no label that turns the protection on or off.
    pub const fn is_plain(self) -> bool {
        self.set.is_none() && self.protects_data.is_none()
    }

    /// Takes the set and `protectData` from the record's labels where the work's labels lack them.
    #[must_use]
    pub fn or(self, record: Self) -> Self {
        Self {
            set: self.set.or(record.set),
            protects_data: self.protects_data.or(record.protects_data),
            ..self
        }
    }

    /// Returns whether the set is protected.
    pub fn is_on(self) -> bool {
        self.protects_data == Some(true)
    }

    /// Returns whether an object is protected. Only the set in its `protected-by` annotation can end
    /// that, by applying it without the protection.
    pub fn protects(self, live: &Value) -> bool {
        self.is_on() || annotation(live, PROTECTED_ANNOTATION).is_some()
    }

    /// Returns whether an object's `protected-by` annotation names another set.
    pub fn is_of_another_set(self, live: &Value) -> bool {
        annotation(live, PROTECTED_ANNOTATION).is_some_and(|it| it != self.protector())
    }

    /// Returns the origin that an existing object will have once it has its [annotations](Self::missing_annotations).
    pub fn origin(self, id: ObjectId<'_>, live: &Value) -> Option<Origin> {
        let annotations = self.missing_annotations(id, live, false);
        let new = annotations.get(ORIGIN_ANNOTATION).and_then(Value::as_str);
        new.map(Origin::parse).or(Origin::annotated(live))
    }

    pub(crate) fn protector(self) -> &'a str {
        self.set.unwrap_or_default()
    }

    /// Returns whether a `protected-by` value names a set in another namespace of the hub.
    fn is_of_another_team(self, protector: Option<&str>) -> bool {
        let [own, other] = [self.set, protector].map(|it| Some(it?.split_once('.')?.0));
        own.zip(other).is_some_and(|it| it.0 != it.1)
    }

    fn revokes(self, protector: Option<&str>) -> bool {
        self.protects_data == Some(false) && protector == Some(self.protector())
    }

    /// Returns the annotations that an object lacks, or must lose. One that a work has not just
    /// created needs them before it gets an owner, which would make it look like the work's own.
    pub fn missing_annotations(
        self,
        id: ObjectId<'_>,
        live: &Value,
        is_new: bool,
    ) -> Map<String, Value> {
        let is_owned = is_new || has_work(live);
        let protector = annotation(live, PROTECTED_ANNOTATION);
        let origin = match Origin::annotated(live) {
            _ if is_new => {
                (holds_data(id) || self.is_on() && may_hold_data(id)).then_some(Origin::Created)
            }
            None if is_owned => (self.takes_over && is_foreign(live)).then_some(Origin::Adopted),
            annotated if is_owned => annotated,
            _ if holds_data(id) && (!self.protects(live) || self.revokes(protector)) => {
                Some(Origin::Adopted)
            }
            _ if has_new_deployer(live) || self.is_of_another_team(protector) => {
                Some(Origin::Adopted)
            }
            // A copy of an object has the origin annotation, but not the field manager that wrote it.
            Some(annotated) if writers(live).any(|it| it["manager"] == ANNOTATION_MANAGER) => {
                Some(annotated)
            }
            _ if is_foreign(live) => Some(Origin::Adopted),
            // A work without a set does not annotate an object from an earlier work, just as in OCM.
            annotated if self.is_plain() => annotated,
            _ => Some(Origin::TakenOver),
        };
        let origin = origin.map(|it| match it {
            // `muster apply` adds the target namespace by itself, so a takeover cannot mean that.
            Origin::Adopted if self.takes_over && !is_namespace(id) => Origin::TakenOver,
            other => other,
        });
        let mut annotations = Map::new();
        if let Some(origin) = origin.filter(|it| Some(*it) != Origin::annotated(live)) {
            annotations.insert(ORIGIN_ANNOTATION.into(), origin.as_str().into());
        }
        if self.revokes(protector) {
            annotations.insert(PROTECTED_ANNOTATION.into(), Value::Null);
        } else if self.is_on()
            && (may_hold_data(id) || has_kept_values(live) || origin == Some(Origin::Adopted))
            && protector.is_none_or(|protector| !is_owned && protector != self.protector())
        {
            annotations.insert(PROTECTED_ANNOTATION.into(), self.protector().into());
        }
        annotations
    }
}

fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}

/// Returns when an object was created.
pub fn created_at(live: &Value) -> Option<Timestamp> {
    live["metadata"]["creationTimestamp"].as_str()?.parse().ok()
}

fn has_work(live: &Value) -> bool {
    (references_of(live).iter()).any(|it| is_record(it) || is_anchor(it))
}

/// Returns the entries of `managedFields`, except those of subresources.
pub(crate) fn writers(live: &Value) -> impl Iterator<Item = &Value> {
    let all = live["metadata"]["managedFields"].as_array();
    let all = all.into_iter().flatten();
    all.filter(|it| it["subresource"].as_str().is_none_or(str::is_empty))
}

pub(crate) fn is_of_a_work(writer: &Value) -> bool {
    let manager = writer["manager"].as_str();
    manager.is_some_and(|it| it.starts_with(DEFAULT_FIELD_MANAGER))
}

fn is_of_a_tool(writer: &Value) -> bool {
    DEPLOY_TOOLS.iter().any(|tool| writer["manager"] == *tool)
}

/// Returns whether a takeover has got an object from someone else, and not from another work.
pub(crate) fn is_taken_from_others(id: ObjectId<'_>, live: &Value) -> bool {
    annotation(live, BEFORE_TAKEOVER_ANNOTATION).is_some()
        || Origin::annotated(live) == Some(Origin::TakenOver)
            && (is_storage(id) || writers(live).any(is_of_a_tool))
}

/// Returns whether someone has written an object before any work did.
fn is_foreign(live: &Value) -> bool {
    let (ours, others): (Vec<_>, Vec<_>) = writers(live)
        .filter(|it| it["manager"] != ANNOTATION_MANAGER)
        .partition(|it| is_of_a_work(it));
    // Times in UTC sort as text.
    let first = ours.iter().map(|it| it["time"].as_str()).min();
    first.is_none_or(|first| others.iter().any(|it| it["time"].as_str() < first))
}

/// Returns whether a deploy tool has written an object since a work last did.
fn has_new_deployer(live: &Value) -> bool {
    let is_ours = |it: &&Value| is_of_a_work(it) || it["manager"] == ANNOTATION_MANAGER;
    let last = writers(live)
        .filter(is_ours)
        .map(|it| it["time"].as_str())
        .max();
    last.is_some_and(|last| {
        writers(live)
            .filter(|it| is_of_a_tool(it))
            .any(|it| it["time"].as_str() > last)
    })
}

fn is_released(live: &Value) -> bool {
    annotation(live, ORIGIN_ANNOTATION) == Some(RELEASED)
}

/// Returns the annotation that makes an object foreign again. Returns `None` if it was never ours, is
/// already released, or belongs to another work.
pub fn annotations_on_leaving(live: &Value, record_uid: &str) -> Option<Value> {
    let is_shared = (references_of(live).iter()).any(|it| is_record(it) && it.uid != record_uid);
    let has_been_ours = writers(live).any(is_of_a_work) || Origin::annotated(live).is_some();
    (has_been_ours && !is_shared && !is_released(live))
        .then(|| serde_json::json!({ORIGIN_ANNOTATION: RELEASED}))
}

/// Returns whether the fields that a work applies to this object can still be withdrawn: it was
/// adopted, and has lost no value of another writer.
pub fn is_intact(live: &Value) -> bool {
    Origin::annotated(live) == Some(Origin::Adopted)
        && annotation(live, OVERWRITTEN_ANNOTATION).is_none()
        && !is_released(live)
}

/// Names the values of a Secret that another client has applied as `stringData`, as Helm 4 does. They
/// have no field manager in `data`, so the server neither reports a conflict nor keeps them for it.
pub(crate) fn applied_texts(live: &Value) -> impl Iterator<Item = &str> {
    writers(live)
        .filter(|it| !is_of_a_work(it))
        .filter_map(|it| it["fieldsV1"]["f:stringData"].as_object())
        .flat_map(Map::keys)
        .filter_map(|it| it.strip_prefix("f:"))
}

/// Returns the field manager whose fields are withdrawn from an adopted object that is released. An
/// object that may hold data loses fields only in a rollback. A CRD, a volume, a key and a Secret with
/// another client's `stringData` never do.
pub fn manager_to_withdraw<'a>(
    id: ObjectId<'_>,
    live: &'a Value,
    is_rollback: bool,
) -> Option<&'a str> {
    let is_safe = !may_hold_data(id)
        || is_rollback && !is_definition(id) && id.resource != "persistentvolumes";
    let ours = writers(live).find(|it| is_of_a_work(it) && it["operation"] == "Apply");
    let has_values = is_secret(id)
        && (annotation(live, KEY_ANNOTATION).is_some() || applied_texts(live).next().is_some());
    ours.filter(|_| is_safe && !has_values && is_intact(live))?["manager"].as_str()
}

/// Returns whether an object is a CRD.
pub fn is_definition(id: ObjectId<'_>) -> bool {
    (id.group, id.resource) == ("apiextensions.k8s.io", "customresourcedefinitions")
}

/// Returns whether an object is a Namespace.
pub fn is_namespace(id: ObjectId<'_>) -> bool {
    (id.group, id.resource) == ("", "namespaces")
}

/// Returns whether an object is a Secret.
pub fn is_secret(id: ObjectId<'_>) -> bool {
    (id.group, id.resource) == ("", "secrets")
}

/// Returns whether an object is a Namespace or a CRD, whose deletion takes others with it.
pub fn is_container(id: ObjectId<'_>) -> bool {
    is_namespace(id) || is_definition(id)
}

/// Returns whether an object is a claim or a volume.
pub fn is_storage(id: ObjectId<'_>) -> bool {
    id.group.is_empty() && ["persistentvolumeclaims", "persistentvolumes"].contains(&id.resource)
}

/// Returns whether an object is a container, a claim or a volume.
pub fn holds_data(id: ObjectId<'_>) -> bool {
    is_container(id) || is_storage(id)
}

/// Returns whether an object is taken for data where the agent may not look: besides those that
/// [hold data](holds_data), a StatefulSet or a custom resource.
pub fn may_hold_data(id: ObjectId<'_>) -> bool {
    holds_data(id) || (id.group, id.resource) == ("apps", "statefulsets") || is_custom(id.group)
}

/// Returns whether a group is not one of Kubernetes itself.
pub fn is_custom(group: &str) -> bool {
    group.contains('.') && !BUILT_IN_GROUPS.contains(&group)
}

/// Returns whether an object or manifest is a StatefulSet whose claims go with it.
pub fn deletes_its_claims(object: &Value) -> bool {
    let spec = &object["spec"];
    object["kind"] == "StatefulSet"
        && spec["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Delete"
        && spec["volumeClaimTemplates"][0].is_object()
}

/// Returns whether an object or manifest is a Secret whose values cannot be rendered again.
pub fn has_kept_values(object: &Value) -> bool {
    object["kind"] == "Secret" && annotation(object, KEEP_VALUES_ANNOTATION) == Some("true")
}

/// Returns the annotation by which an object or manifest asks to be kept. Flux's may be a label.
pub fn keep_annotation(object: &Value) -> Option<&'static str> {
    let mut options = annotation(object, ARGO_OPTIONS)
        .unwrap_or_default()
        .split(',');
    let by_argo = options.any(|it| ARGO_KEEPS.contains(&it.trim()));
    let by_flux = ["annotations", "labels"].iter().any(|field| {
        let text = object["metadata"][field][FLUX_PRUNE].as_str();
        text.is_some_and(|it| it.eq_ignore_ascii_case("disabled"))
    });
    let against_pruning = by_argo
        .then_some(ARGO_OPTIONS)
        .or(by_flux.then_some(FLUX_PRUNE));
    annotation_against_deletion(object).or(against_pruning)
}

/// Like [`keep_annotation`], without Argo CD's and Flux's options against pruning. Those do not stop
/// the recreation of an object, or the deletion of a finished hook.
pub fn annotation_against_deletion(object: &Value) -> Option<&'static str> {
    let has = |key, value: &str| {
        let text = annotation(object, key).unwrap_or_default();
        text.trim().eq_ignore_ascii_case(value).then_some(key)
    };
    has(KEEP_ANNOTATION, "true").or_else(|| has(HELM_POLICY_ANNOTATION, "keep"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const MAP: ObjectId<'_> = ObjectId {
        group: "",
        resource: "configmaps",
        namespace: "shop",
        name: "a",
    };
    const POLICY: Policy<'_> = Policy {
        set: Some("default.web"),
        protects_data: Some(true),
        takes_over: false,
        deletes_claims: false,
    };

    /// Returns an object that these managers have written, one after another.
    fn written(managers: &[&str], annotations: &Value) -> Value {
        let entry = |(at, manager)| json!({"manager": manager, "time": format!("2026-01-0{at}")});
        let entries: Value = managers.iter().enumerate().map(entry).collect();
        json!({"metadata": {"managedFields": entries, "annotations": annotations}})
    }

    #[test]
    fn only_a_takeover_makes_the_object_of_another_tool_ours() {
        let release =
            json!({"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "shop"});
        let live = written(&["helm"], &release);
        let taking = Policy {
            takes_over: true,
            ..POLICY
        };
        assert_eq!(POLICY.origin(MAP, &live), Some(Origin::Adopted));
        assert_eq!(Policy::default().origin(MAP, &live), Some(Origin::Adopted));
        assert_eq!(taking.origin(MAP, &live), Some(Origin::TakenOver));
    }

    #[test]
    fn a_time_to_live_is_no_order_to_delete_claims() {
        for (option, expected) in [
            (json!({"propagationPolicy": "Foreground"}), true),
            (json!({"propagationPolicy": "SelectivelyOrphan"}), true),
            (
                json!({"propagationPolicy": "Foreground", "ttlSecondsAfterFinished": 1}),
                false,
            ),
            (json!(null), false),
        ] {
            let read: Option<DeleteOption> = serde_json::from_value(option.clone()).unwrap();
            let policy = Policy::default().with_delete_option(read.as_ref());
            assert_eq!(policy.deletes_claims, expected, "{option}");
        }
    }

    #[test]
    fn nothing_is_withdrawn_from_a_key_or_from_a_secret_with_applied_texts() {
        let id = ObjectId {
            resource: "secrets",
            ..MAP
        };
        for (field, claims, expected) in [
            ("f:data", None, Some(DEFAULT_FIELD_MANAGER)),
            ("f:data", Some("data"), None),
            ("f:stringData", None, None),
        ] {
            let annotations = json!({ORIGIN_ANNOTATION: "adopted", "muster.dev/key-to": claims});
            let mut live = written(&["helm", DEFAULT_FIELD_MANAGER], &annotations);
            let entries = &mut live["metadata"]["managedFields"];
            entries[0]["fieldsV1"] = json!({field: {"f:password": {}}});
            entries[1]["operation"] = "Apply".into();
            assert_eq!(manager_to_withdraw(id, &live, false), expected, "{field}");
        }
    }

    #[test]
    fn an_old_annotation_counts_until_the_object_is_let_go_or_another_tool_deploys_it() {
        let ours = [DEFAULT_FIELD_MANAGER, ANNOTATION_MANAGER];
        let created = json!({ORIGIN_ANNOTATION: "created"});
        let origin = |live: &Value| POLICY.origin(MAP, live).unwrap();
        let after = |manager| origin(&written(&[ours[0], ours[1], manager], &created));
        assert_eq!(after("kube-controller-manager"), Origin::Created);
        assert_eq!(after("helm"), Origin::Adopted);

        let annotations = annotations_on_leaving(&written(&ours, &created), "1").unwrap();
        let released = written(&ours, &annotations);
        assert_eq!(origin(&released), Origin::Adopted);
        assert!(!is_intact(&released), "all its fields would be withdrawn");
        let taking = Policy {
            takes_over: true,
            ..POLICY
        };
        assert_eq!(taking.origin(MAP, &released), Some(Origin::TakenOver));
        assert_eq!(
            annotations_on_leaving(&written(&["helm"], &json!({})), "1"),
            None
        );
    }
}
