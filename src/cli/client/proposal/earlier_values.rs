//! Reads the values that the Secrets of a set have before an apply.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::parts;
use muster_ctl::print;
use muster_ctl::revisions::restored_revision;
use muster_ctl::target::Target;
use muster_fleet::application::{EarlierValues, masked_part, secret_prefix};
use muster_fleet::blueprint::Variations;
use muster_fleet::release::Releases;
use muster_fleet::replicaset::{Pins, stored_template, stored_variations};
use muster_yaml::documents::Document;

/// Reads only what the Secrets among the `documents` need.
pub(super) async fn earlier_values(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    documents: &[Document],
    reads_secrets: bool,
) -> Result<EarlierValues, CommandError> {
    let secrets = documents.iter().filter(|it| it.kind() == "Secret");
    let names: BTreeSet<_> = secrets.map(Document::name).collect();
    let mut values = EarlierValues::default();
    values.are_unread = !reads_secrets;
    values.are_undone = Releases::read(set.metadata.annotations.as_ref()).is_some_and(|record| {
        let restored = record.restored.and_then(|it| record.get(it));
        let running = restored.unwrap_or(&record.current).manifests;
        (record.all()).any(|it| it.manifests == running && it.undo.is_some())
    });
    if names.is_empty() {
        return Ok(values);
    }
    for manifest in &set.spec.manifest_work_template.workload.manifests {
        values.add_manifest(&manifest.to_value().unwrap_or_default());
    }
    let options = set.spec.options.clone();
    let options = options.with_annotations(set.metadata.annotations.as_ref());
    let options = options.unwrap_or_default();
    let pins = Pins::read(&set.metadata);
    let secret_refs = options.secret_refs.unwrap_or_default();
    // After an undo, only the snapshot has the values.
    let undone = secret_refs.iter().filter(|it| pins.is_behind(&it.name));
    let snapshots = undone.filter_map(|it| Some((it.name.clone(), pins.get(&it.name)?.clone())));
    let variations = Variations {
        substitute: options.substitute == Some(true),
        overrides: options.overrides.unwrap_or_default(),
        update_strategy: None,
        parts: options.parts.unwrap_or_default(),
        secret_snapshots: snapshots.collect(),
        secret_refs,
        restarted_at: None,
    };
    Box::pin(add_stored(target, &variations, &names, &mut values)).await?;
    if !reads_secrets {
        return Ok(values);
    }

    // After a rollback, the spec has the values of the failed release.
    match Box::pin(restored_revision(target, set)).await {
        Ok(Some(revision)) => {
            let mut restored = EarlierValues::default();
            let manifests =
                stored_template(&revision).and_then(|it| it["workload"]["manifests"].as_array());
            for manifest in manifests.into_iter().flatten() {
                restored.add_manifest(manifest);
            }
            let variations = stored_variations(&revision).unwrap_or_default();
            Box::pin(add_stored(target, &variations, &names, &mut restored)).await?;
            values.supersede(restored);
        }
        Ok(None) => {}
        Err(CommandError::Api {
            source: kube::Error::Api(status),
            ..
        }) if status.is_forbidden() => {
            print::note(
                "you may not read the revisions, so Secrets are compared with the failed release",
            );
        }
        Err(error) => return Err(error),
    }
    Ok(values)
}

/// Adds the values that a template keeps in its parts and in Secrets on the hub.
async fn add_stored(
    target: &Target,
    variations: &Variations,
    names: &BTreeSet<&str>,
    values: &mut EarlierValues,
) -> Result<(), CommandError> {
    // Only these leave values in the manifests. Otherwise a part is read for a Secret's annotations.
    let has_variations = !variations.overrides.is_empty() || variations.substitute;
    for name in &variations.parts {
        if !has_variations && names.iter().all(|it| values.has(it)) {
            break;
        }
        let part = target.api::<ControllerRevision>().get_opt(name).await;
        let Some(part) = part.map_err(failed_to(format!("read part {name}")))? else {
            continue;
        };
        let data = if values.are_unread {
            masked_part(&part)
        } else {
            Box::pin(parts::reveal(target, part, &[])).await?.data.0
        };
        let manifests = data["manifests"].as_array();
        for manifest in manifests.into_iter().flatten() {
            values.add_manifest(manifest);
        }
    }
    let prefix = secret_prefix(&target.name);
    for reference in &variations.secret_refs {
        let own = &reference.name;
        if !values.are_unread && own.starts_with(&prefix) && names.contains(&*reference.target.name)
        {
            let name = variations.secret_snapshots.get(own).unwrap_or(own);
            let stored = target.api::<Secret>().get_opt(name).await;
            let stored = stored.map_err(failed_to(format!("read Secret {name}")))?;
            let data = stored.and_then(|it| it.data).unwrap_or_default();
            values.add_reference(&reference.target, data);
        }
    }
    Ok(())
}
