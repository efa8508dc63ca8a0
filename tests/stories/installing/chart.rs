//! The Helm chart, by the real helm.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::process::Command;

use super::deploy::{install_operator_crds, overlay};
use crate::support::docs::root;
use crate::support::muster::run_to_end;
use crate::support::parts::Part;
use crate::support::{Servers, Story, kubectl_at, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    once![
        the_chart_is_in_order_and_refuses_wrong_values,
        the_chart_is_what_kustomize_has,
        init_and_the_chart_offer_every_component_alike,
        users_texts_stay_texts,
        the_rendered_chart_is_accepted,
    ]
}

/// Hub and agent with all options enabled.
const EVERYTHING: &[&str] = &[
    "hub.resolvePlacements=true",
    "hub.mqttRights=true",
    "hub.registration=true,hub.queries=true,hub.ingress.host=muster.example.org",
    "hub.grpc.enabled=true,hub.grpc.tlsSecret=tls,proxy.secret=proxy,encryption.secret=keys",
    "agent.join.server=https://hub,agent.join.token=a.b,agent.grpc.url=hub:443",
    "agent.enabled=true",
    "agent.clusterName=edge-1",
    "agent.works.clusterAdmin=true",
    "agent.executors.enabled=true",
    "agent.watchRules.enabled=true",
    "serviceMonitor.enabled=true",
    "prometheusRule.enabled=true",
    "dashboard.enabled=true",
];

struct Helm {
    program: PathBuf,
    home: PathBuf,
}

impl Helm {
    fn of(servers: &Servers) -> Result<Self> {
        Ok(Self {
            program: servers.part(Part::Helm)?,
            home: servers.new_dir(&unique_name("helm"))?,
        })
    }

    /// Runs helm and returns its output and whether it succeeded.
    async fn run(&self, args: &[&str], values: &[&str]) -> Result<(bool, String)> {
        let set = values.iter().flat_map(|value| ["--set", value]);
        let output = Command::new(&self.program)
            .args(args.iter().copied().chain(set))
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .env("HOME", &self.home)
            .env_remove("KUBECONFIG")
            .output()
            .await?;
        let text = [output.stdout, output.stderr].concat();
        Ok((output.status.success(), String::from_utf8(text)?))
    }

    /// The objects that the chart makes.
    async fn objects(&self, namespace: &str, values: &[&str]) -> Result<Vec<Value>> {
        let args = [
            "template",
            "muster",
            "deploy/charts/muster",
            "-n",
            namespace,
        ];
        let (well, text) = self.run(&args, values).await?;
        ensure!(well, "{text}");
        objects(&text)
    }
}

fn objects(text: &str) -> Result<Vec<Value>> {
    let documents = serde_saphyr::from_multiple::<Value>(text)?;
    Ok(documents.into_iter().filter(|one| !one.is_null()).collect())
}

async fn the_chart_is_in_order_and_refuses_wrong_values(servers: Arc<Servers>) -> Result<()> {
    let helm = Helm::of(&servers)?;
    for values in [&[][..], EVERYTHING] {
        let (well, text) = helm
            .run(&["lint", "--strict", "deploy/charts/muster"], values)
            .await?;
        ensure!(well && text.contains("0 chart(s) failed"), "{text}");
    }
    for (value, reported) in [
        ("hub.replicas=many", "/hub/replicas"),
        ("hub.store=embedded", "hub.names"),
        ("hub.store=postgres,hub.names={hub}", "hub.postgres.secret"),
        ("hub.grpc.enabled=true", "hub.grpc.tlsSecret"),
        ("agent.join.server=http://hub", "/agent/join/server"),
        (
            "agent.enabled=true,agent.clusterName=a,agent.grpc.url=hub:1",
            "agent.join",
        ),
        ("hub.replica=1", "replica"),
        ("agent.enabled=true", "clusterName"),
        (
            "agent.enabled=true,agent.clusterName=Edge_1",
            "/agent/clusterName",
        ),
    ] {
        let args = ["template", "muster", "deploy/charts/muster"];
        let (well, text) = helm.run(&args, &[value]).await?;
        ensure!(!well && text.contains(reported), "{value}: {text}");
    }
    Ok(())
}

/// Returns the items of a list by name. Kustomize takes the cluster's name from a variable.
fn by_name(list: &Value) -> BTreeMap<String, String> {
    let items = list.as_array().into_iter().flatten();
    items
        .filter(|it| it["name"] != "CLUSTER_NAME")
        .map(|it| {
            (
                it["name"].to_string(),
                it.to_string().replace("$(CLUSTER_NAME)", "edge-1"),
            )
        })
        .collect()
}

/// Extracts the parts that must match, by kind and name: RBAC rules and pod settings.
fn essence(objects: Vec<Value>) -> BTreeMap<String, Value> {
    let mut all = BTreeMap::new();
    for object in objects {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let kind = text(&object["kind"]);
        let pod = &object["spec"]["template"]["spec"];
        let container = &pod["containers"][0];
        let kept = match &*kind {
            "ClusterRole" | "Role" if object["aggregationRule"].is_null() => {
                object["rules"].clone()
            }
            "ClusterRole" => object["aggregationRule"].clone(),
            "ClusterRoleBinding" | "RoleBinding" => {
                json!([object["roleRef"], object["subjects"]])
            }
            "Deployment" => json!({
                "strategy": object["spec"]["strategy"],
                "account": pod["serviceAccountName"],
                "grace": pod["terminationGracePeriodSeconds"],
                "pod": pod["securityContext"],
                "container": container["securityContext"],
                // The name of the cluster comes from a ConfigMap there.
                "args": container["args"].to_string().replace("$(CLUSTER_NAME)", "edge-1"),
                "replicas": object["spec"]["replicas"],
                "env": by_name(&container["env"]),
                "volumes": [by_name(&pod["volumes"]), by_name(&container["volumeMounts"])],
                "ports": container["ports"],
                "resources": container["resources"],
                "probes": [container["livenessProbe"], container["readinessProbe"],
                    container["startupProbe"]]}),
            "Service" => object["spec"]["ports"].clone(),
            "PodDisruptionBudget" => object["spec"]["maxUnavailable"].clone(),
            "Ingress" | "PersistentVolumeClaim" => object["spec"].clone(),
            "NetworkPolicy" => {
                let ports = object["spec"]["egress"].as_array().into_iter().flatten();
                let ports = ports.filter_map(|rule| rule["ports"].as_array()).flatten();
                let ports: BTreeSet<_> = ports.map(|it| it["port"].as_u64()).collect();
                json!([object["spec"]["ingress"], ports])
            }
            "Namespace" => continue,
            _ => Value::Null,
        };
        all.insert(
            format!("{kind} {}", text(&object["metadata"]["name"])),
            kept,
        );
    }
    all
}

async fn the_chart_is_what_kustomize_has(servers: Arc<Servers>) -> Result<()> {
    let helm = Helm::of(&servers)?;
    for (base, namespace, components, values) in [
        ("hub", "muster-hub", &[][..], &[][..]),
        (
            "hub",
            "muster-hub",
            &["resolve-placements", "hub-mqtt"],
            &["hub.resolvePlacements=true", "hub.mqttRights=true"],
        ),
        (
            "agent",
            "muster-agent",
            &[],
            &[
                "hub.enabled=false",
                "agent.enabled=true",
                "agent.clusterName=edge-1",
            ],
        ),
        (
            "agent",
            "muster-agent",
            &["executors", "watch-rules", "works-cluster-admin"],
            &[
                "hub.enabled=false",
                "agent.enabled=true",
                "agent.clusterName=edge-1",
                "agent.executors.enabled=true",
                "agent.watchRules.enabled=true",
                "agent.works.clusterAdmin=true",
            ],
        ),
    ] {
        let overlay = overlay(&servers, base, components, &json!({}))?;
        compare(
            &servers,
            base,
            &overlay,
            helm.objects(namespace, values).await?,
        )
        .await?;
    }
    Ok(())
}

async fn compare(servers: &Servers, role: &str, overlay: &Path, charted: Vec<Value>) -> Result<()> {
    let overlay = overlay.display().to_string();
    let args = ["kustomize", &overlay];
    let rendered = kubectl_at(&servers.kubectl()?, Path::new("/dev/null"), &args, "").await?;
    let mut wanted = objects(&rendered.ok()?)?;
    // The kustomization leaves the claim out.
    let volume = Path::new(&overlay).join("components/hub-embedded/volume.yaml");
    if volume.exists() {
        wanted.extend(objects(&std::fs::read_to_string(volume)?)?);
    }
    for object in wanted.iter().chain(&charted) {
        let label = |key| &object["metadata"]["labels"][format!("app.kubernetes.io/{key}")];
        ensure!(
            label("name") == "muster" && label("component") == role,
            "{object}"
        );
    }
    let (wanted, mut charted) = (essence(wanted), essence(charted));
    ensure!(wanted.len() > 5, "{wanted:?}");
    for (name, wanted) in wanted {
        let charted = charted
            .remove(&name)
            .with_context(|| format!("{role}: no {name}"))?;
        ensure!(
            charted == wanted,
            "{role}: {name}: {charted:#} is not {wanted:#}"
        );
    }
    ensure!(charted.is_empty(), "{role}: kustomize has no {charted:?}");
    Ok(())
}

/// The same choices as flags of `muster init` and as values.
const CHOICES: [(&str, &str, &str); 4] = [
    (
        "hub",
        "--transport grpc --queries all --with hub-dashboard --with crds-by-hand --with monitoring",
        "hub.resolvePlacements=true,hub.registration=true,hub.queries=true,hub.installCRDs=false,\
         hub.grpc.enabled=true,hub.grpc.tlsSecret=muster-grpc,hub.ingress.host=muster.example.org,\
         serviceMonitor.enabled=true,prometheusRule.enabled=true,dashboard.enabled=true",
    ),
    (
        "hub",
        "--transport mqtt --broker b:1 --host hub --with hub-postgres --with encryption --with openshift",
        "mqtt.broker=b:1,hub.names={hub},hub.store=postgres,hub.postgres.secret=muster-postgres,\
         encryption.secret=muster-encryption,openshift=true",
    ),
    (
        "agent",
        "--transport grpc --grpc hub:2 --queries objects --with proxy --set agent.workers=3",
        "agent.grpc.url=hub:2,agent.queries=objects,proxy.secret=muster-proxy,agent.settings.agent.workers=3",
    ),
    (
        "agent",
        "--transport kube --with executors --with watch-rules --with works-cluster-admin --with crds-by-hand",
        "agent.executors.enabled=true,agent.works.namespaced=true,agent.watchRules.enabled=true,agent.works.clusterAdmin=true,\
         agent.installCRDs=false",
    ),
];

async fn init_and_the_chart_offer_every_component_alike(servers: Arc<Servers>) -> Result<()> {
    let helm = Helm::of(&servers)?;
    let components = |dir: &Path| -> Result<BTreeSet<_>> {
        std::fs::read_dir(dir.join("components"))?
            .map(|entry| Ok(entry?.file_name()))
            .collect()
    };
    // init writes these into its own files.
    let mut used = BTreeSet::from(["works-apps"].map(std::ffi::OsString::from));
    for (role, flags, values) in CHOICES {
        let dir = servers.new_dir(&unique_name("init"))?;
        let line = format!(
            "init {role} --on kubernetes --name edge-1 --image muster {flags} --dir {}",
            dir.display()
        );
        let ended = run_to_end(&line.split(' ').collect::<Vec<_>>()).await?;
        ensure!(ended.code == Some(0), "{ended:?}");
        let implied = if role == "hub" {
            "hub.enabled=true"
        } else {
            "hub.enabled=false,agent.enabled=true,agent.clusterName=edge-1,\
             agent.join.enabled=true,agent.works.apps=true"
        };
        let charted = helm
            .objects(&format!("muster-{role}"), &[implied, values])
            .await?;
        compare(&servers, role, &dir, charted).await?;
        used.extend(components(&dir)?);
    }
    ensure!(
        used == components(&root().join("deploy/kustomize"))?,
        "only {used:?}"
    );
    Ok(())
}

async fn users_texts_stay_texts(servers: Arc<Servers>) -> Result<()> {
    let values = ["hub.settings.auth.oidc_prefix=a: \"$(HOME)\"\n--- #"];
    let all = Helm::of(&servers)?.objects("123", &values).await?;
    let find = |kind: &'static str| all.iter().find(|it| it["kind"] == kind).context(kind);
    let env = &find("Deployment")?["spec"]["template"]["spec"]["containers"][0]["env"];
    let mut all_env = env.as_array().into_iter().flatten();
    ensure!(
        all_env.any(|it| it["value"] == "a: \"$$(HOME)\"\n--- #"),
        "{env}"
    );
    ensure!(find("RoleBinding")?["subjects"][0]["namespace"] == "123");
    Ok(())
}

/// Uses a real API server.
async fn the_rendered_chart_is_accepted(servers: Arc<Servers>) -> Result<()> {
    let helm = Helm::of(&servers)?;
    let server = servers.own_api_server().await?;
    let cluster = server.cluster();
    install_operator_crds(&servers, cluster).await?;
    let objects = helm.objects("default", EVERYTHING).await?;
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string();
    let args = ["apply", "--server-side", "-f", "-"];
    let taken = kubectl_at(&servers.kubectl()?, cluster.kubeconfig(), &args, &list)
        .await?
        .ok()?;
    for object in [
        "deployment.apps/muster-hub",
        "deployment.apps/muster-agent",
        "prometheusrule.monitoring.coreos.com/muster",
        "servicemonitor.monitoring.coreos.com/muster",
    ] {
        ensure!(taken.contains(object), "{taken}");
    }
    server.stop().await
}
