//! The gates and revisions of a set, and the differences between two of those.

use std::collections::BTreeSet;

use axum::http::Uri;
use k8s_openapi::api::apps::v1::ControllerRevision;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::consent::key_of;
use muster_contract::diff::Diff;
use muster_ctl::access::Access;
use muster_ctl::revisions::{StoredRevision, describe, releases, revisions, whole_spec};
use muster_ctl::steering::standing::{Standing, undo_facts};
use muster_ctl::target::Target;
use muster_fleet::application::masked_part;
use muster_fleet::release::{Release, Way};
use muster_fleet::replicaset::Progress;
use muster_work::preview::{Manifests, Preview};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::api::{Answer, Parameters, Refusal, offload, read_set, set_name};
use super::viewer::Viewer;

static TURNS: Semaphore = Semaphore::const_new(2);

pub(super) async fn get(uri: Uri, mut viewer: Viewer) -> Answer {
    let asked = Parameters::of(&uri);
    let client = viewer.hub_for(set_name(asked.get("set"))?.0).await?;
    offload(&TURNS, async move || {
        let (namespace, name) = set_name(asked.get("set"))?;
        let set = read_set(&client, namespace, name).await?;
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let target = Target {
            access: Access { client, namespace },
            name,
        };
        let found = revisions(&target, &set).await?;
        let all = releases(&set, &found);
        if !asked.get("to").is_empty() {
            let (old, old_options) = content(&target, &all, asked.get("from")).await?;
            let (new, new_options) = content(&target, &all, asked.get("to")).await?;
            let options = Diff::between(&old_options, &new_options).to_string();
            return Ok(
                json!({"changes": Preview::estimate(&old, &new, None).changes, "options": options}),
            );
        }
        let wanted = target.revision(&set)?;
        let last_wanted = all.iter().rposition(|it| it.1.0.template == Some(wanted));
        let (standing, around) = (
            Standing::of(&target, &set, Some(&found))?,
            undo_facts(&target, &set).await,
        );
        let mut rows = Box::pin(describe(&target, &set, &all)).await;
        for (at, (row, (release, _))) in rows.iter_mut().zip(&all).enumerate() {
            let way = standing
                .steering()
                .order_undo(Some(release.number), &around);
            row["isWanted"] = (last_wanted == Some(at)).into();
            row["canRestore"] = matches!(way, Ok(Way::Restore(..))).into();
        }
        rows.reverse();
        let last_good = match standing.steering().undo(None) {
            Ok(Way::Restore(release, _)) => Some(release.number),
            _ => None,
        };
        let options = set
            .spec
            .options
            .clone()
            .with_annotations(set.metadata.annotations.as_ref());
        let gates = options.map(|it| json!(it.gates)).unwrap_or_default();
        let dropped = Box::pin(dropped(&target, &set, &all)).await;
        Ok(json!({"revisions": rows, "lastGood": last_good, "gates": gates, "dropped": dropped}))
    })
    .await
}

fn keys_of(manifests: &Value) -> BTreeSet<String> {
    manifests
        .as_array()
        .into_iter()
        .flatten()
        .map(key_of)
        .collect()
}

/// Returns the last release, and those of its objects that the spec lacks, if the brake holds the spec
/// and both can be read.
async fn dropped(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    all: &[(Release, &StoredRevision)],
) -> Option<Value> {
    const MANIFESTS: &str = "/manifestWorkTemplate/workload/manifests";
    if !Progress::is_braked(set) {
        return None;
    }
    let (release, stored) = all.iter().rfind(|it| !it.0.goes_back)?;
    let before = whole_spec(target, &stored.1, false).await.ok()?;
    let mut staying = json!(set.spec)
        .pointer(MANIFESTS)
        .map(keys_of)
        .unwrap_or_default();
    let options = set.spec.options.clone();
    let options = options
        .with_annotations(set.metadata.annotations.as_ref())
        .ok()?;
    for name in options.parts.unwrap_or_default() {
        let part = target.api::<ControllerRevision>().get(&name).await.ok()?;
        staying.extend(keys_of(&masked_part(&part)["manifests"]));
    }
    let mut objects = keys_of(before.pointer(MANIFESTS)?);
    objects.retain(|it| !staying.contains(it));
    Some(json!({"release": release.number, "objects": objects}))
}

/// Returns the manifests of a revision with those of its parts, and the rest of it.
async fn content(
    target: &Target,
    all: &[(Release, &StoredRevision)],
    number: &str,
) -> Result<(Manifests, Value), Refusal> {
    let stored = all.iter().find(|it| it.0.number.to_string() == number);
    let (_, (_, object)) =
        stored.ok_or_else(|| Refusal::invalid(format_args!("there is no revision {number:?}")))?;
    let mut spec = Box::pin(whole_spec(target, object, false)).await?;
    let workload = spec["manifestWorkTemplate"]["workload"].take();
    Ok((Manifests::of(&json!({"workload": workload})), spec))
}
