//! The gates and revisions of a set, and the differences between two of those.

use axum::http::Uri;
use muster_contract::diff::Diff;
use muster_ctl::access::Access;
use muster_ctl::revisions::{
    StoredRevision, cause, revisions, running_template, shipped, whole_spec,
};
use muster_ctl::target::Target;
use muster_fleet::blueprint::template_id;
use muster_fleet::release::Releases;
use muster_fleet::replicaset::{Undo, masked_spec, undo};
use muster_inspect::images::images;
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
        let target = Target { access: Access { client, namespace }, name };
        let found = revisions(&target, &set).await?;
        if !asked.get("to").is_empty() {
            let (old, old_options) = content(&target, &found, asked.get("from")).await?;
            let (new, new_options) = content(&target, &found, asked.get("to")).await?;
            let options = Diff::between(&old_options, &new_options).to_string();
            return Ok(json!({"changes": Preview::estimate(&old, &new, None).changes, "options": options}));
        }
        let (wanted, running) = (target.revision(&set)?, running_template(&target, &set, &found)?);
        let mut rows = Vec::new();
        for (at, stored) in found.iter().enumerate().rev() {
            let (revision, object) = stored;
            // The hub may just have removed the parts of the oldest one.
            let spec = Box::pin(whole_spec(&target, object, false)).await;
            rows.push(json!({"number": revision.number, "created": shipped(stored), "cause": cause(revision, &found[..at]),
                "release": revision.releases.last(),
                "outcome": revision.outcome, "hasFailed": revision.has_failed(), "failure": revision.failure,
                "images": images(&spec.unwrap_or_else(|_| masked_spec(object))),
                "isWanted": revision.template == Some(wanted), "isRunning": revision.template == Some(running)}));
        }
        let known: Vec<_> = found.iter().map(|it| it.0.clone()).collect();
        let releases = Releases::read(set.metadata.annotations.as_ref());
        let last_good = match undo(&known, &wanted, releases.as_ref(), None) {
            Ok(Undo::To(revision)) => Some(revision.number),
            Ok(Undo::Already(_)) | Err(_) => None,
        };
        let options = set.spec.options.clone().with_annotations(set.metadata.annotations.as_ref());
        Ok(json!({"template": template_id(&wanted), "revisions": rows,
            "lastGood": last_good,
            "gates": options.map(|it| json!(it.gates)).unwrap_or_default(),
            "isDeleted": set.metadata.deletion_timestamp.is_some()}))
    })
    .await
}

/// Returns the manifests of a revision with those of its parts, and the rest of it.
async fn content(
    target: &Target,
    found: &[StoredRevision],
    number: &str,
) -> Result<(Manifests, Value), Refusal> {
    let stored = found.iter().find(|it| it.0.number.to_string() == number);
    let (_, object) =
        stored.ok_or_else(|| Refusal::invalid(format_args!("there is no revision {number:?}")))?;
    let mut spec = Box::pin(whole_spec(target, object, false)).await?;
    let workload = spec["manifestWorkTemplate"]["workload"].take();
    Ok((Manifests::of(&json!({"workload": workload})), spec))
}
