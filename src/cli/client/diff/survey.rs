//! Refuses an apply with which OCM's agent would take over the objects of others, or replace a kept key.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::Api;
use kube::api::DeleteParams;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set_options::AdoptionPolicy;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_contract::consent::key_of;
use muster_contract::hook_events;
use muster_contract::query::carrier::Purpose;
use muster_ctl::error::CommandError;
use muster_ctl::target::CONCURRENT_WRITES;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;
use muster_fleet::replicaset::failure_of;
use muster_work::keys::{Replacement, may_be_key};
use muster_work::survey::{self, Existing};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::other_agents::{
    FIRST_ANSWER, OtherAgents, POLL_INTERVAL, has_other_agent, is_from_other_agent, send,
};
use super::plan::{Plan, unrendered};
use super::selection::selected;
use super::sides::{Sides, parse};
use super::spec::manifests;

/// OCM's agent looks at objects every ten seconds.
const FULL_ANSWER: Duration = Duration::from_secs(30);

fn is_upgrade_hook(manifest: &Value) -> bool {
    hook_events::events(manifest)
        .iter()
        .any(|it| it.ends_with("-upgrade"))
}

/// Fails if such an agent reports an object that is new to the set in its cluster, and that belongs to no
/// work or is a key. Also fails if such an agent would have to run a hook for an upgrade.
pub(in crate::cli::client) async fn refuse_takeovers(
    target: &Target,
    old: Option<&ManifestWorkReplicaSet>,
    new: &Objects,
    takes_over: bool,
    agents: &OtherAgents,
) -> Result<(), CommandError> {
    let options =
        (new.set.spec.options.clone()).with_annotations(new.set.metadata.annotations.as_ref());
    let adopts_all = options.is_ok_and(|it| it.adoption_policy == Some(AdoptionPolicy::Always));
    let takes_over = takes_over || adopts_all;
    // After a failure, the clusters may have gone back to a revision that lacks some objects of the set.
    let old = old.filter(|it| failure_of(it).is_none());
    if let Some(old) = old.filter(|it| it.spec.placement_refs == new.set.spec.placement_refs) {
        let keys = async |objects| {
            let specs = unrendered(target, objects).await.ok()?;
            let specs = Some(specs).filter(|it| !manifests(it).any(is_upgrade_hook))?;
            Some(manifests(&specs).map(key_of).collect::<BTreeSet<_>>())
        };
        let old = Objects::from(old.clone());
        if (keys(new).await.zip(keys(&old).await)).is_some_and(|it| it.0.is_subset(&it.1)) {
            return Ok(());
        }
    }
    let client = &target.access.client;
    let mut others = agents.candidates(client).await;
    if !others.is_empty() {
        let selected = selected(target, new, None).await.unwrap_or_default();
        others.retain(|it| selected.contains(it));
    }
    let present = Box::pin(agents.among(client, &others)).await;
    if present.len() < others.len() {
        // The refusal of a hook rests on the set's own works, and needs no answer.
        let specs = Box::pin(unrendered(target, new)).await?;
        if !manifests(&specs).any(is_upgrade_hook) {
            others.retain(|it| present.contains(it));
        }
    }
    if others.is_empty() {
        return Ok(());
    }
    let plan = Plan::read(target, new, &others).await?;
    let asked = stream::iter(&plan.clusters).map(async |(cluster, sides)| {
        let mut problem = hook_blocker(sides);
        if problem.is_none() && present.contains(cluster) {
            problem = blocker(target, cluster, sides, plan.is_protected, takes_over).await;
        }
        Some((cluster, problem?))
    });
    let answers: BTreeSet<_> = asked.buffer_unordered(CONCURRENT_WRITES).collect().await;
    match answers.into_iter().flatten().next() {
        None => Ok(()),
        Some((cluster, problem)) => Err(target.refused(format_args!(
            "nothing was changed: cluster {cluster}: {problem}"
        ))),
    }
}

/// Names a hook that the cluster's agent would have to run, and cannot.
fn hook_blocker(sides: &Sides) -> Option<String> {
    let is_changed =
        sides.orphaned.is_some() && !sides.contents().new.equals(&sides.contents().old);
    if !is_changed || !sides.runs_hooks {
        return None;
    }
    let hook = manifests(&sides.new).find(|it| is_upgrade_hook(it) && it["kind"] == "Job")?;
    Some(format!(
        "the agent cannot run the hook {}; replace the agent with muster's, or render the chart \
         with --no-hooks",
        key_of(hook)
    ))
}

/// Asks a cluster about the objects that are new to it, and says what stands in the way of the apply.
async fn blocker(
    target: &Target,
    cluster: &str,
    sides: &Sides,
    is_protected: bool,
    takes_over: bool,
) -> Option<String> {
    let old: BTreeSet<_> = manifests(sides.old_specs()).map(key_of).collect();
    let is_added = |it: &&Value| survey::includes(it) && !old.contains(&key_of(it));
    let added: Vec<_> = manifests(&sides.new).filter(is_added).collect();
    if added.is_empty() {
        return None;
    }
    let is_other = has_other_agent(&target.access.client, cluster).await;
    let is_key =
        |it: &&&Value| is_protected && may_be_key(it) && Replacement::of(it) != Replacement::Any;
    let refuse_key = |key: &Value, state: &str| {
        let name = key["metadata"]["name"].as_str().unwrap_or_default();
        format!(
            "Secret {name} may be the key to a claim, and {state}; keep its values with \
             --keep-values {name}, or replace them with --replace-secret {name}"
        )
    };
    let timeout = if is_other {
        FULL_ANSWER / 2
    } else {
        FIRST_ANSWER
    };
    let (mut found, whole): (_, Vec<_>) = (Vec::new(), manifests(&sides.new).collect());
    for manifests in added.chunks(survey::OBJECTS_PER_WORK) {
        match ask(target, cluster, &survey::spec(manifests, &whole), timeout).await {
            Answer::Existing(all) => found.extend(all),
            Answer::Silence if !is_other => return None,
            Answer::Silence | Answer::Unfinished if takes_over => {
                let key = added.iter().find(is_key)?;
                return Some(refuse_key(key, "the agent does not say whether it exists"));
            }
            Answer::Silence | Answer::Unfinished => {
                return Some(
                    "its agent would overwrite any object with the name of a manifest, and does not say \
                     which exist; bring it back, leave the cluster out, or use --take-over"
                        .to_owned(),
                );
            }
        }
    }
    let foreign = survey::refusal(&found).filter(|_| !takes_over);
    if let Some(refusal) = survey::misnamed_refusal(&found).or(foreign) {
        return Some(refusal);
    }
    let mut at_risk = added.iter().filter(is_key);
    let key = at_risk.find(|key| found.iter().any(|it| it.key == key_of(key)))?;
    Some(refuse_key(key, "it exists"))
}

enum Answer {
    Existing(Vec<Existing>),
    /// The agent is offline, or muster's own.
    Silence,
    /// The agent has stopped halfway.
    Unfinished,
}

async fn ask(target: &Target, cluster: &str, spec: &Value, timeout: Duration) -> Answer {
    let id = format!("{:016x}", rand::random::<u64>());
    let client = &target.access.client;
    if !send(client, cluster, &id, spec).await {
        return Answer::Silence;
    }
    let api = Api::<RawManifestWork>::namespaced(client.clone(), cluster);
    let (name, started) = (Purpose::DryRun(0).name(&id), Instant::now());
    let found = loop {
        let read = api.get(&name).await.ok();
        let status: ManifestWorkStatus = parse(read.as_ref().and_then(|it| it.status.as_deref()));
        match read.and_then(|it| is_from_other_agent(&it, &status)) {
            None if started.elapsed() < timeout => {}
            None | Some(false) => break Answer::Silence,
            Some(true) => match survey::existing(&status) {
                None if started.elapsed() < FULL_ANSWER => {}
                found => break found.map_or(Answer::Unfinished, Answer::Existing),
            },
        }
        sleep(POLL_INTERVAL).await;
    };
    // The hub deletes a carrier that is left behind.
    let _ = api.delete(&name, &DeleteParams::default()).await;
    found
}
