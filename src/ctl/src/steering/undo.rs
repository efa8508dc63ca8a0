//! Gives a set the manifests of an earlier release. Its gates, stages and clusters stay as they are.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::ResourceExt;
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set_options::ANNOTATION_PREFIX;
use muster_contract::annotations::UNDO_ANNOTATION;
use muster_fleet::application::secret_prefix;
use muster_fleet::release::{PROVENANCE_ANNOTATION, Release, UndoOrder, Way};
use muster_fleet::replicaset::{
    Pins, Revision, TARGET_NAMESPACE_ANNOTATION, stored_template, stored_variations,
};
use serde_json::{Value, json};

use super::standing::{Standing, undo_facts};
use super::update::{Change, Write, update_set};
use super::user::signature;
use crate::error::CommandError;
use crate::revisions::{StoredRevision, cause, revealed, revisions};
use crate::target::Target;

/// The options that belong to a revision. A takeover is for the objects of one apply, so it only ends.
const REVISION_OPTIONS: [&str; 8] = [
    "substitute",
    "overrides",
    "updateStrategy",
    "parts",
    "secretRefs",
    "secretSnapshots",
    "restartedAt",
    "takeOver",
];

pub(super) async fn roll_back(
    target: &Target,
    number: Option<u32>,
) -> Result<String, CommandError> {
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        Box::pin(plan(target, set, number)).await
    })
    .await
}

pub(super) async fn plan(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    number: Option<u32>,
) -> Result<Change, CommandError> {
    let found = revisions(target, set).await?;
    let standing = Standing::of(target, set, Some(&found))?;
    let way = (standing.steering()).order_undo(number, &undo_facts(target, set).await);
    let number = number.map(|it| it.to_string()).unwrap_or_default();
    Ok(match way.map_err(|error| target.refused(error))? {
        Way::Restore(to, order) => Change {
            patch: Some(Box::pin(restore(target, set, &found, &to, order, "undo to")).await?),
            message: if order.is_none() || to.is_proven() {
                format!("{target} rolled back to revision {}", to.number)
            } else {
                format!(
                    "{target} tries revision {} again, through its gates",
                    to.number
                )
            },
        },
        Way::Unmark => Change {
            patch: Some(Write::Merge(json!({"metadata": {"annotations": {
                    names::FAILED_ANNOTATION: null,
                    PROVENANCE_ANNOTATION: signature(target, Some("retry".to_owned())).await}}}))),
            message: format!("{target} tries revision {number} again"),
        },
        Way::Already => Change {
            patch: None,
            message: format!("{target} already has the template of revision {number}"),
        },
    })
}

/// Releases the manifests again that the last undo has reverted.
pub(super) async fn redo(target: &Target) -> Result<String, CommandError> {
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        let found = revisions(target, set).await?;
        let way = Standing::of(target, set, Some(&found))?.steering().retry();
        let Way::Restore(to, order) = way.map_err(|error| target.refused(error))? else {
            return Err(target.refused("the set has just changed; nothing was retried"));
        };
        Ok(Change {
            patch: Some(Box::pin(restore(target, set, &found, &to, order, "retry of")).await?),
            message: format!("{target} retried"),
        })
    })
    .await
}

/// Returns the patch that gives a set what a release has shipped.
async fn restore(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    found: &[StoredRevision],
    to: &Release,
    order: Option<UndoOrder>,
    verb: &str,
) -> Result<Write, CommandError> {
    let stored = found.iter().find(|it| it.0.id() == Some(to.revision));
    let (revision, object) = stored.ok_or_else(|| {
        target.refused(format_args!(
            "the hub has yet to store revision {}",
            to.number
        ))
    })?;
    let object = revealed(target, object).await?;
    let mut operations = replace(
        set,
        revision,
        stored_template(&object).unwrap_or(&Value::Null),
    );
    operations.extend(restore_options(
        set,
        &REVISION_OPTIONS,
        &variations(set, &object),
    ));
    let reason = cause(revision, to.number, &[]).map(|it| format!(": {it}"));
    let message = format!(
        "{verb} revision {}{}",
        to.number,
        reason.unwrap_or_default()
    );
    let signature = signature(target, Some(message)).await;
    // Without an order, the hub still lets the shipped Secrets keep their values.
    let order = order.unwrap_or(UndoOrder {
        manifests: to.manifests,
        from: 0,
        to: to.number,
    });
    let namespace = object.annotations().get(TARGET_NAMESPACE_ANNOTATION);
    let notes = [
        (UNDO_ANNOTATION, order.to_string()),
        (PROVENANCE_ANNOTATION, signature),
    ];
    let notes = notes
        .into_iter()
        .chain(namespace.map(|it| (TARGET_NAMESPACE_ANNOTATION, it.clone())));
    operations
        .extend(notes.map(
            |(key, value)| json!({"op": "add", "path": annotation_path(key), "value": value}),
        ));
    Ok(Write::Json(operations))
}

/// Returns the options of a revision. A Secret that it only refers to keeps its present value.
fn variations(set: &ManifestWorkReplicaSet, object: &ControllerRevision) -> Value {
    let mut variations = stored_variations(object).unwrap_or_default();
    let (pins, shipped) = (Pins::read(&set.metadata), secret_prefix(&set.name_any()));
    let present = |(secret, snapshot): (String, String)| {
        let own = pins.get(&secret).filter(|_| !secret.starts_with(&shipped));
        (secret, own.cloned().unwrap_or(snapshot))
    };
    let snapshots = std::mem::take(&mut variations.secret_snapshots).into_iter();
    variations.secret_snapshots = snapshots.map(present).collect::<BTreeMap<_, _>>();
    json!(variations)
}

/// Builds a patch that restores a revision's template and change cause. The current cause would not
/// describe the older template.
fn replace(set: &ManifestWorkReplicaSet, to: &Revision, template: &Value) -> Vec<Value> {
    let path = "/spec/manifestWorkTemplate";
    let mut operations = vec![json!({"op": "add", "path": path, "value": template})];
    let annotations = set.metadata.annotations.as_ref();
    let key = names::CHANGE_CAUSE_ANNOTATION;
    if annotations.is_none() {
        operations.push(json!({"op": "add", "path": "/metadata/annotations", "value": {}}));
    }
    let path = annotation_path(key);
    if let Some(cause) = &to.cause {
        operations.push(json!({"op": "add", "path": path, "value": cause}));
    } else if annotations.is_some_and(|all| all.contains_key(key)) {
        operations.push(json!({"op": "remove", "path": path}));
    }
    operations
}

/// Returns the operations that give options these values. Each goes where the set has it now. One that
/// it lacks goes into an annotation, which no CRD prunes.
pub(super) fn restore_options(
    set: &ManifestWorkReplicaSet,
    fields: &[&str],
    values: &Value,
) -> Vec<Value> {
    let (spec, annotations) = (json!(set.spec.options), set.metadata.annotations.as_ref());
    let mut operations = Vec::new();
    for field in fields {
        let key = format!("{ANNOTATION_PREFIX}{field}");
        let (in_spec, in_annotation) = (format!("/spec/{field}"), annotation_path(&key));
        if annotations.is_some_and(|all| all.contains_key(&key)) {
            operations.push(json!({"op": "remove", "path": in_annotation}));
        }
        operations.extend(match (spec.get(field), values.get(field)) {
            (Some(_), Some(value)) => Some(json!({"op": "add", "path": in_spec, "value": value})),
            (Some(_), None) => Some(json!({"op": "remove", "path": in_spec})),
            (None, Some(value)) => {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                Some(json!({"op": "add", "path": in_annotation, "value": text}))
            }
            (None, None) => None,
        });
    }
    operations
}

pub(super) fn annotation_path(key: &str) -> String {
    format!("/metadata/annotations/{}", key.replace('/', "~1"))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::ControllerRevision;

    use super::*;

    fn revision(cause: Option<&str>) -> Revision {
        Revision {
            cause: cause.map(ToOwned::to_owned),
            ..Revision::read(&ControllerRevision::default())
        }
    }

    #[test]
    fn undo_restores_the_change_cause_with_the_template() {
        let key = "kubernetes.io/change-cause";
        let path = "/metadata/annotations/kubernetes.io~1change-cause";
        let template = json!({"workload": {}});
        let operations_for = |cause, annotations: Option<&[(&str, &str)]>| {
            let mut set = ManifestWorkReplicaSet::default();
            let map = |all: &[(&str, &str)]| {
                let pairs = all.iter().map(|(k, v)| ((*k).into(), (*v).into()));
                pairs.collect()
            };
            set.metadata.annotations = annotations.map(map);
            replace(&set, &revision(cause), &template)
        };
        let first = json!(
            {"op": "add", "path": "/spec/manifestWorkTemplate", "value": {"workload": {}}});
        let other: &[(&str, &str)] = &[("a", "b")];
        let newest: &[(&str, &str)] = &[(key, "newest")];
        assert_eq!(
            operations_for(None, Some(other)),
            std::slice::from_ref(&first)
        );
        assert_eq!(
            operations_for(None, Some(newest)),
            [first.clone(), json!({"op": "remove", "path": path})]
        );
        assert_eq!(
            operations_for(Some("why"), Some(newest)),
            [
                first.clone(),
                json!({"op": "add", "path": path, "value": "why"})
            ]
        );
        assert_eq!(
            operations_for(Some("why"), None),
            [
                first,
                json!({"op": "add", "path": "/metadata/annotations", "value": {}}),
                json!({"op": "add", "path": path, "value": "why"})
            ]
        );
    }
}
