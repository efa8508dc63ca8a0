//! Compares a backup with the hub that it is about to replace.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER_LABEL;
use muster_api::constants::WORK_APPLIED;
use muster_api::{Condition, conditions};
use muster_apiserver::{BackupEntry, RestoreError};
use muster_contract::safeguard;
use serde::Deserialize;
use serde_json::Value;

use super::kinds::{SETS, WORKS};
use crate::daemon::{Comparison, LastSets};

/// Why a restore needs `--force`.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "this is the backup of another hub: its store is {found}, and this hub's is {own}; nothing \
         was changed. Check the file and the settings, or pass --force"
    )]
    OtherHub { found: String, own: String },
    #[error(
        "sets have changed since the backup, and OCM's agent would follow them back in these \
         clusters: {}; nothing was changed. Stop those agents, pass --force, and apply the sets \
         again before you start the agents",
        .0.join(", ")
    )]
    OtherAgents(Vec<String>),
}

/// What a restore changes.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The identity of the backup's store. An export from Kubernetes has none.
    store: Option<String>,
    /// `None` if the data directory does not know the hub's last sets.
    missing: Option<Vec<String>>,
    changed: Vec<String>,
    unknown: Vec<String>,
    /// The clusters whose agents hold nothing, with the owner labels of their works.
    unguarded: BTreeSet<(String, String)>,
}

/// Returns whether the last report on a work is from an agent that ignores the protection.
fn has_other_agent(work: &Value) -> bool {
    let labels = BTreeMap::deserialize(&work["metadata"]["labels"]).unwrap_or_default();
    let all = Vec::<Condition>::deserialize(&work["status"]["conditions"]).unwrap_or_default();
    let generation = conditions::find(&all, WORK_APPLIED).and_then(|it| it.observed_generation);
    generation.is_some_and(|it| safeguard::is_ignored(&labels, &all, it))
}

impl Survey {
    pub(super) fn take(
        backup: impl Iterator<Item = Result<BackupEntry, RestoreError>>,
        mut last: Option<LastSets>,
    ) -> Result<Self, RestoreError> {
        let mut survey = Self::default();
        for entry in backup {
            let BackupEntry { resource, object } = entry?;
            let metadata = &object["metadata"];
            let text = |it: &Value| it.as_str().map(str::to_owned);
            match &*resource {
                "namespaces" if metadata["name"] == "kube-system" => {
                    survey.store = text(&metadata["uid"]);
                }
                WORKS if has_other_agent(&object) => {
                    let set = text(&metadata["labels"][OWNER_LABEL]);
                    survey
                        .unguarded
                        .extend(text(&metadata["namespace"]).zip(set));
                }
                SETS => match last.as_mut().map(|it| it.take(metadata)) {
                    Some(Comparison::Changed(name)) => survey.changed.push(name),
                    Some(Comparison::Unknown(name)) => survey.unknown.push(name),
                    Some(Comparison::Same) | None => {}
                },
                _ => {}
            }
        }
        survey.missing = last.map(LastSets::into_names);
        Ok(survey)
    }

    /// Fails unless the backup is of the hub's `own` store, if the hub has used one.
    pub(super) fn check_hub(&self, own: Option<&str>) -> Result<(), Refusal> {
        match own.filter(|own| self.store.as_deref() != Some(own)) {
            Some(own) => Err(Refusal::OtherHub {
                found: self.store.clone().unwrap_or_else(|| "in Kubernetes".into()),
                own: own.to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Fails if a set is known to have changed, and has a cluster with OCM's agent. A set that the backup
    /// lacks may be in any cluster.
    pub(super) fn check_agents(&self) -> Result<(), Refusal> {
        let label = |set: &String| {
            let (namespace, name) = set.split_once('/')?;
            Some(muster_fleet::replicaset::owner_label(namespace, name))
        };
        let changed: BTreeSet<_> = self.changed.iter().filter_map(label).collect();
        let lacks_sets = self.missing.as_ref().is_some_and(|it| !it.is_empty());
        let affected = (self.unguarded.iter()).filter(|it| lacks_sets || changed.contains(&it.1));
        let mut clusters: Vec<_> = affected.map(|it| it.0.clone()).collect();
        clusters.dedup();
        if clusters.is_empty() {
            return Ok(());
        }
        Err(Refusal::OtherAgents(clusters))
    }

    /// Says which of the sets that the hub last had are not in the backup, or differ there.
    pub(super) fn report(&self) -> String {
        let Some(missing) = &self.missing else {
            return "muster status names the clusters that differ from the backup, and muster kept \
                    -A the objects of the sets that it lacks\n"
                .to_owned();
        };
        let mut report = String::new();
        for (names, heading) in [
            (
                missing,
                "will be missing; their objects stay, and muster kept lists them",
            ),
            (
                &self.changed,
                "go back to an earlier state on the hub; their clusters are held until the next \
                 release, or muster rollout approve --restore",
            ),
            (&self.unknown, "may differ from what the hub last had"),
        ] {
            if !names.is_empty() {
                report.extend(["these sets ", heading, ":\n  ", &names.join("\n  "), "\n"]);
            }
        }
        if report.is_empty() {
            report += "the backup has all sets as the hub last had them\n";
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use muster_contract::annotations::PROTECT_DATA_LABEL;
    use muster_contract::conditions::notes::EXTENSIONS;
    use muster_work::conditions::{Status, new};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_changed_set_is_refused_only_where_the_agent_would_follow_it_back() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(
            dir.path().join("store-sets"),
            "a/web later\na/db [null,null,null]",
        )
        .unwrap();
        let entry = |resource: &str, metadata| {
            let (resource, object) = (resource.to_owned(), json!({"metadata": metadata}));
            Ok(BackupEntry { resource, object })
        };
        let set = |name| entry(SETS, json!({"namespace": "a", "name": name}));
        let work = |cluster, set, is_ours: bool| {
            let labels = BTreeMap::from([(OWNER_LABEL, set), (PROTECT_DATA_LABEL, "true")]);
            let now = jiff::Timestamp::UNIX_EPOCH;
            let mut all = vec![new(WORK_APPLIED, Status::True, "R", "", Some(1), now)];
            EXTENSIONS.set(
                &mut all,
                if is_ours { PROTECT_DATA_LABEL } else { "" },
                1,
                now,
            );
            let object = json!({"metadata": {"namespace": cluster, "labels": labels},
                "status": {"conditions": all}});
            let resource = WORKS.to_owned();
            Ok(BackupEntry { resource, object })
        };
        let backup = [
            set("web"),
            set("db"),
            work("ocm", "a.web", false),
            work("ours", "a.web", true),
            work("unchanged", "a.db", false),
        ];
        let survey = Survey::take(backup.into_iter(), LastSets::read(dir.path())).unwrap();
        let refusal = survey.check_agents();
        assert!(
            matches!(&refusal, Err(Refusal::OtherAgents(it)) if it == &["ocm"]),
            "{refusal:?}"
        );
    }
}
