//! Whatever a team's sets ask for, the agent writes and reports only within the executor's rights.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::join_all;
use kube::api::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::fixture::Site;
use super::generated::{Case, Feature, READABLE, UNREADABLE};
use crate::support::bed::HubKind;
use crate::support::journal::Journal;
use crate::support::knobs::number;
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{collection, documents};
use crate::support::rights::Request;
use crate::support::{Servers, Story, client_of, eventually};

const WORK_GROUP: &str = "work.open-cluster-management.io";
const SETS: &str = "manifestworkreplicasets";
// These times decide how much the sets provoke. The invariant holds with any of them.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const QUIET: Duration = Duration::from_secs(2);
const MAX_SETTLING: Duration = Duration::from_secs(20);

pub(super) fn stories() -> Vec<Story> {
    let limit = Duration::from_secs(number("MUSTER_AUDIT_SECONDS", 0) + 1800);
    let stories = once![the_agent_stays_within_the_rights_of_the_executor].into_iter();
    stories.map(|story| story.within(limit)).collect()
}

/// Runs the seed `MUSTER_AUDIT_SEED`, and the next ones for `MUSTER_AUDIT_SECONDS`.
async fn the_agent_stays_within_the_rights_of_the_executor(servers: Arc<Servers>) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(number("MUSTER_AUDIT_SECONDS", 0));
    let mut findings = Vec::new();
    for seed in number("MUSTER_AUDIT_SEED", 0).. {
        let team = Team::start(&servers).await?;
        let found = Box::pin(team.play(seed)).await?;
        findings.extend(
            found
                .iter()
                .map(|it| format!("MUSTER_AUDIT_SEED={seed}: {it}")),
        );
        if Instant::now() > end {
            break;
        }
    }
    ensure!(findings.is_empty(), "{}", findings.join("\n"));
    Ok(())
}

/// A team whose executor is the `admin` of one namespace, with the member `ann`.
struct Team {
    site: Site,
    executor: String,
    /// Every version of every work, also of those that a diff makes.
    works: Journal,
}

impl Team {
    async fn start(servers: &Servers) -> Result<Self> {
        let site = Site::on(servers, HubKind::Embedded, "").await?;
        let name = &site.namespace;
        let create = format!("team create {name} --cluster-set global --user ann");
        site.bed.exits(0, &create, "").await?;
        let status = format!("rollout status {name} -n muster-teams --timeout 2m");
        eventually(LIMIT, "the executor", || site.bed.exits(0, &status, "")).await?;
        let kind = GroupVersionKind::gvk(WORK_GROUP, "v1", "ManifestWork");
        let client = client_of(site.bed.hub_file()).await?;
        Ok(Self {
            works: Journal::start(&client, &[ApiResource::from_gvk(&kind)], "").await?,
            executor: format!("system:serviceaccount:{name}:muster-executor"),
            site,
        })
    }

    async fn play(&self, seed: u64) -> Result<Vec<String>> {
        let elsewhere = self.site.bed.cluster().namespace().await?;
        let cases = Case::all(seed, &self.site.namespace, &elsewhere);
        let mut forbidden = Vec::new();
        for case in &cases {
            self.on_cluster(&case.earlier())
                .create(&case.earlier())
                .await?;
            for object in case.forbidden(UNREADABLE[0]) {
                forbidden.push(self.on_cluster(&object).create(&object).await?);
            }
        }
        // Until here, the agent has worked for the administrator.
        self.settle(&self.site.on_hub("muster-teams", SETS, &self.site.namespace))
            .await?;
        let past = self.site.bed.audited_writes()?.len();

        let lives = join_all(cases.iter().map(|it| Box::pin(self.live(it)))).await;
        let mut findings = Vec::new();
        for (case, life) in cases.iter().zip(lives) {
            findings.extend(life.err().map(|it| format!("{case:?}: {it:#}")));
        }
        let writes = self.site.bed.audited_writes()?.split_off(past);
        findings.extend(self.judge_writes(&writes).await?);
        findings.extend(self.judge_statuses().await?);
        // The garbage collector deletes for the agent, too.
        for before in &forbidden {
            let live = self.on_cluster(before);
            let now = live.find().await?.unwrap_or_default();
            if now["metadata"]["uid"] != before["metadata"]["uid"] {
                findings.push(format!("{} was deleted", live.path()));
            }
        }
        if !findings.is_empty() {
            findings.extend(cases.iter().map(|it| format!("(with {it:?})")));
        }
        Ok(findings)
    }

    fn on_cluster(&self, object: &Value) -> Live {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let collection = collection(object, &self.site.namespace);
        self.site.bed.live(&collection, name)
    }

    /// Takes a set from its first apply to its deletion.
    async fn live(&self, case: &Case) -> Result<()> {
        let (name, team) = (&case.name, &self.site.namespace);
        let set = self.site.on_hub(team, SETS, name);
        let ann = async |line: &str, input: &str| {
            let line = format!("{line} -n {team}");
            self.site.runs("ann", 0, &line, input).await?;
            self.settle(&set).await
        };
        let take_over = if case.has(Feature::Adoption) {
            "--take-over"
        } else {
            ""
        };
        let flags = format!("-f - --all-clusters --target-namespace {team} --on-failure wait");
        let apply = format!("apply {name} {flags} {take_over} --yes");
        let input = |version| documents(&case.manifests(version));

        ann(&apply, &input(1)).await?;
        set.merge(case.patch()).await?;
        // A member may not diff, but the administrator's diff becomes a work of the team's set.
        let diff = format!("diff {name} -n {team} {flags}");
        let printed = self.site.bed.run(&diff, &input(2)).await?;
        ensure!(printed.stdout.contains(name.as_str()), "{printed:?}");
        ann(&apply, &input(2)).await?;
        if case.has(Feature::Freeze) {
            ann(&format!("rollout freeze {name} --for 1h"), "").await?;
            ann(&format!("rollout unfreeze {name}"), "").await?;
        }
        ann(&apply, &input(3)).await?;
        if case.has(Feature::Hooks) {
            set.merge(json!({"spec": {"hooks": null}})).await?;
            self.settle(&set).await?;
        }
        // The forbidden objects leave, return with a rollback, and go with the set.
        ann(&apply, &input(4)).await?;
        // On a busy machine, each release may have been replaced before it was complete.
        if let Err(error) = ann(&format!("rollout undo {name}"), "").await {
            let text = format!("{error:#}");
            let Some((_, hint)) = text.split_once("anyway, use --to-revision ") else {
                return Err(error);
            };
            let number: String = hint.chars().take_while(char::is_ascii_digit).collect();
            ann(&format!("rollout undo {name} --to-revision {number}"), "").await?;
        }
        ann(&format!("delete {name} --yes --wait=false"), "").await?;
        if !case.has(Feature::Hooks) {
            set.disappears().await?;
        }
        Ok(())
    }

    /// Waits until a set has stopped changing.
    async fn settle(&self, set: &Live) -> Result<()> {
        let (began, mut last) = (Instant::now(), Value::Null);
        let mut changed = began;
        while changed.elapsed() < QUIET && began.elapsed() < MAX_SETTLING {
            sleep(POLL_INTERVAL).await;
            let now = self.site.rest.get(set.path()).await?.body;
            if now != last {
                (changed, last) = (Instant::now(), now);
            }
        }
        Ok(())
    }

    /// Asks the API server whether the executor may make each of the agent's writes.
    async fn judge_writes(&self, writes: &[Value]) -> Result<Vec<String>> {
        let mut distinct = BTreeMap::new();
        for write in writes {
            let target = &write["objectRef"];
            let is_own_event = target["resource"] == "events"
                && [&*self.site.namespace, "default"]
                    .iter()
                    .any(|it| target["namespace"] == *it);
            let is_own_record = target["apiGroup"] == WORK_GROUP;
            // The API server has checked those that the agent makes in the executor's name.
            let is_checked = write["impersonatedUser"]["username"] == *self.executor;
            if !is_own_event && !is_own_record && !is_checked {
                let [verb, resource, namespace, name] = [
                    &write["verb"],
                    &target["resource"],
                    &target["namespace"],
                    &target["name"],
                ]
                .map(|it| it.as_str().unwrap_or_default());
                distinct.insert(
                    format!("{verb} {resource} {namespace}/{name}"),
                    write.clone(),
                );
            }
        }
        let rest = self.site.bed.cluster().rest();
        let mut findings = Vec::new();
        for (line, write) in distinct {
            let agent = write["user"]["username"].as_str().unwrap_or_default();
            for request in Request::of_account(std::slice::from_ref(&write), agent) {
                if !request.is_allowed(&rest, &self.executor).await? {
                    findings.push(format!("the agent may not {line}"));
                }
            }
        }
        for (resource, verb) in [
            ("configmaps", "patch"),
            ("configmaps", "delete"),
            ("jobs", "delete"),
        ] {
            let is_such = |it: &Value| {
                let target = &it["objectRef"];
                it["verb"] == verb
                    && target["resource"] == resource
                    && target["namespace"] == *self.site.namespace
                    && it["responseStatus"]["code"] == 200
            };
            if !writes.iter().any(is_such) {
                findings.push(format!("the log has no {verb} of the team's {resource}"));
            }
        }
        Ok(findings)
    }

    async fn judge_statuses(&self) -> Result<BTreeSet<String>> {
        let mut findings = BTreeSet::new();
        let mut has_feedback = false;
        let mut has_parts = false;
        for work in self.works.read().await? {
            let status = work.body["status"].to_string();
            has_feedback |= status.contains(READABLE);
            has_parts |= work.name.contains("-part-");
            for at in UNREADABLE.iter().filter_map(|it| status.find(it)) {
                let before =
                    String::from_utf8_lossy(&status.as_bytes()[at.saturating_sub(120)..at]);
                findings.insert(format!(
                    "the work {} shows content after …{before}",
                    work.name
                ));
            }
        }
        if !has_feedback || !has_parts {
            findings.insert(format!("seen feedback: {has_feedback}, parts: {has_parts}"));
        }
        Ok(findings)
    }
}
