//! Annotations in manifests that OCM's agent ignores. An older agent of muster may ignore some.
//!
//! An agent names those that it has followed in a condition of the work. That reaches the hub over
//! every driver, and does not depend on who has registered the cluster.

use std::collections::BTreeMap;

use crate::annotations::{
    DEFERRED_HOOK_ANNOTATION, HOOK_VARIANTS_ANNOTATION, HOOKS_LABEL, KEEP_ANNOTATION,
    KEEP_VALUES_ANNOTATION, PROTECT_DATA_LABEL, RECREATE_ANNOTATION,
};
use crate::conditions::notes::EXTENSIONS;
use crate::entries::{HEALTH_RULES as RULES_RESOURCE, STAND_INS_MARKER, has_health_rules};
use crate::parts::Header;
use crate::reasons::REASON_APPLIED_WITH_EXTENSIONS;
use jiff::Timestamp;
use muster_api::Condition;
use muster_api::conditions::is_true_for;
use muster_api::constants::{APPLIED_MANIFEST_WORK_COMPLETE, WORK_APPLIED};
use serde_json::{Value, json};

/// Helm's annotation, whose value `keep` keeps an object.
pub const HELM_POLICY_ANNOTATION: &str = "helm.sh/resource-policy";
/// Argo CD's annotation with a list of options.
pub const ARGO_OPTIONS: &str = "argocd.argoproj.io/sync-options";
/// The options by which Argo CD leaves an object, or waits for a person.
pub const ARGO_KEEPS: [&str; 4] = [
    "Prune=false",
    "Prune=confirm",
    "Delete=false",
    "Delete=confirm",
];
/// Flux's label or annotation, whose value `disabled` keeps an object.
pub const FLUX_PRUNE: &str = "kustomize.toolkit.fluxcd.io/prune";

const HOOK: &str = "helm.sh/hook";
/// The extensions that a spec uses if it has them as a key.
const KEYS: [&str; 7] = [
    KEEP_ANNOTATION,
    HELM_POLICY_ANNOTATION,
    RECREATE_ANNOTATION,
    KEEP_VALUES_ANNOTATION,
    HOOK_VARIANTS_ANNOTATION,
    DEFERRED_HOOK_ANNOTATION,
    FLUX_PRUNE,
];
const SEPARATOR: &str = ", ";
/// An agent that treats each work of a large set by itself runs the wrong hooks.
const PARTS: &str = "the order of hooks across parts";
/// An agent that does not know the hub's rules judges health by its own rules.
const HEALTH_RULES: &str = "the hub's health rules";
/// An agent that names this extension stops at the marker of the stand-ins.
pub(crate) const STAND_INS: &str = "stand-ins";
/// The extensions for which the hub adds stand-ins.
const KEEPING: [&str; 6] = [
    PROTECT_DATA_LABEL,
    KEEP_ANNOTATION,
    KEEP_VALUES_ANNOTATION,
    HELM_POLICY_ANNOTATION,
    FLUX_PRUNE,
    ARGO_OPTIONS,
];

/// Returns whether a work with these labels asks its agent to protect data.
pub fn is_protected(labels: &BTreeMap<String, String>) -> bool {
    (labels.get(PROTECT_DATA_LABEL)).is_some_and(|it| it != "false")
}

fn has_key(spec: &str, key: &str) -> bool {
    spec.contains(&format!("\"{key}\":"))
}

/// Returns values in whose JSON [`ignored`] finds all that it finds in the manifests of a spec.
pub fn traces(spec: &str) -> Vec<Value> {
    let keys = KEYS.into_iter().chain([HOOK, ARGO_OPTIONS]);
    let keys = keys
        .filter(|it| has_key(spec, it))
        .map(|it| json!({it: ""}));
    let options = ARGO_KEEPS.into_iter().filter(|it| spec.contains(it));
    let rules = has_health_rules(spec).then(|| json!({"resource": RULES_RESOURCE}));
    keys.chain(options.map(Value::from)).chain(rules).collect()
}

/// Returns the extensions that are keys in a spec, which is compact JSON, and the label that protects data.
/// All that it searches manifests for must be in [`traces`].
fn used(spec: &str, labels: &BTreeMap<String, String>) -> Vec<&'static str> {
    let hook = labels.contains_key(HOOKS_LABEL).then_some(HOOK);
    let is_key = |key: &&str| has_key(spec, key);
    let protection = is_protected(labels).then_some(PROTECT_DATA_LABEL);
    let argo = (is_key(&ARGO_OPTIONS) && ARGO_KEEPS.iter().any(|it| spec.contains(it)))
        .then_some(ARGO_OPTIONS);
    let keys = KEYS.into_iter().chain(hook).filter(is_key).chain(argo);
    let has_parts = hook.is_some_and(|it| is_key(&it)) && Header::find(spec).is_some();
    let rules = has_health_rules(spec).then_some(HEALTH_RULES);
    (keys.chain(protection).chain(has_parts.then_some(PARTS)))
        .chain(rules)
        .collect()
}

/// Returns the message of [`EXTENSIONS`] for a work.
fn followed(spec: &str, labels: &BTreeMap<String, String>) -> String {
    let mut all = used(spec, labels);
    // One dialect carries no labels. The hub must still learn that this agent has done more than read.
    let has_text = |text: &str| spec.contains(&format!("\"{text}\""));
    let others_read = has_text(STAND_INS_MARKER.1) && has_text("ReadOnly");
    all.extend((is_protected(labels) || others_read).then_some(STAND_INS));
    all.join(SEPARATOR)
}

fn names(message: &str, key: &str) -> bool {
    message.split(SEPARATOR).any(|it| it == key)
}

fn has_ocms_reason(condition: &Condition) -> bool {
    condition.type_ == WORK_APPLIED && condition.reason == APPLIED_MANIFEST_WORK_COMPLETE
}

/// Adds to the conditions of a work which extensions muster's agent has followed.
pub fn report(
    spec: &str,
    labels: &BTreeMap<String, String>,
    conditions: &mut Vec<Condition>,
    generation: i64,
    now: Timestamp,
) {
    EXTENSIONS.set(conditions, &followed(spec, labels), generation, now);
    sign(conditions);
}

/// Gives `Applied` the reason by which the hub tells muster's agent from OCM's. Every status that
/// muster's agent writes must pass this.
pub fn sign(conditions: &mut [Condition]) {
    let note = EXTENSIONS.find(conditions);
    if note.is_some_and(|it| names(&it.message, STAND_INS))
        && let Some(applied) = conditions.iter_mut().find(|it| has_ocms_reason(it))
    {
        REASON_APPLIED_WITH_EXTENSIONS.clone_into(&mut applied.reason);
    }
}

/// Names the annotations that a work's agent has ignored when it applied this generation, and for which
/// the work has no stand-ins.
pub fn ignored(
    spec: &str,
    labels: &BTreeMap<String, String>,
    has_stand_ins: bool,
    conditions: &[Condition],
    generation: i64,
) -> Option<String> {
    if !is_true_for(conditions, WORK_APPLIED, generation) {
        return None;
    }
    let mut ignored = used(spec, labels);
    let is_replaced = |key| has_stand_ins && KEEPING.contains(&key);
    ignored.retain(|key| !follows(key, conditions, generation) && !is_replaced(*key));
    (!ignored.is_empty()).then(|| ignored.join(SEPARATOR))
}

/// Returns whether an agent has said that it follows one of them in this generation, and OCM's
/// agent has not taken its place since.
pub(crate) fn follows(key: &str, conditions: &[Condition], generation: i64) -> bool {
    let note = EXTENSIONS.find(conditions);
    let note = note.filter(|it| it.observed_generation == Some(generation));
    note.is_some_and(|note| {
        let is_replaced = names(&note.message, STAND_INS) && conditions.iter().any(has_ocms_reason);
        names(&note.message, key) && !is_replaced
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::{Status, new};

    #[test]
    fn a_report_ends_when_ocms_agent_applies_the_same_generation() {
        let labels = [(PROTECT_DATA_LABEL.to_owned(), "true".to_owned())].into();
        let (now, reason) = (Timestamp::UNIX_EPOCH, APPLIED_MANIFEST_WORK_COMPLETE);
        let applied = new(WORK_APPLIED, Status::True, reason, "", Some(1), now);
        let mut all = vec![applied.clone()];
        report("{}", &labels, &mut all, 1, now);
        assert!(follows(PROTECT_DATA_LABEL, &all, 1));
        all[0] = applied;
        assert!(!follows(PROTECT_DATA_LABEL, &all, 1));
    }

    #[test]
    fn an_annotation_is_ignored_unless_the_agent_names_it_at_this_generation() {
        let (now, none) = (Timestamp::UNIX_EPOCH, BTreeMap::new());
        let text = json!({RECREATE_ANNOTATION: "true"}).to_string();
        let spec =
            json!({KEEP_ANNOTATION: "true", "helm.sh/hook": "test", "data": text}).to_string();
        let mut all = vec![new(WORK_APPLIED, Status::True, "R", "", Some(2), now)];
        assert_eq!(
            ignored(&spec, &none, false, &all, 3),
            None,
            "not applied yet"
        );
        assert_eq!(ignored(&spec, &none, true, &all, 2), None);
        for (generation, expected) in [(1, Some(KEEP_ANNOTATION)), (2, None)] {
            EXTENSIONS.set(&mut all, &followed(&spec, &none), generation, now);
            assert_eq!(ignored(&spec, &none, false, &all, 2).as_deref(), expected);
        }
        let hooks = [(HOOKS_LABEL.to_owned(), "Helm".to_owned())].into();
        assert_eq!(
            ignored(&spec, &hooks, false, &all, 2).unwrap(),
            "helm.sh/hook"
        );
    }
}
