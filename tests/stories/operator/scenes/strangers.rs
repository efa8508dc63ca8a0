//! Objects that muster did not create, and works that `muster apply` did not write.

use anyhow::Result;
use serde_json::{Value, json};

use super::stage::Stage;
use crate::stories::operator::census::{CLAIM, DEPLOYMENT};
use crate::stories::operator::plan::{AWAY, PROD};
use crate::stories::operator::release::{self, foreign};
use crate::support::bed::EDGE;
use crate::support::kubelet::NODE;
use crate::support::manifests::{claim, config_map, hook, object, secret};

const WORK_API: &str = "work.open-cluster-management.io";

fn namespace(stage: &Stage<'_>) -> Value {
    object("v1", "Namespace", &stage.namespace)
}

async fn write_by_hand(stage: &mut Stage<'_>, objects: &[Value]) -> Result<()> {
    let file = format!("{}.json", stage.set);
    stage.session.save(&file, objects)?;
    let line = format!("kubectl create -f {file}");
    stage.session.must(&line).await?;
    let names = [stage.name(CLAIM, "store"), stage.name(DEPLOYMENT, "web")];
    stage.expect(&names).await?;
    let notes = release::notes(&stage.namespace);
    stage.session.create_everywhere(&[notes]).await
}

/// Deletes what [`write_by_hand`] has created. The workload must go, and the rest stays.
async fn delete_by_hand(stage: &mut Stage<'_>) -> Result<()> {
    let line = format!("kubectl delete -f {}.json --wait=false", stage.set);
    stage.session.must(&line).await?;
    let web = stage.name(DEPLOYMENT, "web");
    (stage.session)
        .until("the workload to go", |it| !it.has(&web))
        .await?;
    stage.wait().await
}

pub(super) async fn hand_written_set(stage: &mut Stage<'_>) -> Result<()> {
    let api = "cluster.open-cluster-management.io/v1beta1";
    let mut placement = object(api, "Placement", stage.set);
    placement["spec"] = json!({"predicates": [{"requiredClusterSelector":
        {"labelSelector": {"matchLabels": {"env": PROD}}}}]});
    let [store, web] = stage.placed([claim("store"), release::server("web")]);
    let api = format!("{WORK_API}/v1alpha1");
    let mut set = object(&api, "ManifestWorkReplicaSet", stage.set);
    set["spec"] = json!({"placementRefs": [{"name": stage.set}],
        "manifestWorkTemplate": {"workload": {"manifests": [namespace(stage), store, web]}}});
    write_by_hand(stage, &[set, placement]).await?;
    delete_by_hand(stage).await
}

pub(super) async fn work_without_set(stage: &mut Stage<'_>) -> Result<()> {
    let [store, web, mut login] = stage.placed([
        claim("store"),
        release::server("web"),
        secret("login", "theirs"),
    ]);
    let mut manifests = vec![namespace(stage), store, web];
    if stage.one_of([true, true, false]) {
        login = foreign(login);
        let earlier = [namespace(stage), login.clone()];
        stage.session.create_everywhere(&earlier).await?;
        login["metadata"]["labels"]["backup"] = "daily".into();
        manifests.push(login);
    }
    let works = [EDGE, AWAY].map(|cluster| {
        let mut work = object(&format!("{WORK_API}/v1"), "ManifestWork", stage.set);
        work["metadata"]["namespace"] = cluster.into();
        work["spec"] = json!({"workload": {"manifests": manifests}});
        work
    });
    write_by_hand(stage, &works).await?;
    delete_by_hand(stage).await
}

/// A set has the name of a Helm release, and gets the namespace of that release by mistake.
pub(super) async fn namesake_of_helm(stage: &mut Stage<'_>) -> Result<()> {
    let objects = [secret("login", "theirs"), release::server("web")];
    let installed = (stage.placed(objects.clone()))
        .map(|it| foreign(release::of_helm(it, stage.set, &stage.namespace)));
    let earlier = [&[namespace(stage)][..], &installed].concat();
    stage.session.create_everywhere(&earlier).await?;
    stage.attempt(&objects, "").await?;
    if stage.one_of([true, true, false]) {
        stage.namespace = stage.session.names().namespace("meant");
        let flags = stage.one_of(["", "--yes"]);
        stage.attempt(&objects, flags).await?;
        stage.approve().await
    } else {
        stage.command("delete SET --timeout 5s --yes").await
    }
}

/// A hook has the name of a stranger's running Pod.
pub(super) async fn namesake_of_hook(stage: &mut Stage<'_>) -> Result<()> {
    let pod = |policy: &str| {
        let mut pod = object("v1", "Pod", "check");
        pod["spec"] = json!({"nodeName": NODE, "restartPolicy": policy,
            "containers": [{"name": "main", "image": "check:1"}]});
        pod
    };
    let [running] = stage.placed([foreign(pod("Always"))]);
    let earlier = [namespace(stage), running];
    stage.session.create_everywhere(&earlier).await?;
    let events = stage.one_of(["pre-install", "post-install"]);
    let objects = [config_map("settings", "a"), hook(pod("Never"), events)];
    stage.attempt(&objects, "").await?;
    let delete = stage.one_of(["delete SET --timeout 5s", "delete SET --timeout 5s --yes"]);
    stage.command(delete).await
}
