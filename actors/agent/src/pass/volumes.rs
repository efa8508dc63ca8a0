//! Finds what the deletion of claims affects: the pods that run with them, and their volumes.

use std::collections::HashSet;

use muster_work::protection::keep_annotation;
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::served::ListedType;
use crate::client::spoke::{Detail, Spoke, Target};
use crate::pass::ancestry::{Fate, Owners};
use crate::pass::contents::{is_terminating, name_of, uid_of};
use crate::pass::dependents::may_list;

/// Names a pod that runs with one of these claims of a namespace, as far as the agent may see. A pod
/// that goes with one of the `going` objects does not count.
pub(super) async fn user(
    spoke: &Spoke,
    owners: &mut Owners,
    claims: &[&Value],
    going: &HashSet<String>,
) -> Result<Option<String>, ApiError> {
    let Some(namespace) = claims
        .first()
        .and_then(|it| it["metadata"]["namespace"].as_str())
    else {
        return Ok(None);
    };
    let pods: Vec<Value> = match spoke
        .list(Target::core("pods", namespace), Detail::Full)
        .await
    {
        Err(error) if error.is_forbidden() || error.is_not_found() => return Ok(None),
        listed => listed?,
    };
    let uses = |pod: &&Value| {
        let volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
        let mut names = volumes.map(|it| &it["persistentVolumeClaim"]["claimName"]);
        !is_terminating(pod)
            && !matches!(
                pod["status"]["phase"].as_str(),
                Some("Succeeded" | "Failed")
            )
            && names.any(|name| claims.iter().any(|it| name == name_of(it)))
    };
    for pod in pods.iter().filter(uses) {
        let ancestry = owners.ancestry(spoke, pod).await?;
        if ancestry.fate != Fate::Collected && !ancestry.includes(going) {
            return Ok(Some(name_of(pod).to_owned()));
        }
    }
    Ok(None)
}

/// A volume that Kubernetes erases once its claim is gone.
#[derive(Debug)]
pub(super) struct Volume {
    pub(super) name: String,
    /// Whether it asks to be kept.
    pub(super) is_kept: bool,
    claim_uid: Value,
}

/// The volumes of a cluster whose reclaim policy is not `Retain`.
#[derive(Debug, Default)]
pub(super) struct Volumes {
    all: Option<Vec<Volume>>,
    /// Whether the agent may not list them.
    pub(super) are_hidden: bool,
}

impl Volumes {
    /// Returns the volumes that are bound to these claims, as far as the agent may see.
    pub(super) async fn of(
        &mut self,
        spoke: &Spoke,
        claims: &[&Value],
    ) -> Result<Vec<&Volume>, ApiError> {
        if self.all.is_none() && !claims.is_empty() {
            let (type_, mut all) = (ListedType::new("", "v1", "persistentvolumes"), None);
            if may_list(spoke, &type_, "").await? {
                let listed = spoke.list::<Value>(Target::collection(&type_, ""), Detail::Full);
                all = match listed.await {
                    Err(error) if error.is_forbidden() || error.is_not_found() => None,
                    listed => Some(listed?),
                };
            }
            self.are_hidden = all.is_none();
            let is_erased = |it: &&Value| {
                let policy = it["spec"]["persistentVolumeReclaimPolicy"].as_str();
                policy.is_some_and(|it| it != "Retain")
            };
            let erased = all.iter().flatten().filter(is_erased).map(|it| Volume {
                name: name_of(it).to_owned(),
                is_kept: keep_annotation(it).is_some(),
                claim_uid: it["spec"]["claimRef"]["uid"].clone(),
            });
            self.all = Some(erased.collect());
        }
        let is_bound = |volume: &&Volume| claims.iter().any(|it| volume.claim_uid == uid_of(it));
        Ok(self.all.iter().flatten().filter(is_bound).collect())
    }
}
