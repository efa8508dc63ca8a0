//! `muster rollout restart`: a release that differs only in an annotation of its pods.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::annotations::CONSENT_ANNOTATION;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::output::print_line;
use muster_ctl::steering::update::{Change, Write, update_set};
use muster_ctl::steering::user::signature;
use muster_ctl::target::Target;
use muster_fleet::application::masked_part;
use muster_fleet::blueprint::{RESTARTED_ANNOTATION, is_restartable};
use muster_fleet::release::PROVENANCE_ANNOTATION;
use muster_fleet::replicaset::{SetConfig, is_paused};
use serde_json::{Value, json};

use crate::cli::client::set::SetArgs;

pub(super) async fn run(args: &SetArgs) -> Result<(), CommandError> {
    let target = args.open().await?;
    let signature = signature(&target, Some("restart".to_owned())).await;
    let message = update_set(&target, async |set: &ManifestWorkReplicaSet| {
        if is_paused(set.metadata.annotations.as_ref()) {
            return Err(target.refused("cannot restart a paused set; resume it first"));
        }
        if !Box::pin(has_workloads(&target, set)).await? {
            return Err(target.refused("the template has no Deployment, StatefulSet or DaemonSet"));
        }
        // A consent belongs to the release that ends here.
        let annotations = json!({RESTARTED_ANNOTATION: Timestamp::now(), PROVENANCE_ANNOTATION: signature,
            CONSENT_ANNOTATION: null});
        Ok(Change {
            patch: Some(Write::Merge(json!({"metadata": {"annotations": annotations}}))),
            message: format!("{target} restarted"),
        })
    })
    .await?;
    print_line(message)
}

async fn has_workloads(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<bool, CommandError> {
    let has_some =
        |it: &Value| (it["manifests"].as_array().into_iter().flatten()).any(is_restartable);
    if has_some(&json!(set.spec.manifest_work_template.workload)) {
        return Ok(true);
    }
    let config = SetConfig::of(set).map_err(|error| target.refused(error))?;
    for name in &config.blueprint.variations().parts {
        let part = target.api::<ControllerRevision>().get(name).await;
        let part = part.map_err(failed_to(format!("read part {name}")))?;
        if has_some(&masked_part(&part)) {
            return Ok(true);
        }
    }
    Ok(false)
}
