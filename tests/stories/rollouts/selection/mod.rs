//! Changes of selection, and of the parts of a large set, delete only what the user asked for.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::support::bed::{Bed, EDGE, HubKind, Setup};
use crate::support::live::{LIMIT, Live, state};
use crate::support::{Driver, Servers, Story, eventually};

pub(crate) fn stories() -> Vec<Story> {
    let mut stories = on_each_bed![
        mistakes_with_placements_leave_a_claim_alone,
        an_object_keeps_its_uid_when_it_moves_between_parts,
    ];
    // The hub leaves the work unchanged, so no driver has anything to carry.
    let in_hub = on_each_bed![a_cluster_keeps_its_work_between_two_decisions];
    stories.extend(in_hub.into_iter().filter(|it| it.runs_with(Driver::Kube)));
    stories.extend(once![
        mistakes_on_a_kubernetes_hub_leave_a_claim_alone,
        explain_names_the_set_that_a_cluster_waits_for,
        parts_are_restarted_undone_and_exported,
    ]);
    stories
}

const CLUSTER_API: &str = "cluster.open-cluster-management.io/v1beta1";

fn placement(name: &str, expression: &Value) -> String {
    let selector = json!({"labelSelector": {"matchExpressions": [expression]}});
    json!({"apiVersion": CLUSTER_API, "kind": "Placement", "metadata": {"name": name},
        "spec": {"predicates": [{"requiredClusterSelector": selector}]}})
    .to_string()
}

fn everywhere(name: &str) -> String {
    placement(name, &json!({"key": "name", "operator": "Exists"}))
}

fn set(name: &str, placement: &str, manifests: &[Value], mut spec: Value) -> String {
    spec["placementRefs"] = json!([{"name": placement}]);
    spec["manifestWorkTemplate"] = json!({"workload": {"manifests": manifests}});
    json!({"apiVersion": "work.open-cluster-management.io/v1alpha1",
        "kind": "ManifestWorkReplicaSet", "metadata": {"name": name}, "spec": spec})
    .to_string()
}

fn config_map(namespace: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": namespace, "name": name}})
}

/// Waits until the message of the set `team/web` has this text.
async fn says(bed: &Bed, text: &str) -> Result<()> {
    let sets =
        "/apis/work.open-cluster-management.io/v1alpha1/namespaces/team/manifestworkreplicasets";
    let has_text = |set: &Value| {
        set["status"]["message"]
            .as_str()
            .is_some_and(|it| it.contains(text))
    };
    let set = Live::new(bed.hub_rest().await?, sets, "web");
    set.is(&format!("say {text:?}"), has_text).await.map(drop)
}

/// Lists the works with their UIDs, and whether they are being deleted.
async fn works(bed: &Bed) -> Result<String> {
    let columns = "NAME:.metadata.name,UID:.metadata.uid,DELETED:.metadata.deletionTimestamp";
    bed.kubectl(
        &format!("get manifestworks -A -o custom-columns={columns}"),
        "",
    )
    .await
}

async fn mistakes_with_placements_leave_a_claim_alone(
    servers: Arc<Servers>,
    mut setup: Setup<'static>,
) -> Result<()> {
    // Only a controller empties a deleted namespace.
    if setup.hub == HubKind::Kubernetes {
        setup.hub = HubKind::Controlled;
    }
    Box::pin(make_mistakes(&servers, setup)).await
}

async fn mistakes_on_a_kubernetes_hub_leave_a_claim_alone(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Controlled,
        ..Setup::default()
    };
    Box::pin(make_mistakes(&servers, setup)).await
}

async fn make_mistakes(servers: &Servers, mut setup: Setup<'_>) -> Result<()> {
    setup.hub_settings = "hub.deselect_after = '1s'";
    let mut bed = Bed::start(servers, setup).await?;
    for cluster in ["east", "west"] {
        bed.register(cluster).await?;
    }
    let namespace = bed.cluster().namespace().await?;
    let manifests = [json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"namespace": namespace, "name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})];
    // The claim has no volume.
    let web = |placement, mut options: Value| {
        options["healthCheck"] = "Applied".into();
        set("web", placement, &manifests, options)
    };
    let apply = "apply -n team -f -";
    bed.kubectl("create namespace team", "").await?;
    bed.kubectl(apply, &everywhere("all")).await?;
    bed.kubectl(apply, &web("all", json!({}))).await?;
    let claim = bed.live(
        &format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims"),
        "data",
    );
    let uid = claim.appears().await?["metadata"]["uid"].clone();
    says(&bed, "available in 1/3").await?;
    let before = works(&bed).await?;

    bed.kubectl("delete placement all -n team", "").await?;
    says(&bed, "placement all does not exist").await?;
    bed.kubectl(apply, &everywhere("all")).await?;
    says(&bed, "available in 1/3").await?;

    let gated = json!({"gates": [{"type": "Manual", "before": "*"}]});
    bed.kubectl(apply, &web("other", gated)).await?;
    says(&bed, "3 clusters stay until placement other has decisions").await?;
    bed.kubectl(apply, &everywhere("other")).await?;
    says(&bed, "available in 1/3").await?;

    let typo = placement("other", &json!({"key": "nmae", "operator": "Exists"}));
    bed.kubectl(apply, &typo).await?;
    says(&bed, "will be removed from 3 of 3 clusters").await?;
    eventually(LIMIT, "a warning", || async {
        let events = bed.kubectl("get events -n team", "").await?;
        ensure!(events.contains("RemovalPending"), "{events}");
        Ok(())
    })
    .await?;
    bed.stop_hub().await?;
    bed.start_hub().await?;
    bed.hub()?
        .metric_is("muster_mwrs_pending_removals", "", 1.0)
        .await?;
    bed.hub()?
        .metric_is("muster_mwrs_pending_removal_clusters", "team/web", 3.0)
        .await?;
    let status = bed.exits(3, "status", "").await?;
    ensure!(status.contains("web"), "{status}");
    bed.kubectl(apply, &everywhere("other")).await?;
    says(&bed, "available in 1/3").await?;

    bed.kubectl("delete namespace team --wait=false", "")
        .await?;
    says(&bed, "because its namespace is being deleted").await?;
    bed.exits(0, "rollout abort web -n team --removal", "")
        .await?;
    let team = Live::new(bed.hub_rest().await?, "/api/v1/namespaces", "team");
    team.disappears().await?;
    bed.kubectl("create namespace team", "").await?;
    bed.kubectl(apply, &web("other", json!({}))).await?;
    bed.kubectl(apply, &everywhere("other")).await?;
    says(&bed, "available in 1/3").await?;

    let (after, metadata) = (works(&bed).await?, claim.get().await?["metadata"].take());
    ensure!(after == before, "{before}{after}");
    ensure!(
        metadata["uid"] == uid && metadata["deletionTimestamp"].is_null(),
        "{metadata}"
    );

    bed.kubectl(apply, &typo).await?;
    says(&bed, "will be removed from 3 of 3 clusters").await?;
    bed.exits(0, "rollout approve web -n team --removal", "")
        .await?;
    let is_kept = |it: &Value| it["metadata"]["ownerReferences"].is_null();
    claim.is("be kept", is_kept).await?;
    let deletions = "muster_mwrs_work_deletions_total";
    bed.hub()?
        .metric_is(deletions, "cause=\"ClusterDeselected\"", 3.0)
        .await
}

async fn a_cluster_keeps_its_work_between_two_decisions(
    servers: Arc<Servers>,
    mut setup: Setup<'static>,
) -> Result<()> {
    (setup.own_decisions, setup.hub_settings) = (true, "hub.deselect_after = '2m'");
    let bed = Bed::start(&servers, setup).await?;
    bed.register("east").await?;
    bed.kubectl("create namespace team", "").await?;
    let (rest, apply) = (bed.hub_rest().await?, "apply -n team -f -");
    let live = |resource: &str, name: &str| {
        let collection = format!("/apis/{CLUSTER_API}/namespaces/team/{resource}");
        Live::new(rest.clone(), &collection, name)
    };
    let decide = async |name: &str, clusters: &[&str]| {
        let decision = json!({"apiVersion": CLUSTER_API, "kind": "PlacementDecision", "metadata":
            {"name": name, "labels": {"cluster.open-cluster-management.io/placement": "all"}}});
        bed.kubectl(apply, &decision.to_string()).await?;
        let entry = |it| json!({"clusterName": it, "reason": ""});
        let status = json!({"decisions": clusters.iter().map(entry).collect::<Value>()});
        live("placementdecisions", name).set_status(status).await
    };
    bed.kubectl(apply, &everywhere("all")).await?;
    decide("all-1", &[EDGE]).await?;
    decide("all-2", &["east"]).await?;
    let count = json!({"numberOfSelectedClusters": 2});
    live("placements", "all").set_status(count).await?;
    let namespace = bed.cluster().namespace().await?;
    let web = set("web", "all", &[config_map(&namespace, "a")], json!({}));
    bed.kubectl(apply, &web).await?;
    says(&bed, "available in 1/2").await?;
    let map = bed.live(&format!("/api/v1/namespaces/{namespace}/configmaps"), "a");
    let before = (works(&bed).await?, state(&map.get().await?));

    // OCM's scheduler writes one decision after the other.
    decide("all-1", &[]).await?;
    says(&bed, "available in 0/").await?;
    decide("all-2", &["east", EDGE]).await?;
    says(&bed, "available in 1/2").await?;
    let after = (works(&bed).await?, state(&map.get().await?));
    ensure!(after == before, "{before:?} {after:?}");
    Ok(())
}

async fn an_object_keeps_its_uid_when_it_moves_between_parts(
    servers: Arc<Servers>,
    setup: Setup<'static>,
) -> Result<()> {
    let bed = Bed::start(&servers, setup).await?;
    let namespace = bed.cluster().namespace().await?;
    let live = |name| bed.live(&format!("/api/v1/namespaces/{namespace}/configmaps"), name);
    bed.kubectl("apply -f -", &everywhere("all")).await?;
    let mut uid = None;
    // To a later part, to an earlier one, out of a part that goes, and into a new one.
    for layout in [
        "a moves,b,old",
        "a,b,c moves",
        "a,b moves,c",
        "a moves",
        "a,moves",
    ] {
        let manifests = |part: &str| -> Vec<Value> {
            part.split(' ')
                .map(|name| config_map(&namespace, name))
                .collect()
        };
        let (first, rest) = layout.split_once(',').unwrap_or((layout, ""));
        let mut names = Vec::new();
        for part in rest.split_terminator(',') {
            let name = format!("web-part-{}", part.replace(' ', "-"));
            let object = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision",
                "metadata": {"name": name}, "revision": 0, "data": {"manifests": manifests(part)}});
            bed.kubectl("apply -f -", &object.to_string()).await?;
            names.push(name);
        }
        let web = set("web", "all", &manifests(first), json!({"parts": names}));
        bed.kubectl("apply -f -", &web).await?;
        bed.exits(0, "rollout status web --timeout 120s", "")
            .await?;
        eventually(LIMIT, "surplus works to go", || async {
            let works = works(&bed).await?;
            ensure!(works.lines().count() == names.len() + 2, "{works}");
            Ok(())
        })
        .await?;
        let now = live("moves").get().await?["metadata"]["uid"].take();
        ensure!(
            *uid.get_or_insert_with(|| now.clone()) == now,
            "recreated in {layout}"
        );
    }
    live("old").disappears().await?;
    bed.kubectl("delete mwrs web", "").await?;
    live("moves").disappears().await?;
    live("a").disappears().await
}

async fn explain_names_the_set_that_a_cluster_waits_for(servers: Arc<Servers>) -> Result<()> {
    let mut bed = Bed::start(&servers, Driver::Kube).await?;
    bed.stop_agent(EDGE).await?;
    let namespace = bed.cluster().namespace().await?;
    bed.kubectl("apply -f -", &everywhere("all")).await?;
    for (name, options) in [("web", json!({"dependsOn": ["db"]})), ("db", json!({}))] {
        let set = set(name, "all", &[config_map(&namespace, name)], options);
        bed.kubectl("apply -f -", &set).await?;
    }
    eventually(LIMIT, "an explanation", || async {
        let said = bed.run("explain mwrs web -o json", "").await?.stdout;
        ensure!(
            said.contains("it has no work, and it waits for set db to be healthy"),
            "{said}"
        );
        Ok(())
    })
    .await?;
    bed.start_agent(EDGE).await?;
    bed.exits(0, "rollout status web --timeout 120s", "")
        .await?;
    Ok(())
}

async fn parts_are_restarted_undone_and_exported(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let bed = Bed::start(&servers, setup).await?;
    let namespace = bed.cluster().namespace().await?;
    let labels = json!({"app": "web"});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"namespace": namespace, "name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"containers": [{"name": "web", "image": "image-in-a-part"}]}}}});
    let part = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 0,
        "metadata": {"name": "web-part-1", "labels": {"muster.dev/part-of": "default.web"}},
        "data": {"manifests": [deployment]}});
    let web = set(
        "web",
        "all",
        &[config_map(&namespace, "a")],
        json!({"parts": ["web-part-1"]}),
    );
    for object in [everywhere("all"), part.to_string(), web] {
        bed.kubectl("apply -f -", &object).await?;
    }
    let live = bed.live(
        &format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
        "web",
    );
    let is_stamped = |it: &Value| it["spec"]["template"].to_string().contains("restartedAt");
    bed.exits(0, "rollout status web --timeout 120s", "")
        .await?;
    bed.exits(0, "rollout restart web", "").await?;
    live.is("be restarted", is_stamped).await?;
    bed.exits(0, "rollout status web --timeout 120s", "")
        .await?;
    bed.exits(0, "rollout undo web", "").await?;
    live.is("be back", |it| !is_stamped(it)).await?;

    let file = bed.dir().join("export.yaml");
    bed.exits(0, &format!("store export --plain {}", file.display()), "")
        .await?;
    let exported = std::fs::read_to_string(file)?;
    ensure!(exported.contains("muster.dev/part-of"), "{exported}");
    Ok(())
}
