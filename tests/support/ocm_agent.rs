//! An agent that reads a work as OCM's does, and knows none of muster's labels and annotations.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::Rest;
use super::manifests::collection;

const FINALIZER: &str = "cluster.open-cluster-management.io/manifest-work-cleanup";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the feedback from before a change stays in the status of the new generation.
const FEEDBACK_DELAY: Duration = Duration::from_secs(1);

/// Serves the works of one cluster until it is dropped.
pub(crate) struct OcmAgent(JoinHandle<()>);

struct State {
    hub: Rest,
    spoke: Rest,
    works: String,
    /// Whether its reports never reach the hub.
    is_mute: bool,
    /// By the name of a work, the generation that is applied, and for each path whether the work owns it.
    applied: BTreeMap<String, (Value, BTreeMap<String, bool>)>,
}

impl OcmAgent {
    pub(crate) fn start(hub: Rest, cluster: &str, spoke: Rest) -> Self {
        Self::run(hub, cluster, spoke, false)
    }

    /// Starts one whose reports are lost. It labels the objects that it has seen with `seen`.
    pub(crate) fn start_mute(hub: Rest, cluster: &str, spoke: Rest) -> Self {
        Self::run(hub, cluster, spoke, true)
    }

    fn run(hub: Rest, cluster: &str, spoke: Rest, is_mute: bool) -> Self {
        let api = "/apis/work.open-cluster-management.io/v1";
        let mut state = State {
            hub,
            spoke,
            works: format!("{api}/namespaces/{cluster}/manifestworks"),
            is_mute,
            applied: BTreeMap::new(),
        };
        Self(tokio::spawn(async move {
            loop {
                // A work may change or go meanwhile, and the next pass sees that.
                let _ = state.pass().await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }))
    }
}

impl Drop for OcmAgent {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

/// Returns a field of the first entry that has it, and the same group and resource (`FindManifestConfiguration`).
fn configured<'a>(spec: &'a Value, meta: &Value, field: &str) -> &'a Value {
    let matching = items(&spec["manifestConfigs"]).filter(|it| {
        let id = &it["resourceIdentifier"];
        let is_same = |field| text(id, field) == text(meta, field);
        let fits = |field| is_same(field) || id[field] == "*";
        is_same("group") && is_same("resource") && fits("namespace") && fits("name")
    });
    let mut values = matching.map(|it| &it[field]);
    values.find(|it| !it.is_null()).unwrap_or(&Value::Null)
}

/// Returns the feedback for the paths that have only names, indexes, and filters by type or kind.
fn feedback(spec: &Value, meta: &Value, live: &Value) -> Vec<Value> {
    let paths =
        items(configured(spec, meta, "feedbackRules")).flat_map(|it| items(&it["jsonPaths"]));
    let values = paths.filter_map(|it| {
        let path = text(it, "path").replace('/', "~1").replace("\\.", "\0");
        let path = path.replace(['.', '['], "/").replace(']', "");
        let path = path.replace('\0', ".");
        let found = match path.split_once("/?(@/") {
            Some((list, rest)) => {
                let (key, rest) = rest.split_once("==\"")?;
                let (wanted, field) = rest.split_once("\")/")?;
                items(live.pointer(list)?)
                    .find(|it| it[key] == wanted)?
                    .get(field)?
            }
            None => live.pointer(&path)?,
        };
        let value = match found {
            Value::Number(_) => json!({"type": "Integer", "integer": found}),
            _ => json!({"type": "String", "string": found}),
        };
        Some(json!({"name": it["name"], "fieldValue": value}))
    });
    values.collect()
}

/// Returns whether an object goes with its work (`OwnedByTheWork`).
fn is_owned(spec: &Value, meta: &Value) -> bool {
    let option = &spec["deleteOption"];
    let mut rules = items(&option["selectivelyOrphans"]["orphaningRules"]);
    let fields = ["group", "resource", "namespace", "name"];
    match text(option, "propagationPolicy") {
        "Orphan" => false,
        "SelectivelyOrphan" => !rules.any(|it| fields.iter().all(|f| text(it, f) == text(meta, f))),
        _ => true,
    }
}

/// Says for each record that muster's agent has made an owner of an object whether it is that of a work.
fn records<'a>(work: &str, live: &'a Value) -> impl Iterator<Item = bool> + use<'a> {
    let suffix = format!("-{work}");
    items(&live["metadata"]["ownerReferences"])
        .filter(|it| it["kind"] == "AppliedManifestWork")
        .map(move |it| text(it, "name").ends_with(&suffix))
}

fn condition(kind: &str, holds: bool, generation: &Value) -> Value {
    json!({"type": kind, "status": if holds { "True" } else { "False" }, "reason": "Checked", "message": "",
        "observedGeneration": generation, "lastTransitionTime": format!("{:.0}", Timestamp::now())})
}

/// Puts the feedback that Deployments have had into a new status. OCM's agent reads feedback apart from
/// its writes, so its first report on a generation has the old values. Returns whether there were any.
fn keep_old_feedback(work: &Value, status: &mut Value) -> bool {
    let old = &work["status"]["resourceStatus"]["manifests"];
    let new = status["status"]["resourceStatus"]["manifests"].as_array_mut();
    let mut has_kept = false;
    for entry in new.into_iter().flatten() {
        let is_same = |it: &&Value| {
            let (old, new) = (&it["resourceMeta"], &entry["resourceMeta"]);
            old["kind"] == "Deployment" && new["kind"] == "Deployment" && old["name"] == new["name"]
        };
        let found = items(old).find(is_same);
        if let Some(found) = found {
            entry["statusFeedback"] = found["statusFeedback"].clone();
            has_kept = true;
        }
    }
    has_kept
}

impl State {
    async fn pass(&mut self) -> Result<()> {
        let list = self.hub.get(&self.works).await?.ok()?;
        for work in items(&list["items"]) {
            let (metadata, name) = (&work["metadata"], text(&work["metadata"], "name"));
            let (path, known) = (format!("{}/{name}", self.works), self.applied.get(name));
            let is_deleted = metadata["deletionTimestamp"].is_string();
            // The status of a Deployment keeps changing.
            let has_workload =
                items(&work["spec"]["workload"]["manifests"]).any(|it| it["kind"] == "Deployment");
            if !is_deleted
                && !has_workload
                && known.is_some_and(|it| it.0 == metadata["generation"])
            {
                continue;
            }
            let before = known.map(|it| it.1.clone()).unwrap_or_default();
            let mut objects = BTreeMap::new();
            let finalizers = Vec::from_iter((!is_deleted).then_some(FINALIZER));
            let update = json!({"metadata": {"finalizers": finalizers}});
            let (mut status, mut is_stale) = (None, false);
            if !is_deleted {
                self.hub.merge_patch(&path, &update).await?.ok()?;
                let mut new = self.apply_all(work, &before, &mut objects).await?;
                let is_changed = known.is_some_and(|it| it.0 != metadata["generation"]);
                is_stale = is_changed && keep_old_feedback(work, &mut new);
                status = Some(new);
            }
            for (path, _) in before
                .iter()
                .filter(|it| *it.1 && !objects.contains_key(it.0))
            {
                let live = self.spoke.get(path).await?.ok().unwrap_or_default();
                if !self.has_other_owner(name, path) && records(name, &live).all(|is_own| is_own) {
                    self.spoke.delete(path).await?;
                }
            }
            match status {
                Some(_) if self.is_mute => {
                    let seen = json!({"metadata": {"labels": {"seen": "true"}}});
                    for path in objects.keys() {
                        self.spoke.merge_patch(path, &seen).await?.ok()?;
                    }
                    Value::Null
                }
                Some(status) => self
                    .hub
                    .merge_patch(&format!("{path}/status"), &status)
                    .await?
                    .ok()?,
                None => self.hub.merge_patch(&path, &update).await?.ok()?,
            };
            // A later work may get the name of a deleted one.
            let generation = if is_deleted {
                Value::Null
            } else {
                metadata["generation"].clone()
            };
            self.applied.insert(name.to_owned(), (generation, objects));
            if is_stale {
                tokio::time::sleep(FEEDBACK_DELAY).await;
            }
        }
        Ok(())
    }

    fn has_other_owner(&self, work: &str, path: &str) -> bool {
        let mut others = self.applied.iter().filter(|it| it.0 != work);
        others.any(|(_, (_, objects))| objects.get(path) == Some(&true))
    }

    /// Applies the manifests of a work, and returns the patch of its status.
    async fn apply_all(
        &self,
        work: &Value,
        before: &BTreeMap<String, bool>,
        objects: &mut BTreeMap<String, bool>,
    ) -> Result<Value> {
        let (spec, generation) = (&work["spec"], &work["metadata"]["generation"]);
        let (mut entries, mut all) = (Vec::new(), [true; 2]);
        for (ordinal, manifest) in items(&spec["workload"]["manifests"]).enumerate() {
            let (api, name) = (
                text(manifest, "apiVersion"),
                text(&manifest["metadata"], "name"),
            );
            let (group, version) = api.split_once('/').unwrap_or(("", api));
            let (collection, namespace) = match text(manifest, "kind") {
                "Namespace" => ("/api/v1/namespaces".to_owned(), ""),
                _ => (
                    collection(manifest, "default"),
                    text(&manifest["metadata"], "namespace"),
                ),
            };
            let resource = collection.rsplit('/').next().context("no resource")?;
            let meta = json!({"ordinal": ordinal, "group": group, "version": version,
                "kind": manifest["kind"], "resource": resource, "namespace": namespace, "name": name});
            let (path, strategy) = (
                format!("{collection}/{name}"),
                configured(spec, &meta, "updateStrategy"),
            );
            let is_applied = self.apply(manifest, &collection, &path, strategy).await?;
            // Only a write changes the owners of an object.
            let is_written = is_applied && strategy["type"] != "ReadOnly";
            let owns = is_written.then(|| is_owned(spec, &meta));
            let live = self.spoke.get(&path).await?;
            let exists = live.code == 200;
            let live = live.ok().unwrap_or_default();
            let owned = before.get(&path).copied();
            let is_inherited = || records(text(&work["metadata"], "name"), &live).any(|it| it);
            let owns = owns.or(owned).unwrap_or_else(is_inherited);
            objects.insert(path, owns);
            let values = feedback(spec, &meta, &live);
            all = [all[0] && is_applied, all[1] && exists];
            let conditions = [("Applied", is_applied), ("Available", exists)];
            let conditions = conditions.map(|it| condition(it.0, it.1, generation));
            entries.push(json!({"resourceMeta": meta, "conditions": conditions,
                "statusFeedback": {"values": values}}));
        }
        let conditions = [("Applied", all[0]), ("Available", all[1])];
        let mut conditions = conditions.map(|it| condition(it.0, it.1, generation));
        if all[0] {
            conditions[0]["reason"] = "AppliedManifestWorkComplete".into();
        }
        // The conditions of an earlier agent stay.
        let others = items(&work["status"]["conditions"])
            .filter(|it| it["type"] != "Applied" && it["type"] != "Available");
        let conditions: Vec<_> = conditions.into_iter().chain(others.cloned()).collect();
        Ok(json!({"status": {"conditions": conditions, "resourceStatus": {"manifests": entries}}}))
    }

    async fn apply(
        &self,
        manifest: &Value,
        collection: &str,
        path: &str,
        strategy: &Value,
    ) -> Result<bool> {
        let live = self.spoke.get(path).await?;
        let exists = live.code == 200;
        let answer = match text(strategy, "type") {
            "ReadOnly" => return Ok(true),
            "CreateOnly" if exists => return Ok(true),
            "ServerSideApply" => {
                let force = strategy["serverSideApply"]["force"] == true;
                let path = format!("{path}?fieldManager=work-agent&force={force}");
                let type_ = Some("application/apply-patch+yaml");
                self.spoke
                    .send(Method::PATCH, &path, type_, Some(manifest))
                    .await?
            }
            _ if exists => {
                let mut update = manifest.clone();
                update["metadata"]["resourceVersion"] =
                    live.ok()?["metadata"]["resourceVersion"].take();
                self.spoke.put(path, &update).await?
            }
            _ => {
                // The server takes this name from the program of OCM's agent.
                let collection = format!("{collection}?fieldManager=work");
                self.spoke.post(&collection, manifest).await?
            }
        };
        Ok(answer.code < 300)
    }
}
