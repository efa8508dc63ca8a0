//! What teams, a viewer and clusters may do on the hub.

use std::fmt::Write;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use muster_api::constants::MANAGED_CLUSTER_FINALIZER;
use serde_json::{Value, json};

use super::fixture::{CLUSTERS, SET_LABEL, Site, on_each_hub, path, set};
use crate::support::bed::HubKind;
use crate::support::live::{LIMIT, Live};
use crate::support::{Rest, Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    on_each_hub![each_user_has_only_the_rights_of_their_role]
}

const VERBS: [&str; 8] = [
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
];
const WORK: &str = "work.open-cluster-management.io";
const CLUSTER: &str = "cluster.open-cluster-management.io";
const RBAC: &str = "rbac.authorization.k8s.io";
const NAMESPACED: [(&str, &str); 12] = [
    (WORK, "manifestworkreplicasets"),
    (WORK, "manifestworks"),
    (CLUSTER, "placements"),
    (CLUSTER, "placementdecisions"),
    (CLUSTER, "managedclustersetbindings"),
    ("apps", "controllerrevisions"),
    ("", "secrets"),
    ("", "serviceaccounts"),
    ("", "events"),
    ("coordination.k8s.io", "leases"),
    (RBAC, "roles"),
    (RBAC, "rolebindings"),
];
const GLOBAL: [(&str, &str); 5] = [
    (CLUSTER, "managedclusters"),
    (CLUSTER, "managedclustersets"),
    ("", "namespaces"),
    (RBAC, "clusterroles"),
    (RBAC, "clusterrolebindings"),
];
const PLACES: [&str; 5] = ["red", "blue", "muster-teams", "near", "far"];

/// `OWN` stands for the user's team or cluster.
const OF_A_TEAM: &str = "\
manifestworkreplicasets OWN: get list watch create update patch delete
placements OWN: get list watch create update patch delete
placementdecisions OWN: get list watch
managedclustersetbindings OWN: get list watch
controllerrevisions OWN: get list watch create update patch delete
secrets OWN: get list watch create update patch delete
events OWN: get list watch
";
const OF_A_CLUSTER: &str = "\
manifestworks OWN: get list watch update patch
events OWN: create update patch
leases OWN: get list watch update
managedclusters OWN: get list watch update
";
const OF_A_VIEWER: &str = "\
controllerrevisions all: get list watch
serviceaccounts all: get list watch
events all: get list watch
namespaces all: get list watch
";

fn acting(rest: &Rest, user: &str, groups: &[&str]) -> Rest {
    let (user, groups) = (rest.acting("Impersonate-User", user), groups.iter());
    groups.fold(user, |rest, group| rest.acting("Impersonate-Group", group))
}

fn agent(rest: &Rest, cluster: &str) -> Rest {
    let group = format!("system:open-cluster-management:{cluster}");
    acting(rest, &format!("{group}:agent"), &[&group])
}

/// Returns one line for each kind and place where a user may do anything.
async fn rights(user: &Rest) -> Result<String> {
    let mut table = String::new();
    let kinds = NAMESPACED.map(|it| (it, "namespace")).into_iter();
    for ((group, resource), scope) in kinds.chain(GLOBAL.map(|it| (it, "name"))) {
        let mut rows = Vec::new();
        for place in PLACES {
            let ask = async |verb| {
                let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
                    "spec": {"resourceAttributes": {"verb": verb, "group": group, "resource": resource, scope: place}}});
                let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
                let answer = user.post(path, &review).await?.created()?;
                anyhow::Ok((answer["status"]["allowed"] == true).then_some(verb))
            };
            let verbs = futures::future::try_join_all(VERBS.map(ask)).await?;
            rows.push((
                place,
                verbs.into_iter().flatten().collect::<Vec<_>>().join(" "),
            ));
        }
        if rows.iter().all(|it| it.1 == rows[0].1) {
            rows = vec![("all", rows.remove(0).1)];
        }
        for (place, verbs) in rows.iter().filter(|it| !it.1.is_empty()) {
            writeln!(table, "{resource} {place}: {verbs}")?;
        }
    }
    Ok(table)
}

async fn each_user_has_only_the_rights_of_their_role(
    servers: Arc<Servers>,
    hub: HubKind,
) -> Result<()> {
    let site = Site::on(&servers, hub, "registration.controller = true").await?;
    for name in ["near", "far"] {
        let cluster = json!({"apiVersion": format!("{CLUSTER}/v1"), "kind": "ManagedCluster",
            "metadata": {"name": name, "labels": {"name": name}, "finalizers": [MANAGED_CLUSTER_FINALIZER]},
            "spec": {"hubAcceptsClient": true}});
        site.rest.post(CLUSTERS, &cluster).await?.created()?;
    }
    for line in [
        "team create red --cluster-set red",
        "team create blue --cluster-set blue --no-executor",
    ] {
        site.bed.exits(0, line, "").await?;
    }
    let viewer = "create clusterrolebinding viewer --clusterrole=view --user=viewer";
    site.bed.kubectl(viewer, "").await?;
    let (ann, bob) = (
        acting(&site.rest, "ann", &["team:red"]),
        acting(&site.rest, "bob", &["team:blue"]),
    );
    for (user, own, expected) in [
        (&ann, "red", OF_A_TEAM),
        (&bob, "blue", OF_A_TEAM),
        (&acting(&site.rest, "viewer", &[]), "", OF_A_VIEWER),
        (&agent(&site.rest, "near"), "near", OF_A_CLUSTER),
        (&agent(&site.rest, "far"), "far", OF_A_CLUSTER),
    ] {
        eventually(LIMIT, &format!("the rights of {own:?}"), || async {
            let table = rights(user).await?;
            ensure!(table == expected.replace("OWN", own), "{table}");
            Ok(())
        })
        .await?;
    }
    executors_need_a_right(&site, &ann, &bob).await?;
    a_reference_needs_the_right_to_read(&site).await?;
    bindings_and_moves_need_rights(&site).await?;
    a_cluster_cannot_promote_itself(&site).await
}

/// Gives a user a role for the whole hub.
async fn grant(
    site: &Site,
    user: &str,
    verbs: &str,
    (group, resource): (&str, &str),
    names: &[&str],
) -> Result<()> {
    let metadata = json!({"name": crate::support::unique_name(user)});
    let allowed = json!({"apiGroups": [group], "resources": [resource], "resourceNames": names,
        "verbs": verbs.split(' ').collect::<Vec<_>>()});
    let (role, api) = (
        json!({"metadata": metadata, "rules": [allowed]}),
        format!("/apis/{RBAC}/v1"),
    );
    site.rest
        .post(&format!("{api}/clusterroles"), &role)
        .await?
        .created()?;
    let binding = json!({"metadata": metadata, "subjects": [{"kind": "User", "name": user}],
        "roleRef": {"kind": "ClusterRole", "name": metadata["name"]}});
    site.rest
        .post(&format!("{api}/clusterrolebindings"), &binding)
        .await?
        .created()
        .map(drop)
}

fn set_with(field: &str, value: Value) -> Value {
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": "a", "name": "db"}});
    let mut spec = json!({"placementRefs": [{"name": "none"}],
        "manifestWorkTemplate": {"workload": {"manifests": [secret]}}});
    match field {
        "executor" => spec["manifestWorkTemplate"][field] = value,
        _ => spec[field] = value,
    }
    set("web", &spec)
}

async fn executors_need_a_right(site: &Site, ann: &Rest, bob: &Rest) -> Result<()> {
    let run_as = |label| set_with("executor", muster_fleet::teams::executor(label));
    let [red, blue] = ["red", "blue"].map(|it| path(it, "manifestworkreplicasets"));
    let root = run_as("kube-system.root");
    site.answers(
        ann,
        &red,
        &root,
        "another executor than red:muster-executor",
    )
    .await?;
    site.answers(ann, &red, &run_as("red"), "").await?;
    site.answers(
        bob,
        &blue,
        &root,
        "lacks execute-as for the executor kube-system:root",
    )
    .await?;
    let account = "system:serviceaccount:kube-system:root";
    grant(
        site,
        "bob",
        "execute-as",
        (WORK, "manifestworks"),
        &[account],
    )
    .await?;
    site.answers(bob, &blue, &root, "").await?;
    site.answers(bob, &blue, &run_as("kube-system.other"), "lacks execute-as")
        .await
}

async fn a_reference_needs_the_right_to_read(site: &Site) -> Result<()> {
    let (cat, sets) = (
        acting(&site.rest, "cat", &[]),
        path("blue", "manifestworkreplicasets"),
    );
    grant(
        site,
        "cat",
        "create patch",
        (WORK, "manifestworkreplicasets"),
        &[],
    )
    .await?;
    let references = |name| json!([{"name": name, "target": {"name": "db"}}]);
    let with = |name| set_with("secretRefs", references(name));
    grant(site, "cat", "get", ("", "secrets"), &["own"]).await?;
    site.answers(&cat, &sets, &with("own"), "").await?;
    site.answers(&cat, &sets, &with("other"), "cannot read")
        .await?;
    let mut annotated = set_with("substitute", json!(false));
    annotated["metadata"]["annotations"] =
        json!({"muster.dev/secretRefs": references("other").to_string()});
    site.answers(&cat, &sets, &annotated, "cannot read").await?;

    // Nor can the values of another's reference be sent elsewhere.
    site.rest.post(&sets, &with("other")).await?.created()?;
    let web = format!("{sets}/web");
    let elsewhere = json!({"spec": {"placementRefs": [{"name": "mine"}]}});
    site.answers(&cat, &web, &elsewhere, "cannot read").await?;
    let note = |key: &str| json!({"metadata": {"annotations": {key: "true"}}});
    site.answers(&cat, &web, &note("muster.dev/substitute"), "cannot read")
        .await?;
    site.answers(&cat, &web, &note("muster.dev/paused"), "")
        .await
}

async fn bindings_and_moves_need_rights(site: &Site) -> Result<()> {
    let (dan, bindings) = (
        acting(&site.rest, "dan", &[]),
        path("blue", "managedclustersetbindings"),
    );
    grant(
        site,
        "dan",
        "create",
        (CLUSTER, "managedclustersetbindings"),
        &[],
    )
    .await?;
    grant(site, "dan", "patch", (CLUSTER, "managedclusters"), &[]).await?;
    let binding = json!({"apiVersion": format!("{CLUSTER}/v1beta2"), "kind": "ManagedClusterSetBinding",
        "metadata": {"name": "red"}, "spec": {"clusterSet": "red"}});
    site.answers(&dan, &bindings, &binding, "cannot bind cluster set")
        .await?;
    grant(
        site,
        "dan",
        "create",
        (CLUSTER, "managedclustersets/bind"),
        &["red"],
    )
    .await?;
    site.answers(&dan, &bindings, &binding, "").await?;

    site.move_cluster("far", "red").await?;
    let (far, moved) = (
        format!("{CLUSTERS}/far"),
        json!({"metadata": {"labels": {SET_LABEL: "blue"}}}),
    );
    site.answers(&dan, &far, &json!({"metadata": {"labels": {"a": "b"}}}), "")
        .await?;
    for set in ["blue", "red"] {
        site.answers(&dan, &far, &moved, "cluster set").await?;
        grant(
            site,
            "dan",
            "create",
            (CLUSTER, "managedclustersets/join"),
            &[set],
        )
        .await?;
    }
    site.answers(&dan, &far, &moved, "").await
}

async fn a_cluster_cannot_promote_itself(site: &Site) -> Result<()> {
    let (far, own) = (
        Live::new(site.rest.clone(), CLUSTERS, "far"),
        agent(&site.rest, "far"),
    );
    let taint = json!({"key": "hold", "effect": "NoSelect", "timeAdded": "2026-01-01T00:00:00Z"});
    let held = json!({"metadata": {"annotations": {"muster.dev/paused": "true"}}, "spec": {"taints": [taint]}});
    far.merge(held).await?;
    for (parent, key, value, code) in [
        ("/metadata/labels", "new", json!("a"), 403),
        ("/metadata/annotations", "new", json!("a"), 200),
        ("/spec", "taints", json!([]), 403),
        (
            "/metadata/annotations",
            "muster.dev/paused",
            json!("false"),
            403,
        ),
        ("/metadata/labels", "name", json!("near"), 403),
        ("/metadata/labels", SET_LABEL, json!("blue"), 403),
    ] {
        eventually(LIMIT, &format!("{key} to get {code}"), || async {
            let mut cluster = far.get().await?;
            cluster.pointer_mut(parent).context("no such field")?[key] = value.clone();
            let answer = own
                .put(&format!("{}?dryRun=All", far.path()), &cluster)
                .await?;
            ensure!(answer.code == code, "{answer:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
