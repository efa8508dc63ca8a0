//! Health checks against real controllers: what is a wait, and what is a failure.

mod hub_rules;
mod ordinary_changes;
mod verdicts;

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::support::bed::{Bed, EDGE};
use crate::support::live::Live;
use crate::support::works::condition;
use crate::support::{Driver, Servers, Story, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    let mut stories = once![
        a_wait_is_progressing_and_names_its_cause,
        a_template_is_not_blamed_for_an_earlier_failure,
    ];
    stories.extend(hub_rules::stories());
    stories.extend(ordinary_changes::stories());
    stories.extend(verdicts::stories());
    stories
}

/// A work with a health check, and a namespace for its objects.
struct App {
    work: Live,
    name: String,
}

impl App {
    async fn new(bed: &Bed) -> Result<Self> {
        let name = bed.cluster().namespace().await?;
        let works =
            format!("/apis/work.open-cluster-management.io/v1/namespaces/{EDGE}/manifestworks");
        let work = Live::new(bed.hub_rest().await?, &works, &name);
        Ok(Self { work, name })
    }

    async fn apply(&self, manifests: &[Value]) -> Result<&Self> {
        let mut manifests = manifests.to_vec();
        for manifest in &mut manifests {
            manifest["metadata"]["namespace"] = self.name.clone().into();
        }
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": self.name}, "spec": {"workload": {"manifests": manifests},
                "manifestConfigs": [muster_contract::entries::health_request()]}});
        match self.work.find().await? {
            Some(_) => self.work.merge(work).await?,
            None => self.work.create(&work).await?,
        };
        Ok(self)
    }

    /// Waits for the statuses of `Progressing` and `Degraded`, and a part of the message.
    async fn reports(&self, statuses: [&str; 2], text: &str) -> Result<()> {
        let matches = |work: &Value| {
            let found = ["Progressing", "Degraded"].map(|type_| {
                let found = condition(&work["status"]["conditions"], type_);
                found.filter(|it| it["observedGeneration"] == work["metadata"]["generation"])
            });
            let [Some(progressing), Some(degraded)] = found else {
                return false;
            };
            [&progressing["status"], &degraded["status"]] == statuses
                && progressing["message"].to_string().contains(text)
        };
        self.work.is(text, matches).await.map(drop)
    }

    async fn waits(&self, text: &str) -> Result<()> {
        self.reports(["True", "False"], text).await
    }

    async fn fails(&self, text: &str) -> Result<()> {
        self.reports(["True", "True"], text).await
    }

    async fn is_healthy(&self) -> Result<()> {
        self.reports(["False", "False"], "").await
    }

    fn path(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.name)
    }
}

fn workload(kind: &str, image: &str) -> Value {
    let labels = json!({"app": "web"});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"containers": [{"name": "web", "image": image}]}}}})
}

async fn a_wait_is_progressing_and_names_its_cause(servers: Arc<Servers>) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    tokio::try_join!(
        Box::pin(pods_wait(&bed)),
        Box::pin(a_claim_waits(&bed)),
        Box::pin(a_custom_resource_waits(&bed))
    )?;
    Ok(())
}

async fn pods_wait(bed: &Bed) -> Result<()> {
    let (app, mut web) = (App::new(bed).await?, workload("Deployment", "web:1"));
    let quota = bed.live(&app.path("resourcequotas"), "none");
    let none = json!({"metadata": {"name": "none"}, "spec": {"hard": {"pods": "0"}}});
    quota.create(&none).await?;
    app.apply(&[web.clone()]).await?.waits("quota").await?;
    quota.delete().await?;

    web["spec"]["progressDeadlineSeconds"] = 1.into();
    web["spec"]["template"]["spec"]["nodeSelector"] = json!({"pool": "new"});
    app.apply(&[web]).await?;
    let deployments = format!("/apis/apps/v1/namespaces/{}/deployments", app.name);
    let is_late = |it: &Value| {
        it["status"]
            .to_string()
            .contains("ProgressDeadlineExceeded")
    };
    bed.live(&deployments, "web").is("be late", is_late).await?;
    app.waits("/web: Unschedulable: 0/1 nodes").await?;

    let mut web = workload("Deployment", "web:2");
    web["spec"]["paused"] = true.into();
    app.apply(&[web.clone()]).await?.waits("is paused").await?;

    web["spec"]["paused"] = false.into();
    let autoscaler = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web"}, "spec": {"maxReplicas": 2,
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}});
    app.apply(&[web, autoscaler]).await?;
    let all = format!(
        "/apis/autoscaling/v2/namespaces/{}/horizontalpodautoscalers",
        app.name
    );
    let lacks = |it: &Value| it["status"].to_string().contains("FailedGetResourceMetric");
    bed.live(&all, "web").is("lack metrics", lacks).await?;
    app.is_healthy().await
}

async fn a_claim_waits(bed: &Bed) -> Result<()> {
    let (app, class) = (App::new(bed).await?, unique_name("late"));
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
            "storageClassName": class, "resources": {"requests": {"storage": "1Gi"}}}});
    let missing = format!("/data: Pending: it waits for a volume of StorageClass {class}, which");
    app.apply(std::slice::from_ref(&claim))
        .await?
        .waits(&missing)
        .await?;
    let late = json!({"metadata": {"name": class}, "provisioner": "example.org/disk",
        "volumeBindingMode": "WaitForFirstConsumer"});
    let classes = "/apis/storage.k8s.io/v1/storageclasses";
    bed.live(classes, &class).create(&late).await?;
    app.is_healthy().await?;

    let mut web = workload("Deployment", "web:1");
    web["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    app.apply(&[claim, web])
        .await?
        .waits("/data: Pending")
        .await
}

async fn a_custom_resource_waits(bed: &Bed) -> Result<()> {
    let (app, group) = (App::new(bed).await?, unique_name("health") + ".example.org");
    for (kind, subresources) in [("Note", json!({})), ("Widget", json!({"status": {}}))] {
        let plural = kind.to_lowercase() + "s";
        let name = format!("{plural}.{group}");
        let definition = json!({"metadata": {"name": name}, "spec": {"group": group,
            "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": subresources,
                "schema": {"openAPIV3Schema":
                    {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}});
        let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        bed.live(definitions, &name).create(&definition).await?;
    }
    let mut objects = ["Note", "Widget"].map(
        |kind| json!({"apiVersion": format!("{group}/v1"), "kind": kind, "metadata": {"name": "a"}}),
    );
    // The message names the first object that waits.
    let waits = format!("Widget {}/a: NoStatus", app.name);
    app.apply(&objects).await?.waits(&waits).await?;
    let widget = bed.live(
        &format!("/apis/{group}/v1/namespaces/{}/widgets", app.name),
        "a",
    );
    let mut pod = workload("Pod", "missing:1");
    pod = json!({"metadata": {"name": "operated", "labels": {"widget": "a"}},
        "spec": pod["spec"]["template"]["spec"].take()});
    bed.live(&app.path("pods"), "operated").create(&pod).await?;
    let down =
        json!({"selector": "widget=a", "conditions": [{"type": "Ready", "status": "False"}]});
    widget.set_status(down).await?;
    app.waits("in pod operated").await?;
    let stalled =
        json!({"conditions": [{"type": "Stalled", "status": "True", "reason": "Invalid"}]});
    widget.set_status(stalled).await?;
    app.fails("Invalid").await?;
    objects[1]["metadata"]["annotations"] = json!({"muster.dev/health": "ignore"});
    app.apply(&objects).await?.is_healthy().await
}

async fn a_template_is_not_blamed_for_an_earlier_failure(servers: Arc<Servers>) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    tokio::try_join!(
        Box::pin(a_crash_recurs(&bed)),
        Box::pin(a_pod_is_stuck(&bed))
    )?;
    Ok(())
}

async fn a_crash_recurs(bed: &Bed) -> Result<()> {
    let app = App::new(bed).await?;
    let with = |address| {
        let settings = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "settings"}, "data": {"address": address}});
        [settings, workload("Deployment", "crash:1")]
    };
    app.apply(&with("wrong"))
        .await?
        .fails("CrashLoopBackOff")
        .await?;
    app.apply(&with("right"))
        .await?
        .waits("(from before this template)")
        .await?;
    let pods = bed.cluster().rest().get(&app.path("pods")).await?.ok()?;
    let mut pod = pods["items"][0].clone();
    ensure!(pods["items"][1].is_null(), "{pods}");
    pod["status"]["containerStatuses"][0]["restartCount"] = 99.into();
    let name = pod["metadata"]["name"].as_str().context("no pod")?;
    let live = bed.live(&app.path("pods"), name);
    live.set_status(pod["status"].clone()).await?;
    app.fails("CrashLoopBackOff").await
}

async fn a_pod_is_stuck(bed: &Bed) -> Result<()> {
    let (app, with) = (App::new(bed).await?, |image| {
        [workload("StatefulSet", image)]
    });
    app.apply(&with("db:1")).await?.is_healthy().await?;
    app.apply(&with("missing:2"))
        .await?
        .fails("ImagePullBackOff")
        .await?;
    app.apply(&with("db:1"))
        .await?
        .waits("StuckPod: delete pod web-0")
        .await?;
    bed.live(&app.path("pods"), "web-0").delete().await?;
    app.is_healthy().await
}
