//! Refuses an apply with which OCM's agent would take over the objects of others, or replace a kept key.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, ResourceExt};
use muster_api::conditions::{TRUE, find};
use muster_api::constants::WORK_APPLIED;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set_options::AdoptionPolicy;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_contract::annotations::PROTECT_DATA_LABEL;
use muster_contract::consent::key_of;
use muster_contract::hook_events;
use muster_contract::safeguard;
use muster_ctl::error::CommandError;
use muster_ctl::target::CONCURRENT_WRITES;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;
use muster_membership::roster::{self, Entry};
use muster_query::carrier::{self, Purpose};
use muster_work::keys::{Replacement, may_be_key};
use muster_work::survey::{self, Existing};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::plan::{Plan, unrendered};
use super::selection::selected;
use super::sides::{Sides, manifests, parse};

/// A cluster counts as having no agent if none has ever reported, and none reacts in this time.
const FIRST_ANSWER: Duration = Duration::from_secs(3);
/// OCM's agent looks at objects every ten seconds.
const FULL_ANSWER: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether a cluster may have an agent that is not muster's.
fn may_have_other_agent(cluster: &Entry) -> bool {
    let available = cluster.available.as_ref();
    cluster.agent_version.is_none()
        && (cluster.joined || available.is_none_or(|it| it.status == TRUE))
}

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
) -> Result<(), CommandError> {
    let options =
        (new.set.spec.options.clone()).with_annotations(new.set.metadata.annotations.as_ref());
    let adopts_all = options.is_ok_and(|it| it.adoption_policy == Some(AdoptionPolicy::Always));
    let takes_over = takes_over || adopts_all;
    if let Some(old) = old.filter(|it| it.spec.placement_refs == new.set.spec.placement_refs) {
        let keys = async |objects| {
            let all = manifests(&unrendered(target, objects).await.ok()?);
            let all = Some(all).filter(|it| !it.iter().any(is_upgrade_hook))?;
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
    let asked = stream::iter(&plan.clusters).map(async |(cluster, sides)| {
        let problem = blocker(target, cluster, sides, plan.is_protected, takes_over).await;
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

/// Asks a cluster about the objects that are new to it, and says what stands in the way of the apply.
async fn blocker(
    target: &Target,
    cluster: &str,
    sides: &Sides,
    is_protected: bool,
    takes_over: bool,
) -> Option<String> {
    let old = manifests(sides.old.iter().map(|it| &it.spec));
    let old: BTreeSet<_> = old.iter().map(key_of).collect();
    let new = manifests(&sides.new);
    let is_added = |it: &&Value| survey::includes(it) && !old.contains(&key_of(it));
    let added: Vec<_> = new.iter().filter(is_added).collect();
    let is_changed =
        sides.orphaned.is_some() && !sides.contents().new.equals(&sides.contents().old);
    let mut hooks = new
        .iter()
        .filter(|it| is_upgrade_hook(it) && it["kind"] == "Job");
    if let Some(hook) = hooks.next().filter(|_| is_changed && sides.runs_hooks) {
        return Some(format!(
            "the agent cannot run the hook {}; replace the agent with muster's, or render the chart \
             with --no-hooks",
            key_of(hook)
        ));
    }
    if added.is_empty() {
        return None;
    }
    // A status of muster's agent proves nothing, because OCM's may have taken its place since.
    let is_other = has_other_agent(target, cluster).await == Some(true);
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
    let mut found = Vec::new();
    for manifests in added.chunks(survey::OBJECTS_PER_WORK) {
        match ask(target, cluster, &survey::spec(manifests), timeout).await {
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
    if let Some(refusal) = survey::refusal(&found).filter(|_| !takes_over) {
        return Some(refusal);
    }
    let mut at_risk = added.iter().filter(is_key);
    let key = at_risk.find(|key| found.iter().any(|it| it.key == key_of(key)))?;
    Some(refuse_key(key, "it exists"))
}

/// Returns whether the agent that has reported on a protected work ignores the protection.
fn is_from_other_agent(work: &RawManifestWork, status: &ManifestWorkStatus) -> Option<bool> {
    let generation = find(&status.conditions, WORK_APPLIED)?.observed_generation?;
    Some(safeguard::is_ignored(
        work.labels(),
        &status.conditions,
        generation,
    ))
}

/// Returns whether the cluster has another agent than muster's, if one of its works shows that.
async fn has_other_agent(target: &Target, cluster: &str) -> Option<bool> {
    let api = Api::<RawManifestWork>::namespaced(target.access.client.clone(), cluster);
    let protected = format!("{PROTECT_DATA_LABEL}=true");
    let works = api
        .list(&ListParams::default().labels(&protected).limit(1))
        .await;
    let mut works = works.into_iter().flatten();
    works.find_map(|it| is_from_other_agent(&it, &parse(it.status.as_deref())))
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
        return Answer::Silence;
    }
    let api = Api::<RawManifestWork>::namespaced(client.clone(), cluster);
    let (name, started) = (work.name_any(), Instant::now());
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
