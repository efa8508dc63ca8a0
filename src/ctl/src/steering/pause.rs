//! `muster rollout pause` and `resume`: the annotations that stop writes.

use std::collections::BTreeSet;

use kube::api::Api;
use muster_api::ClusterName;
use muster_api::cluster::ManagedCluster;
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::replicaset::Pause;
use serde_json::json;

use super::update::{Change, annotate, update_set};
use crate::access::is_missing;
use crate::error::CommandError;
use crate::target::Target;

/// The requested operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Pause,
    Resume,
}

pub(super) async fn run(
    target: &Target,
    clusters: &[String],
    action: Action,
) -> Result<String, CommandError> {
    let set = target.to_string();
    update_set(target, async |object: &ManifestWorkReplicaSet| {
        if action == Action::Pause {
            clusters_exist(target, clusters).await?;
        }
        let before = Pause::read(object.metadata.annotations.as_ref());
        let mut change = if clusters.is_empty() {
            plan_for_set(&before, action, &set)
        } else {
            plan_for_clusters(&before, action, &set, clusters)?
        };
        let frozen = Pause::with_freeze(object.metadata.annotations.as_ref()).frozen;
        if action == Action::Resume && !frozen.is_empty() {
            change.message += "; its freeze lasts until muster rollout unfreeze";
        }
        Ok(change)
    })
    .await
}

/// Rejects unknown clusters. Pausing one would appear to succeed but have no effect.
pub(super) async fn clusters_exist(
    target: &Target,
    clusters: &[String],
) -> Result<(), CommandError> {
    let api: Api<ManagedCluster> = Api::all(target.access.client.clone());
    for cluster in clusters {
        // A user who cannot read clusters may still pause them.
        if let Err(error) = api.get_metadata(cluster).await
            && is_missing(&error, cluster)
        {
            return Err(CommandError::NotFound(format!("cluster {cluster}")));
        }
    }
    Ok(())
}

fn join(clusters: &BTreeSet<ClusterName>, separator: &str) -> String {
    let clusters: Vec<&str> = clusters.iter().map(ClusterName::as_str).collect();
    clusters.join(separator)
}

/// Plans pausing or resuming the whole set.
fn plan_for_set(before: &Pause, action: Action, set: &str) -> Change {
    let paused = action == Action::Pause;
    let mut message = match (action, before.all) {
        (Action::Pause, false) => format!("{set} paused"),
        (Action::Pause, true) => format!("{set} is already paused"),
        (Action::Resume, true) => format!("{set} resumed"),
        (Action::Resume, false) => format!("{set} is not paused"),
    };
    if action == Action::Resume && !before.clusters.is_empty() {
        message = format!(
            "{message}; still paused in {}",
            join(&before.clusters, ", ")
        );
    }
    let value = paused.then_some("true");
    Change {
        patch: (before.all != paused).then(|| annotate(names::PAUSED_ANNOTATION, &json!(value))),
        message,
    }
}

/// Plans pausing or resuming individual clusters.
fn plan_for_clusters(
    before: &Pause,
    action: Action,
    set: &str,
    clusters: &[String],
) -> Result<Change, CommandError> {
    let requested: BTreeSet<ClusterName> = clusters.iter().map(ClusterName::from).collect();
    let mut after = before.clusters.clone();
    let mut message = match action {
        Action::Pause => {
            after.extend(requested.iter().cloned());
            let already = if after == before.clusters {
                " is already"
            } else {
                ""
            };
            format!("{set}{already} paused in {}", join(&requested, ", "))
        }
        Action::Resume => {
            if let Some(other) = requested.difference(&before.clusters).next() {
                return Err(CommandError::NotPaused {
                    set: set.to_owned(),
                    cluster: other.to_string(),
                    paused: before.clusters.iter().map(ToString::to_string).collect(),
                });
            }
            after.retain(|cluster| !requested.contains(cluster));
            format!("{set} resumed in {}", join(&requested, ", "))
        }
    };
    if action == Action::Resume && before.all {
        message = format!("{message}; the set as a whole is still paused");
    }
    let value = (!after.is_empty()).then(|| join(&after, ","));
    Ok(Change {
        patch: (after != before.clusters)
            .then(|| annotate(names::PAUSED_CLUSTERS_ANNOTATION, &json!(value))),
        message,
    })
}

/// Builds a patch that sets an annotation. `null` removes it.
#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::super::update::Write;
    use super::*;

    fn pauses(annotations: &[(&str, &str)]) -> Pause {
        let all = annotations.iter().map(|(k, v)| ((*k).into(), (*v).into()));
        Pause::read(Some(&all.collect()))
    }

    fn writes(change: &Change) -> Option<Value> {
        match change.patch.as_ref()? {
            Write::Merge(patch) => Some(patch["metadata"]["annotations"].clone()),
            Write::Json(_) => None,
        }
    }

    #[track_caller]
    fn expect(change: &Change, message: &str, patch: Option<&Value>) {
        assert_eq!(change.message, message);
        assert_eq!(writes(change).as_ref(), patch);
    }

    #[test]
    fn a_whole_set_is_paused_once_and_resumed_once() {
        let (running, paused) = (pauses(&[]), pauses(&[(names::PAUSED_ANNOTATION, "true")]));
        let annotation = |value: Option<&str>| json!({names::PAUSED_ANNOTATION: value});
        expect(
            &plan_for_set(&running, Action::Pause, "s"),
            "s paused",
            Some(&annotation(Some("true"))),
        );
        expect(
            &plan_for_set(&paused, Action::Pause, "s"),
            "s is already paused",
            None,
        );
        expect(
            &plan_for_set(&paused, Action::Resume, "s"),
            "s resumed",
            Some(&annotation(None)),
        );
        expect(
            &plan_for_set(&running, Action::Resume, "s"),
            "s is not paused",
            None,
        );
        // Any other value does not pause the set and is overwritten.
        let invalid = pauses(&[(names::PAUSED_ANNOTATION, "yes")]);
        expect(
            &plan_for_set(&invalid, Action::Pause, "s"),
            "s paused",
            Some(&annotation(Some("true"))),
        );
    }

    #[test]
    fn clusters_are_paused_and_resumed_one_by_one() {
        let list = |value: Option<&str>| json!({names::PAUSED_CLUSTERS_ANNOTATION: value});
        let plan_for_clusters = |before: &Pause, action, clusters: &[&str]| {
            let clusters: Vec<String> = clusters.iter().map(|c| (*c).to_owned()).collect();
            super::plan_for_clusters(before, action, "s", &clusters)
                .map_err(|error| error.to_string())
        };
        let before = pauses(&[(names::PAUSED_CLUSTERS_ANNOTATION, " c2, ,c1")]);
        expect(
            &plan_for_clusters(&before, Action::Pause, &["c3", "c1"]).unwrap(),
            "s paused in c1, c3",
            Some(&list(Some("c1,c2,c3"))),
        );
        expect(
            &plan_for_clusters(&before, Action::Pause, &["c1"]).unwrap(),
            "s is already paused in c1",
            None,
        );
        expect(
            &plan_for_clusters(&before, Action::Resume, &["c1"]).unwrap(),
            "s resumed in c1",
            Some(&list(Some("c2"))),
        );
        expect(
            &plan_for_clusters(&before, Action::Resume, &["c1", "c2"]).unwrap(),
            "s resumed in c1, c2",
            Some(&list(None)),
        );
        assert_eq!(
            plan_for_clusters(&before, Action::Resume, &["c1", "c9"]),
            Err("s is not paused in cluster c9; paused clusters: c1, c2".to_owned())
        );
        assert_eq!(
            plan_for_clusters(&pauses(&[]), Action::Resume, &["c9"]),
            Err("s is not paused in cluster c9; no clusters are paused".to_owned())
        );
    }

    #[test]
    fn resume_reports_remaining_pauses() {
        let both = pauses(&[
            (names::PAUSED_ANNOTATION, "true"),
            (names::PAUSED_CLUSTERS_ANNOTATION, "c1"),
        ]);
        let change = plan_for_set(&both, Action::Resume, "s");
        assert_eq!(change.message, "s resumed; still paused in c1");
        let change = plan_for_clusters(&both, Action::Resume, "s", &["c1".to_owned()]).unwrap();
        assert_eq!(
            change.message,
            "s resumed in c1; the set as a whole is still paused"
        );
    }
}
