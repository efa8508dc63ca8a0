//! Refuses an apply with which OCM's agent would take over the objects of others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::api::{DeleteParams, PostParams};
use kube::{Api, ResourceExt};
use muster_api::conditions::{TRUE, find};
use muster_api::constants::{PROTECT_DATA_LABEL, REASON_AGENT_CONNECTED, WORK_APPLIED};
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_fleet::application::Objects;
use muster_fleet::set::ManifestWorkReplicaSet;
use muster_membership::roster::{self, Entry};
use muster_query::carrier::{self, Purpose};
use muster_work::consent::key_of;
use muster_work::{safeguard, survey};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::plan::{Plan, unrendered};
use super::selection::selected;
use super::sides::{Sides, manifests, parse};
use crate::cli::client::set::{CONCURRENT_WRITES, Target};
use muster_ctl::error::CommandError;

/// A cluster whose agent has not reacted in this time counts as offline.
const FIRST_ANSWER: Duration = Duration::from_secs(3);
/// OCM's agent looks at objects every ten seconds.
const FULL_ANSWER: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Keeps a survey and its answer well within the size of a work.
const OBJECTS_PER_WORK: usize = 200;

/// Returns whether a cluster may be online with an agent that is not muster's.
fn may_have_other_agent(cluster: &Entry) -> bool {
    let available = cluster.available.as_ref();
    cluster.agent_version.is_none()
        && available.is_none_or(|it| it.status == TRUE && it.reason != REASON_AGENT_CONNECTED)
}

/// Fails if such an agent reports an object that is new to the set in its cluster, and belongs to no work.
pub(in crate::cli::client) async fn refuse_takeovers(
    target: &Target,
    old: Option<&ManifestWorkReplicaSet>,
    new: &Objects,
) -> Result<(), CommandError> {
    if let Some(old) = old.filter(|it| it.spec.placement_refs == new.set.spec.placement_refs) {
        let keys = async |objects| {
            let all = manifests(&unrendered(target, objects).await.ok()?);
            Some(all.iter().map(key_of).collect::<BTreeSet<_>>())
        };
        let old = Objects::from(old.clone());
        if (keys(new).await.zip(keys(&old).await)).is_some_and(|it| it.0.is_subset(&it.1)) {
            return Ok(());
        }
    }
    // A member of a team may read neither clusters nor works.
    let all = roster::read(&target.access.client)
        .await
        .unwrap_or_default();
    let others = all
        .into_iter()
        .filter(may_have_other_agent)
        .map(|it| it.name);
    let mut others: Vec<_> = others.collect();
    if !others.is_empty() {
        let selected = selected(target, new, None).await.unwrap_or_default();
        others.retain(|it| selected.contains(it));
    }
    if others.is_empty() {
        return Ok(());
    }
    let plan = Plan::read(target, new, &others).await?;
    let asked = stream::iter(&plan.clusters)
        .map(async |(cluster, sides)| (cluster, foreign_objects(target, cluster, sides).await));
    let answers: BTreeMap<_, _> = asked.buffer_unordered(CONCURRENT_WRITES).collect().await;
    match answers.into_iter().find(|it| it.1.as_ref().is_none_or(|all| !all.is_empty())) {
        None => Ok(()),
        Some((cluster, None)) => Err(target.refused(format_args!(
            "nothing was changed: the agent of cluster {cluster} has not said which of the objects exist"
        ))),
        Some((cluster, Some(objects))) => Err(target.refused(format_args!(
            "nothing was changed: muster did not create {} in cluster {cluster}, whose agent would \
             overwrite that and delete it with the set; if that is meant, use --take-over",
            objects.join(", ")
        ))),
    }
}

/// Asks a cluster about the objects that are new to it. Returns `None` if its agent stops halfway.
async fn foreign_objects(target: &Target, cluster: &str, sides: &Sides) -> Option<Vec<String>> {
    let old = manifests(sides.old.iter().map(|it| &it.spec));
    let (old, new) = (
        old.iter().map(key_of).collect::<BTreeSet<_>>(),
        manifests(&sides.new),
    );
    let added = new
        .iter()
        .filter(|it| survey::includes(it) && !old.contains(&key_of(it)));
    let mut found = Vec::new();
    for manifests in added.collect::<Vec<_>>().chunks(OBJECTS_PER_WORK) {
        found.extend(ask(target, cluster, &survey::spec(manifests)).await?);
    }
    Some(found)
}

async fn ask(target: &Target, cluster: &str, spec: &Value) -> Option<Vec<String>> {
    let id = format!("{:016x}", rand::random::<u64>());
    let mut work = carrier::work(Purpose::DryRun(0), &id, spec);
    // muster's own agent says that it follows this label, and needs no survey.
    (work.labels_mut()).insert(PROTECT_DATA_LABEL.to_owned(), "true".to_owned());
    let client = &target.access.client;
    let carriers = Api::namespaced_with(client.clone(), cluster, &carrier::resource());
    if carriers
        .create(&PostParams::default(), &work)
        .await
        .is_err()
    {
        return Some(Vec::new());
    }
    let api = Api::<RawManifestWork>::namespaced(client.clone(), cluster);
    let (name, started) = (work.name_any(), Instant::now());
    let found = loop {
        let status = api.get(&name).await.ok().and_then(|it| it.status);
        let status: ManifestWorkStatus = parse(status.as_deref());
        let generation =
            find(&status.conditions, WORK_APPLIED).and_then(|it| it.observed_generation);
        match generation.map(|it| safeguard::is_ignored(work.labels(), &status.conditions, it)) {
            None if started.elapsed() < FIRST_ANSWER => {}
            None | Some(false) => break Some(Vec::new()),
            Some(true) => match survey::foreign_objects(&status) {
                None if started.elapsed() < FULL_ANSWER => {}
                found => break found,
            },
        }
        sleep(POLL_INTERVAL).await;
    };
    // The hub deletes a carrier that is left behind.
    let _ = api.delete(&name, &DeleteParams::default()).await;
    found
}
