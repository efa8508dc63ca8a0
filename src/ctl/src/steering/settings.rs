//! The part of `muster rollout undo` that restores what an apply has changed besides the template.

use muster_api::placement::Placement;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::application::{History, Settings};
use muster_fleet::replicaset::Revision;
use serde_json::Value;

use crate::error::{CommandError, failed_to};
use crate::fetch;
use crate::target::Target;

/// Returns the operations that undo the last change of a set, if that has kept its template.
pub(super) async fn undo_last_change(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<Option<Vec<Value>>, CommandError> {
    let history = History::read(&set.metadata);
    match history.before_last_change(set, &target.revision(set)?) {
        Some(settings) => operations(target, set, Some(settings)).await.map(Some),
        None => Ok(None),
    }
}

/// Returns the operations that restore the settings of revision `to`. One that a restart or a new
/// Secret has replaced has those of its successor.
pub(super) async fn restore(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    known: &[Revision],
    to: &Revision,
) -> Result<Vec<Value>, CommandError> {
    let history = History::read(&set.metadata);
    let mut since = known.iter().filter(|it| it.number >= to.number);
    let settings = since.find_map(|it| history.of_template(set, it.template.as_ref()?));
    operations(target, set, settings).await
}

async fn operations(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    settings: Option<Settings>,
) -> Result<Vec<Value>, CommandError> {
    let references = settings.iter().flat_map(|it| &it.placement_refs);
    for name in references.map(|it| &it.name) {
        if set.spec.placement_refs.iter().any(|it| it.name == *name) {
            continue;
        }
        let found = fetch::get(&target.api::<Placement>(), name).await;
        if found
            .map_err(failed_to(format!("read placement {name}")))?
            .is_none()
        {
            return Err(target.refused(format_args!(
                "its earlier placement {name} is gone; create it again, or apply the earlier manifests"
            )));
        }
    }
    let mut operations = settings.map_or_else(Vec::new, |it| it.operations(set));
    operations.extend(History::read(&set.metadata).operation(set, &target.revision(set)?));
    Ok(operations)
}
