//! `muster rollout history` and `undo`: the revisions of a set's template.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set_options::ANNOTATION_PREFIX;
use muster_contract::annotations::UNDO_ANNOTATION;
use muster_fleet::application::masked_part;
use muster_fleet::release::{PROVENANCE_ANNOTATION, Provenance, Releases, RevisionId, undo_mark};
use muster_fleet::replicaset::{
    Pause, Revision, Undo, created, is_concealed, is_controlled_by, is_paused, masked_spec,
    owner_label, reveal, stored_template, stored_variations, undo,
};
use serde_json::{Value, json};

use super::args::HistoryArgs;
use super::failure::failure;
use super::settings;
use super::update::{Change, Write, update_set};
use super::user::signature;
use crate::cli::client::failure_log::FailureLog;
use crate::cli::client::parts;
use crate::cli::client::set::Target;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::output::print_line;
use muster_ctl::print;
use muster_ctl::table::{one_line, table};

/// A revision and the object that stores it.
pub type StoredRevision = (Revision, ControllerRevision);

/// Lists the revisions of a set, oldest first.
pub async fn revisions(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<Vec<StoredRevision>, CommandError> {
    let owner = owner_label(&target.access.namespace, &target.name);
    let selector = format!("{}={owner}", names::REPLICA_SET_REVISION_LABEL);
    let api: Api<ControllerRevision> =
        Api::namespaced(target.access.client.clone(), &target.access.namespace);
    let list = api.list(&ListParams::default().labels(&selector)).await;
    let list = list.map_err(|source| target.failed("list the revisions of", source))?;
    let uid = set.uid().unwrap_or_default();
    let ours = list.items.into_iter();
    let mut all: Vec<StoredRevision> = ours
        .filter(|object| is_controlled_by(object, &uid))
        .map(|object| (Revision::read(&object), object))
        .collect();
    all.sort_by_key(|(revision, _)| revision.number);
    Ok(all)
}

/// Returns a revision with the values of its Secrets.
async fn revealed(
    target: &Target,
    object: &ControllerRevision,
) -> Result<ControllerRevision, CommandError> {
    let mut object = object.clone();
    if is_concealed(&object) {
        let secret = target.api::<Secret>().get(&object.name_any()).await;
        let secret = secret.map_err(|source| target.failed("read a revision of", source))?;
        reveal(&mut object, &secret).map_err(|error| target.refused(error))?;
    }
    Ok(object)
}

/// Returns the spec of a revision, with the manifests of its parts among those of its template.
pub async fn whole_spec(
    target: &Target,
    object: &ControllerRevision,
    with_values: bool,
) -> Result<Value, CommandError> {
    let mut spec = if with_values {
        revealed(target, object).await?.data.0["spec"].take()
    } else {
        masked_spec(object)
    };
    for name in stored_variations(object).unwrap_or_default().parts {
        let part = target.api::<ControllerRevision>().get(&name).await;
        let part = part.map_err(failed_to(format!("read part {name}")))?;
        let mut data = if with_values {
            parts::reveal(target, part, &[]).await?.data.0
        } else {
            masked_part(&part)
        };
        let further = data["manifests"].as_array_mut().map(std::mem::take);
        match &mut spec["manifestWorkTemplate"]["workload"]["manifests"] {
            Value::Array(all) => all.extend(further.into_iter().flatten()),
            absent => *absent = further.unwrap_or_default().into(),
        }
    }
    Ok(spec)
}

pub(super) async fn show(args: &HistoryArgs) -> Result<(), CommandError> {
    let target = Target::open(&args.set).await?;
    let set = target.get().await?;
    let mut found = revisions(&target, &set).await?;
    // The hub marks a revision later than its set, and not during a pause.
    for (revision, _) in &mut found {
        let own = revision.template.and_then(|it| failure(&set, &it));
        revision.failure = revision.failure.take().or(own);
    }
    if let Some(number) = args.revision {
        let wanted = found.iter().find(|(known, _)| known.number == number);
        let Some((revision, object)) = wanted else {
            return Err(CommandError::NotFound(format!(
                "revision {number} of {target}"
            )));
        };
        let spec = Box::pin(whole_spec(&target, object, args.show_secrets)).await?;
        let yaml = muster_yaml::from_json(&spec["manifestWorkTemplate"].to_string());
        let yaml = yaml.map_err(|source| CommandError::Yaml {
            what: format!("revision {number} of {target}"),
            source,
        })?;
        print_line(yaml.trim_end())?;
        if let Some(failure) = describe_failure(&target, &set, revision, true).await {
            print::note(failure);
        }
        return Ok(());
    }
    let template = running_template(&target, &set, &found)?;
    if found.is_empty() {
        return print_line(format!("{target} has no revisions"));
    }
    let rows = (found.iter().enumerate()).map(|(at, it)| row(it, &found[..at], &template));
    let header = ["REVISION", "CREATED", "CURRENT", "CHANGE-CAUSE", "BY"];
    print_line(table(header, rows))?;
    // Standard output stays a table.
    for (revision, _) in &found {
        describe_releases(revision).for_each(print::note);
    }
    let mut releases = found.iter().flat_map(|it| &it.0.releases);
    if releases.any(|it| it.user.is_some() && !it.is_verified) {
        print::note(
            "these users are the word of their clients; Kubernetes' audit log has the logins",
        );
    }
    let last = found.iter().rfind(|it| it.0.failure.is_some());
    for (revision, _) in &found {
        let with_log = last.is_some_and(|it| it.0 == *revision);
        if let Some(failure) = describe_failure(&target, &set, revision, with_log).await {
            print::note(failure);
        }
    }
    Ok(())
}

/// Says why a revision has failed, if that is known.
async fn describe_failure(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    revision: &Revision,
    with_log: bool,
) -> Option<String> {
    let failure = revision.failure.as_ref()?;
    let time = failure.time.strftime("%Y-%m-%dT%H:%M:%SZ");
    let text = format!(
        "revision {} failed at {time}: {}",
        revision.number,
        one_line(&failure.reason)
    );
    if with_log && let Ok(Some(log)) = FailureLog::of(&target.access.client, set, failure).await {
        return Some(format!("{text}\n{log}"));
    }
    Some(text)
}

/// Returns the hash of the revision that most clusters get: the spec's, unless that was rolled back.
pub fn running_template(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    found: &[StoredRevision],
) -> Result<[u8; 32], CommandError> {
    let template = target.revision(set)?;
    // A template that the brake holds has no revision.
    let is_known = found.iter().any(|it| it.0.template == Some(template));
    let record = Releases::read(set.metadata.annotations.as_ref()).filter(|_| !is_known);
    let released = record.map(|it| it.restored.unwrap_or(it.current.revision));
    let restored = restored(set, &template).or(released);
    let restored = found
        .iter()
        .find(|it| restored.is_some() && it.0.id() == restored);
    Ok(restored.and_then(|it| it.0.template).unwrap_or(template))
}

/// Returns the revision to which the hub has rolled a set back, with the values of its Secrets.
pub(in crate::cli::client) async fn restored_revision(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<Option<ControllerRevision>, CommandError> {
    if restored(set, &target.revision(set)?).is_none() {
        return Ok(None);
    }
    let found = revisions(target, set).await?;
    let running = running_template(target, set, &found)?;
    match found.iter().find(|(it, _)| it.template == Some(running)) {
        Some((_, object)) => revealed(target, object).await.map(Some),
        None => Ok(None),
    }
}

/// Returns the revision that most clusters run, if the release of this template has been rolled back.
fn restored(set: &ManifestWorkReplicaSet, template: &[u8; 32]) -> Option<RevisionId> {
    let releases = Releases::read(set.metadata.annotations.as_ref())?;
    (releases.restored).filter(|_| releases.current.revision == RevisionId::of(template))
}

/// Returns why a revision was last shipped. A set keeps its change cause for the next revision, which
/// that does not describe.
pub fn cause<'a>(revision: &'a Revision, earlier: &[StoredRevision]) -> Option<&'a str> {
    let message = revision
        .releases
        .last()
        .and_then(|it| it.message.as_deref());
    let is_own = |it: &&str| {
        earlier
            .last()
            .is_none_or(|last| last.0.cause.as_deref() != Some(it))
    };
    message.or(revision.cause.as_deref().filter(is_own))
}

/// Returns when a revision was last shipped.
pub fn shipped((revision, object): &StoredRevision) -> Option<Timestamp> {
    let last = revision.releases.last().and_then(|it| it.time);
    last.or_else(|| created(&object.metadata))
}

fn format_time(time: Option<Timestamp>) -> String {
    let text = time.map(|it| it.strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
    text.unwrap_or_else(|| "<unknown>".to_owned())
}

fn row(stored: &StoredRevision, earlier: &[StoredRevision], template: &[u8; 32]) -> [String; 5] {
    let revision = &stored.0;
    let current = revision.template.as_ref() == Some(template);
    let cause = one_line(cause(revision, earlier).unwrap_or("<none>"));
    let user = revision.releases.last().and_then(|it| it.user.as_deref());
    [
        revision.number.to_string(),
        format_time(shipped(stored)),
        if current { "*" } else { "" }.to_owned(),
        if revision.has_failed() {
            format!("(failed) {cause}")
        } else {
            cause
        },
        one_line(user.unwrap_or("<unknown>")),
    ]
}

/// Says what the row of a revision leaves out: its earlier releases, and who has approved or aborted one.
fn describe_releases(revision: &Revision) -> impl Iterator<Item = String> {
    let all = revision.releases.iter().enumerate();
    all.filter_map(|(at, release)| {
        let Provenance {
            user,
            message,
            approvals,
            aborted_by,
            ..
        } = release;
        let is_last = at + 1 == revision.releases.len();
        let mut facts = Vec::new();
        if !is_last {
            let user = user.as_deref().map(|it| format!(" by {it}"));
            let message = message.as_deref().map(|it| format!(" ({it})"));
            let (user, message) = (user.unwrap_or_default(), message.unwrap_or_default());
            facts.push(format!(
                "also shipped at {}{user}{message}",
                format_time(release.time)
            ));
        }
        facts.extend(approvals.iter().map(|(group, user)| match &**user {
            "" => format!("{group} approved"),
            user => format!("{group} approved by {user}"),
        }));
        facts.extend(aborted_by.iter().map(|user| format!("aborted by {user}")));
        let text = one_line(&facts.join(", "));
        (!facts.is_empty()).then(|| format!("revision {}: {text}", revision.number))
    })
}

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
    use super::*;

    fn revision(cause: Option<&str>) -> Revision {
        Revision {
            name: "web-1".to_owned(),
            uid: "u".to_owned(),
            version: "1".to_owned(),
            outcome: None,
            failure: None,
            parts: Vec::new(),
            secrets: Vec::new(),
            has_values: false,
            releases: Vec::new(),
            number: 3,
            template: Some([1; 32]),
            cause: cause.map(ToOwned::to_owned),
        }
    }

    #[test]
    fn a_row_has_the_last_release_and_no_inherited_cause() {
        let stored = |cause| (revision(cause), ControllerRevision::default());
        let first = stored(Some("two\nlines"));
        assert_eq!(
            row(&first, &[], &[1; 32]),
            ["3", "<unknown>", "*", "two lines", "<unknown>"]
        );
        let earlier = [first.clone()];
        assert_eq!(row(&first, &earlier, &[2; 32])[2..4], ["", "<none>"]);
        let mut shipped = first;
        shipped.0.releases = vec![Provenance {
            time: "2026-01-02T03:04:05.678Z".parse().ok(),
            ..Provenance::signature(Some("ann".to_owned()), Some("abc123".to_owned()))
        }];
        let expected = ["3", "2026-01-02T03:04:05Z", "*", "abc123", "ann"];
        assert_eq!(row(&shipped, &earlier, &[1; 32]), expected);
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
