//! Stops an agent, releases the objects of its works, and removes what is left of it.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::ResourceExt;
use kube::api::{DeleteParams, DynamicObject};
use muster_api::constants::{APPLIED_MANIFEST_WORK_FINALIZER, WORK_GROUP_NAME};
use muster_api::work::AppliedManifestResourceMeta;
use muster_contract::kept::KEPT_KEY;
use muster_ctl::error::CommandError;
use muster_ctl::output::print_line;
use muster_work::apply::runs;
use muster_work::ownership::{GUARD_NAME, Owner, OwnerChange};
use muster_work::removed_works::RECORD_NAME;
use serde::Deserialize;
use serde_json::json;

use super::installation::Installation;
use super::remover::{LEASES, Remover, Result, SECRETS, Type, place, without};
use crate::cli::join::cluster_names::CLUSTER_NAMES;

const RECORDS: Type<'_> = [WORK_GROUP_NAME, "v1", "appliedmanifestworks"];
/// An agent that still runs has created a deleted record again by then.
const SETTLE_TIME: Duration = Duration::from_secs(3);

fn agent_of(record: &DynamicObject) -> &str {
    record.data["spec"]["agentID"].as_str().unwrap_or_default()
}

pub(super) async fn uninstall(remover: &Remover, id: Option<&str>) -> Result {
    let installation = Installation::find(remover, "agent").await?;
    // The entries of `muster kept`, the list of removed works and the guard belong to no agent.
    let of_works = format!("!{KEPT_KEY}");
    let records = remover.list(RECORDS, "", &of_works).await?;
    let mut others: BTreeSet<_> = records.iter().map(agent_of).collect();
    if id.is_none() && others.len() > 1 {
        return Err(CommandError::usage(format_args!(
            "several agents have works in this cluster; pass --agent-id with one of {others:?}"
        )));
    }
    others.retain(|it| id.is_some_and(|id| id != *it));
    let own = async || {
        let mut all = remover.list(RECORDS, "", &of_works).await?;
        all.retain(|it| !others.contains(agent_of(it)));
        Result::Ok(all)
    };

    installation.stop().await?;
    let released = own().await?;
    for record in &released {
        release(remover, record).await?;
    }
    for record in &released {
        remover.await_end(RECORDS, record).await?;
    }
    if remover.acts {
        tokio::time::sleep(SETTLE_TIME).await;
        if !own().await?.is_empty() {
            let message = "an agent has taken the objects back; stop it, and run this again";
            return Err(CommandError::Refused(message.to_owned()));
        }
    }
    if others.is_empty() {
        remover.delete_policy("muster-records").await?;
        // The CRD stays if it is OCM's.
        for name in [RECORD_NAME, GUARD_NAME] {
            remover.delete(RECORDS, ["", name]).await?;
        }
        match remover
            .delete(["", "v1", "configmaps"], CLUSTER_NAMES)
            .await
        {
            Err(error) if error.is_forbidden() => {}
            deleted => deleted?,
        }
        for crd in [muster_api::crds::spoke(), muster_api::crds::rules()].concat() {
            remover.delete_crd(&crd.name_any()).await?;
        }
    }
    let unlabelled = [
        (LEASES, "work-agent-lock"),
        (SECRETS, "hub-kubeconfig-secret"),
        (SECRETS, "muster-hub-kubeconfig"),
    ];
    installation.remove(&unlabelled).await
}

async fn release(remover: &Remover, record: &DynamicObject) -> Result {
    let (name, uid) = (record.name_any(), record.uid().unwrap_or_default());
    let disown = OwnerChange::Disown(Owner {
        name,
        uid,
        ..Owner::default()
    });
    let objects =
        Vec::<AppliedManifestResourceMeta>::deserialize(&record.data["status"]["appliedResources"]);
    let objects = objects.unwrap_or_default();
    let work = record.data["spec"]["manifestWorkName"]
        .as_str()
        .unwrap_or_default();
    print_line(format_args!(
        "release work {work}, objects: {}",
        objects.len()
    ))?;
    let change = |it: &DynamicObject| {
        let owners = disown.merge(it.owner_references());
        json!({"metadata": {"finalizers": without(it, runs::FINALIZER),
            "ownerReferences": owners.as_deref().unwrap_or(it.owner_references())}})
    };
    for it in &objects {
        remover
            .edit(
                [&it.group, &it.version, &it.resource],
                [&it.namespace, &it.name],
                change,
            )
            .await?;
    }
    // With this policy, the garbage collector also releases objects that are not on record.
    remover
        .unblock(RECORDS, place(record), APPLIED_MANIFEST_WORK_FINALIZER)
        .await?;
    remover
        .delete_with(RECORDS, place(record), DeleteParams::orphan())
        .await
}
