//! The gates and revisions of a set, and the differences between two of those.

use axum::http::Uri;
use muster_contract::diff::Diff;
use muster_ctl::access::Access;
use muster_ctl::revisions::{
    StoredRevision, cause, provenance, releases, revisions, running, shipped, whole_spec,
};
use muster_ctl::steering::standing::Standing;
use muster_ctl::target::Target;
use muster_fleet::blueprint::template_id;
use muster_fleet::release::{Release, State, Way};
use muster_fleet::replicaset::{Outcome, masked_spec};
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
        let all = releases(&set, &found);
        if !asked.get("to").is_empty() {
            let (old, old_options) = content(&target, &all, asked.get("from")).await?;
            let (new, new_options) = content(&target, &all, asked.get("to")).await?;
            let options = Diff::between(&old_options, &new_options).to_string();
            return Ok(json!({"changes": Preview::estimate(&old, &new, None).changes, "options": options}));
        }
        let wanted = target.revision(&set)?;
        let last_wanted = all.iter().rposition(|it| it.1.0.template == Some(wanted));
        let mut rows = Vec::new();
        for (at, (release, stored)) in all.iter().enumerate().rev() {
            let ((revision, object), number) = (stored, release.number);
            // The hub may just have removed the parts of the oldest one.
            let spec = Box::pin(whole_spec(&target, object, false)).await;
            let outcome = match release.state {
                State::Complete => Some(Outcome::Succeeded),
                State::Failed => Some(Outcome::Failed),
                State::Rolling | State::Replaced => None,
            };
            rows.push(json!({"number": number, "created": shipped(release, stored),
                "cause": cause(revision, number, &all[..at]), "release": provenance(revision, number),
                "outcome": outcome, "hasFailed": release.state == State::Failed, "failure": release.failure,
                "images": images(&spec.unwrap_or_else(|_| masked_spec(object))),
                "isWanted": last_wanted == Some(at), "isRunning": running(&set).is_some_and(|it| it.0 == number)}));
        }
        let last_good = match Standing::of(&target, &set, Some(&found))?.steering().undo(None) {
            Ok(Way::Restore(release, _)) => Some(release.number),
            _ => None,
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
