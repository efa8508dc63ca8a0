//! Fetches the objects needed for an explanation.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use jiff::Timestamp;
use kube::api::{Api, ListParams};
use kube::core::NamespaceResourceScope;
use kube::{Resource, ResourceExt};
use muster_api::blockers::BlockerReason;
use muster_api::cluster::ManagedCluster;
use muster_api::constants as names;
use muster_api::rules::{ClusterWatchRule, WatchRule};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_ctl::access::{Access, is_missing};
use muster_ctl::error::CommandError;
use muster_ctl::fetch;
use muster_ctl::names::RuleArg;
use muster_ctl::target::Target;
use muster_ctl::works::Detail;
use muster_fleet::release::Releases;
use muster_fleet::replicaset::blockers_of;
use muster_fleet::replicaset::{failure_of, owner_label};
use muster_inspect::explain::{
    FetchedRule, FetchedWork, explain_owner, explain_rule, explain_set, explain_work_on_cluster,
    mark_behind, work_verdict,
};
use serde::de::DeserializeOwned;

use super::explanation::Explanation;
use crate::cli::client::failure_log::FailureLog;
use crate::cli::client::pagination::{Notes, list_each, optional};

/// In a large set, the objects of so many clusters are read.
const MAX_DETAILED: usize = 20;

/// Reads a set with its placements, their decisions, its works and their clusters. `is_whole` says
/// that every object will be shown.
pub(super) async fn set(target: &Target, is_whole: bool) -> Result<Explanation, CommandError> {
    let (client, set) = (&target.access.client, target.get().await?);
    let detail = if is_whole {
        Detail::Status
    } else {
        Detail::for_tree(&set)
    };
    let (mut fetched, mut notes) = fetch::set(client, set, detail).await?;
    if detail == Detail::Conditions {
        let worst = worst_clusters(&fetched.works);
        Box::pin(fetch::add_objects(client, &mut fetched, worst)).await?;
        notes.push(format!(
            "the objects are those of the worst {MAX_DETAILED} clusters; -o wide reads all"
        ));
    }
    let log = FailureLog::of_current(client, &fetched.set).await;
    // A work that was never written has started no pod, so no log is missing.
    let unwritten = [BlockerReason::NotRendered, BlockerReason::WriteRefused];
    let failed = failure_of(&fetched.set).and_then(|it| it.cluster);
    let may_have_log = failed.is_none_or(|cluster| {
        let mut all = fetched.blockers.iter();
        !all.any(|it| unwritten.contains(&it.reason) && it.names(&cluster))
    });
    Ok(Explanation {
        failure_log: log
            .map_err(|it| notes.extend(may_have_log.then(|| it.to_string())))
            .unwrap_or_default(),
        pod: None,
        tree: explain_set(&fetched),
        owner: None,
        notes,
    })
}

/// Returns the clusters with the worst works. Ties go to the oldest, as among causes.
fn worst_clusters(works: &[FetchedWork]) -> Vec<String> {
    let mut all: Vec<&FetchedWork> = works.iter().collect();
    all.sort_by_cached_key(|work| {
        let verdict = work_verdict(&work.metadata, &work.status.conditions);
        (
            Reverse(verdict.state),
            verdict.since.unwrap_or(Timestamp::MAX),
        )
    });
    let mut seen = BTreeSet::new();
    let clusters = all.into_iter().map(FetchedWork::cluster);
    let clusters = clusters.filter(|it| seen.insert(*it)).take(MAX_DETAILED);
    clusters.map(str::to_owned).collect()
}

/// Reads a work, its cluster and its owning set.
pub(super) async fn work(access: &Access, name: &str) -> Result<Explanation, CommandError> {
    let cluster = &access.namespace;
    let what = format!("work {cluster}/{name}");
    let work: RawManifestWork = get_object(access, name, &what).await?;
    if muster_contract::query::carrier::Purpose::of(&work.metadata).is_some() {
        return Err(CommandError::NotFound(what));
    }
    let work = FetchedWork::read(work);
    let mut notes = Notes::new();

    let api: Api<ManagedCluster> = Api::all(access.client.clone());
    let managed = match api.get(cluster).await {
        Err(error) if is_missing(&error, cluster) => None,
        result => optional(result, &format!("ManagedCluster {cluster}"), &mut notes)?,
    };
    let label = work.label(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY);
    let set = owner(access, label, &mut notes).await?;
    let blockers = set.as_ref().map(blockers_of).unwrap_or_default();
    let releases = (set.as_ref()).and_then(|it| Releases::read(it.metadata.annotations.as_ref()));
    let tree = explain_work_on_cluster(&work, managed.as_ref(), &blockers);
    Ok(Explanation {
        failure_log: None,
        pod: None,
        tree: mark_behind(tree, releases.as_ref(), Some(&work)),
        owner: set.map(|set| explain_owner(&set, &blockers, &work)),
        notes,
    })
}

/// Finds the set named by an owner label. Namespaces contain no dots. If the label may be
/// truncated, compares it with the label of each set in the namespace.
async fn owner(
    access: &Access,
    label: &str,
    notes: &mut Notes,
) -> Result<Option<ManifestWorkReplicaSet>, CommandError> {
    let Some((namespace, name)) = label.split_once('.') else {
        return Ok(None);
    };
    let api: Api<ManifestWorkReplicaSet> = Api::namespaced(access.client.clone(), namespace);
    let what = format!("mwrs {label}");
    let name = if owner_label(namespace, name) == label && !may_be_truncated(label) {
        Some(name.to_owned())
    } else {
        let mut found = None;
        let listed = list_each(&api, &ListParams::default(), |set| {
            let name = set.name_any();
            if owner_label(namespace, &name) == label {
                found = Some(name);
            }
        })
        .await;
        optional(listed, &what, notes)?;
        found
    };
    let Some(name) = name else {
        notes.push(format!("its owner, {label}, does not exist"));
        return Ok(None);
    };
    match api.get(&name).await {
        Err(error) if is_missing(&error, &name) => {
            notes.push(format!("its owner, {label}, does not exist"));
            Ok(None)
        }
        result => Ok(optional(result, &what, notes)?),
    }
}

/// Returns whether a label may have been truncated.
fn may_be_truncated(label: &str) -> bool {
    label.len() == muster_apimachinery::validation::MAX_LABEL_VALUE
}

/// Reads a rule of the requested kind, or of whichever kind exists.
pub(super) async fn rule(
    access: &Access,
    requested: &RuleArg,
) -> Result<Explanation, CommandError> {
    let RuleArg { cluster_wide, name } = requested;
    let what = format!("watchrule {}/{name}", access.namespace);
    let cluster_rule = format!("clusterwatchrule {name}");
    let get_namespaced = async || {
        get_object::<WatchRule>(access, name, &what)
            .await
            .map(FetchedRule::from)
    };
    let get_cluster_wide = async || {
        let api: Api<ClusterWatchRule> = Api::all(access.client.clone());
        match api.get(name).await {
            Ok(rule) => Ok(FetchedRule::from(rule)),
            Err(error) if is_missing(&error, name) => {
                Err(CommandError::NotFound(cluster_rule.clone()))
            }
            Err(source) => Err(CommandError::Api {
                what: format!("read {cluster_rule}"),
                source,
            }),
        }
    };
    let rule = match cluster_wide {
        Some(false) => get_namespaced().await?,
        Some(true) => get_cluster_wide().await?,
        None => match (get_namespaced().await, get_cluster_wide().await) {
            (Ok(_), Ok(_)) => {
                return Err(CommandError::Refused(format!(
                    "both {what} and {cluster_rule} exist: specify watchrule/{name} or \
                     clusterwatchrule/{name}"
                )));
            }
            (Ok(rule), Err(_)) | (Err(CommandError::NotFound(_)), Ok(rule)) => rule,
            (Err(CommandError::NotFound(_)), Err(CommandError::NotFound(_))) => {
                return Err(CommandError::NotFound(format!("{what} or {cluster_rule}")));
            }
            (Err(CommandError::NotFound(_)), Err(error)) | (Err(error), _) => return Err(error),
        },
    };
    Ok(Explanation {
        failure_log: None,
        pod: None,
        tree: explain_rule(&rule),
        owner: None,
        notes: Notes::new(),
    })
}

/// Gets an object from the selected namespace.
async fn get_object<K>(access: &Access, name: &str, what: &str) -> Result<K, CommandError>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + DeserializeOwned
        + std::fmt::Debug,
{
    let api: Api<K> = Api::namespaced(access.client.clone(), &access.namespace);
    match api.get(name).await {
        Ok(object) => Ok(object),
        Err(error) if is_missing(&error, name) => Err(access.missing(what).await),
        Err(source) => Err(CommandError::Api {
            what: format!("read {what}"),
            source,
        }),
    }
}

#[cfg(test)]
mod tests {
    use kube::api::PostParams;
    use muster_api::work::ManifestWork;
    use muster_apiserver::{ApiServer, Storage};
    use serde_json::{Value, json};

    use super::*;

    /// Starts a hub API with the work CRDs. `all` adds the placement and cluster CRDs.
    async fn server(all: bool) -> ApiServer {
        let mut builder = ApiServer::builder().storage(Storage::Memory);
        for crd in muster_api::crds::hub() {
            if all || crd.spec.group == names::WORK_GROUP_NAME {
                builder = builder.crd(crd);
            }
        }
        builder.build().await.unwrap()
    }

    fn access(server: &ApiServer) -> Access {
        Access {
            client: server.client(),
            namespace: "default".to_owned(),
        }
    }

    async fn create<K>(server: &ApiServer, object: Value)
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + DeserializeOwned
            + serde::Serialize
            + std::fmt::Debug,
    {
        let api: Api<K> = Api::namespaced(server.client(), "default");
        let object = serde_json::from_value(object).unwrap();
        api.create(&PostParams::default(), &object).await.unwrap();
    }

    async fn create_set(server: &ApiServer, name: &str) {
        let set = json!({
            "apiVersion": "work.open-cluster-management.io/v1alpha1",
            "kind": "ManifestWorkReplicaSet", "metadata": {"name": name},
            "spec": {"placementRefs": [{"name": "all"}]}});
        create::<ManifestWorkReplicaSet>(server, set).await;
    }

    /// Creates a work with the given owner label in the cluster `default`.
    async fn create_work(server: &ApiServer, name: &str, owner: &str) {
        let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        let work = json!({
            "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": name, "labels": {label: owner}}, "spec": {}});
        create::<ManifestWork>(server, work).await;
    }

    #[tokio::test]
    async fn the_owning_set_is_found_by_label() {
        let server = server(true).await;
        let access = access(&server);
        let long = "x".repeat(80);
        for name in ["web", &long] {
            create_set(&server, name).await;
            let work = format!("of-{name}");
            create_work(&server, &work, &owner_label("default", name)).await;
            let explanation = super::work(&access, &work).await.unwrap();
            let owner = explanation.owner.map(|owner| owner.name);
            assert_eq!(owner.as_deref(), Some(name));
            assert!(explanation.notes.is_empty(), "{:?}", explanation.notes);
        }
        for (work, label) in [
            ("one", "default.gone".to_owned()),
            ("two", owner_label("default", &"y".repeat(80))),
        ] {
            create_work(&server, work, &label).await;
            let explanation = super::work(&access, work).await.unwrap();
            assert_eq!(
                explanation.notes,
                [format!("its owner, {label}, does not exist")]
            );
            assert!(explanation.owner.is_none());
        }
        create_work(&server, "own", "").await;
        let explanation = super::work(&access, "own").await.unwrap();
        assert!(explanation.owner.is_none() && explanation.notes.is_empty());
        server.shutdown().await;
    }

    #[tokio::test]
    async fn missing_resource_types_are_noted() {
        let server = server(false).await;
        create_set(&server, "web").await;
        create_work(&server, "w", "").await;
        let target = Target {
            access: access(&server),
            name: "web".to_owned(),
        };
        let explanation = set(&target, false).await.unwrap();
        let missing = "could not be read: 404 page not found";
        assert_eq!(
            explanation.notes[..3],
            [
                format!("placement all {missing}"),
                format!("decisions of placement all {missing}"),
                format!("ManagedClusters {missing}")
            ]
        );
        let placement = &explanation.tree.children[0];
        assert_eq!(
            (placement.reason.as_str(), placement.message.as_str()),
            ("NotRead", "it could not be read: 404 page not found")
        );
        let explanation = work(&target.access, "w").await.unwrap();
        assert_eq!(
            explanation.notes,
            [format!("ManagedCluster default {missing}")]
        );
        server.shutdown().await;
    }
}
