//! Gives a set the template of an earlier revision.

use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set_options::ANNOTATION_PREFIX;
use muster_contract::annotations::UNDO_ANNOTATION;
use muster_fleet::release::{PROVENANCE_ANNOTATION, Releases, undo_mark};
use muster_fleet::replicaset::{
    Pause, Revision, Undo, created, is_paused, stored_template, stored_variations, undo,
};
use serde_json::{Value, json};

use super::failure::failure;
use super::settings;
use super::update::{Change, Write, update_set};
use super::user::signature;
use crate::error::CommandError;
use crate::revisions::{cause, revealed, revisions};
use crate::target::Target;

pub(super) async fn roll_back(
    target: &Target,
    number: Option<i64>,
) -> Result<String, CommandError> {
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        let refused = |reason: String| CommandError::Refused(format!("{target}: {reason}"));
        if target.is_held(set).await {
            return Err(refused(format!(
                "a restore holds some of its clusters, and the history is that of the backup; apply \
                 the manifests that they should run, or run muster rollout approve {} --restore",
                target.name
            )));
        }
        if is_paused(set.metadata.annotations.as_ref()) {
            return Err(refused(format!(
                "cannot roll back a paused set; resume it first with muster rollout resume {}",
                target.name
            )));
        }
        if Pause::with_freeze(set.metadata.annotations.as_ref()).all {
            return Err(target.refused("cannot roll back a frozen set; unfreeze it first"));
        }
        if number.is_none()
            && let Some(operations) = settings::undo_last_change(target, set).await?
        {
            return Ok(Change {
                patch: Some(Write::Json(operations)),
                message: format!("{target} has its earlier clusters and options again"),
            });
        }
        let found = revisions(target, set).await?;
        let known: Vec<Revision> = found.iter().map(|(known, _)| known.clone()).collect();
        let template = target.revision(set)?;
        let releases = Releases::read(set.metadata.annotations.as_ref());
        let undone = undo(&known, &template, releases.as_ref(), number);
        let to = match undone.map_err(|error| refused(error.to_string()))? {
            Undo::To(revision) => revision,
            // To name a revision that has failed is to ask for it again.
            Undo::Already(revision) if number.is_some() && failure(set, &template).is_some() => {
                return Ok(Change {
                    patch: Some(Write::Merge(json!({"metadata": {"annotations": {
                        names::FAILED_ANNOTATION: null,
                        PROVENANCE_ANNOTATION: signature(target, Some("retry".to_owned())).await}}}))),
                    message: format!("{target} tries revision {} again", revision.number),
                });
            }
            Undo::Already(revision) => {
                let number = revision.number;
                return Ok(Change {
                    patch: None,
                    message: format!("{target} already has the template of revision {number}"),
                });
            }
        };
        let object = found.iter().find(|(known, _)| known.name == to.name);
        let current = found.iter().find(|it| it.0.template == Some(template));
        // A return to a newer revision has to bring its CRDs.
        let goes_back = (object.zip(current))
            .is_none_or(|(to, from)| created(&to.1.metadata) <= created(&from.1.metadata));
        let object = match object {
            Some((_, object)) => Some(revealed(target, object).await?),
            None => None,
        };
        let object = object.as_ref();
        let template = object.and_then(stored_template).unwrap_or(&Value::Null);
        let mut operations = replace(set, to, template);
        let variations = object.and_then(stored_variations).unwrap_or_default();
        operations.extend(restore(set, &json!(variations)));
        operations.extend(settings::restore(target, set, &known, to).await?);
        let generation = set.metadata.generation.unwrap_or_default() + 1;
        let first_seen = object.and_then(|it| created(&it.metadata));
        let first_seen = first_seen.map(|it| it.to_string()).unwrap_or_default();
        operations.extend(to.template.map(|template| {
            let (path, mark) = (
                annotation_path(UNDO_ANNOTATION),
                undo_mark(&template, generation, &first_seen),
            );
            json!({"op": "add", "path": path, "value": mark})
        }));
        let path = annotation_path(PROVENANCE_ANNOTATION);
        let reason = cause(to, &[]).map_or_else(String::new, |it| format!(": {it}"));
        let message = format!("undo to revision {}{reason}", to.number);
        let value = signature(target, Some(message)).await;
        operations.push(json!({"op": "add", "path": path, "value": value}));
        if goes_back {
            let path = annotation_path(names::UNDONE_ANNOTATION);
            operations.push(json!({"op": "add", "path": path, "value": generation.to_string()}));
        }
        Ok(Change {
            patch: Some(Write::Json(operations)),
            message: format!("{target} rolled back to revision {}", to.number),
        })
    })
    .await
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

/// Returns the operations that restore the options that belong to a revision. Each goes where
/// the set has it now. One that it lacks goes into an annotation, which no CRD prunes.
fn restore(set: &ManifestWorkReplicaSet, variations: &Value) -> Vec<Value> {
    let (spec, annotations) = (json!(set.spec.options), set.metadata.annotations.as_ref());
    let mut operations = Vec::new();
    for field in [
        "substitute",
        "overrides",
        "updateStrategy",
        "parts",
        "secretRefs",
        "secretSnapshots",
        "restartedAt",
    ] {
        let key = format!("{ANNOTATION_PREFIX}{field}");
        let (in_spec, in_annotation) = (format!("/spec/{field}"), annotation_path(&key));
        if annotations.is_some_and(|all| all.contains_key(&key)) {
            operations.push(json!({"op": "remove", "path": in_annotation}));
        }
        operations.extend(match (spec.get(field), variations.get(field)) {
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

fn annotation_path(key: &str) -> String {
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
