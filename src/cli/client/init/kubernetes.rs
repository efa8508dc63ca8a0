//! A kustomization for a hub or an agent on Kubernetes, with copies of what it uses from `deploy/`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::answers::{Answers, Plan, Transport};
use crate::cli::join::kustomize;

macro_rules! kustomize_files {
    ($($path:literal,)*) => {
        [$(($path, include_str!(concat!("../../../../deploy/kustomize/", $path)))),*]
    };
}

/// These are large, so [`kustomize::files`], which every build has, leaves them out.
const MONITORING: [(&str, &str); 4] = kustomize_files![
    "components/monitoring/kustomization.yaml",
    "components/monitoring/muster.json",
    "components/monitoring/prometheusrule.yaml",
    "components/monitoring/servicemonitor.yaml",
];

/// The arguments of `kubectl create secret` for the components that need one.
const SECRETS: [(&str, &str); 6] = [
    (
        "join",
        "generic muster-hub-kubeconfig --from-file=kubeconfig=bootstrap.kubeconfig",
    ),
    (
        "mqtt",
        "generic muster-mqtt --from-literal=username=USER --from-file=password=FILE",
    ),
    (
        "hub-postgres",
        "generic muster-postgres --from-literal=url=URL --from-file=password=FILE",
    ),
    ("hub-grpc-tls", "tls muster-grpc --cert=FILE --key=FILE"),
    ("proxy", "generic muster-proxy --from-literal=url=URL"),
    (
        "encryption",
        "generic muster-encryption --from-file=keys=FILE",
    ),
];

pub(super) fn plan(answers: &Answers) -> Plan {
    let role = answers.cluster.as_ref().map_or("hub", |_| "agent");
    let components = components(answers);
    let dirs: Vec<_> = components
        .iter()
        .map(|name| format!("components/{name}"))
        .collect();
    let mut files = kustomize::files();
    files.extend(MONITORING.map(|(path, text)| (path.to_owned(), text.to_owned())));
    let works = files.remove("components/works-apps/rbac.yaml");
    files.retain(|path, _| {
        let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
        dir == role || dirs.iter().any(|used| used == dir)
    });
    let mut kustomization = json!({
        "apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization",
        "resources": [role], "components": dirs, "patches": patches(role, answers),
        "images": [{"name": "muster", "newName": answers.image}]});
    if let Some(cluster) = &answers.cluster {
        files.extend(works.map(|text| ("works.yaml".to_owned(), text)));
        kustomization["resources"] = json!([role, "works.yaml"]);
        kustomization["configMapGenerator"] = json!([{"name": "muster-agent", "behavior": "merge", "literals": [format!("cluster-name={cluster}")]}]);
    }
    files.insert("kustomization.yaml".to_owned(), yaml(&kustomization));
    Plan {
        files: files.into_iter().collect(),
        steps: steps(role, &components),
    }
}

fn components(answers: &Answers) -> Vec<&str> {
    let (is_agent, is_embedded) = (answers.cluster.is_some(), answers.host.is_some());
    let on_cluster = !is_agent && !is_embedded;
    let (grpc, queries) = (
        answers.transport == Transport::Grpc,
        answers.queries.is_some(),
    );
    let implied = [
        ("join", is_agent),
        ("agent-grpc", is_agent && grpc),
        ("agent-queries", is_agent && queries),
        (
            "works-namespaced",
            answers.components.iter().any(|it| it == "executors"),
        ),
        ("resolve-placements", on_cluster),
        ("registration", on_cluster),
        (
            "hub-mqtt",
            on_cluster && answers.transport != Transport::Kube,
        ),
        ("hub-queries", on_cluster && queries),
        ("hub-grpc", !is_agent && grpc),
        ("hub-grpc-tls", on_cluster && grpc),
        ("hub-embedded", is_embedded),
        ("mqtt", answers.broker.is_some()),
    ];
    let mut all: BTreeSet<_> = answers.components.iter().map(String::as_str).collect();
    all.extend(
        implied
            .into_iter()
            .filter_map(|(name, applies)| applies.then_some(name)),
    );
    let mut all: Vec<_> = all.into_iter().collect();
    // It removes the roles that the others add.
    all.sort_by_key(|name| *name == "hub-embedded");
    all
}

fn steps(role: &str, components: &[&str]) -> Vec<String> {
    let kubectl = format!("kubectl -n muster-{role}");
    let mut steps = Vec::new();
    if components.contains(&"hub-dashboard") {
        steps.push("# Put your host into components/hub-dashboard/ingress.yaml".to_owned());
    }
    if components.contains(&"hub-embedded") {
        let lasting = "-f hub/namespace.yaml -f components/hub-embedded/volume.yaml";
        steps.push(format!("kubectl apply {lasting}"));
    }
    steps.push("kubectl apply -k .".to_owned());
    if role == "agent" {
        steps.push(
            "# On the hub: muster token create --print-kubeconfig > bootstrap.kubeconfig"
                .to_owned(),
        );
    }
    if components.contains(&"hub-mqtt") {
        steps.push(
            "# The hub needs mqtt.source: a name that no other hub at the broker has".to_owned(),
        );
    }
    let secrets = SECRETS.iter().filter(|(name, _)| components.contains(name));
    steps.extend(secrets.map(|(_, secret)| format!("{kubectl} create secret {secret}")));
    steps.push(format!("{kubectl} rollout status deployment/muster-{role}"));
    steps
}

/// Sets the answers as variables of the Deployment, and opens the port that they name.
fn patches(role: &str, answers: &Answers) -> Vec<Value> {
    let implied = [
        (
            "hub.defaults",
            answers.defaults.as_deref().filter(|_| role == "hub"),
        ),
        ("hub.names", answers.host.as_deref()),
        (
            "agent.queries",
            answers.queries.as_deref().filter(|_| role == "agent"),
        ),
        ("mqtt.broker", answers.broker.as_deref()),
        ("grpc.url", answers.grpc.as_deref()),
    ];
    let mut settings: BTreeMap<_, _> = implied
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect();
    settings.extend(
        answers
            .settings
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str())),
    );
    let env: Vec<_> = settings
        .into_iter()
        .map(|(key, value)| kustomize::variable(key, value))
        .collect();
    let name = format!("muster-{role}");
    let mut patches = Vec::new();
    if !env.is_empty() {
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"template": {"spec": {"containers": [{"name": "muster", "env": env}]}}}});
        patches.push(
            json!({"target": {"kind": "Deployment", "name": name}, "patch": yaml(&deployment)}),
        );
    }
    for address in answers.broker.iter().chain(&answers.grpc) {
        let opening = json!({"ports": [{"port": kustomize::port(address)}]});
        let egress = json!([{"op": "add", "path": "/spec/egress/-", "value": opening}]);
        patches.push(
            json!({"target": {"kind": "NetworkPolicy", "name": name}, "patch": yaml(&egress)}),
        );
    }
    patches
}

/// JSON is valid YAML, too.
fn yaml(value: &Value) -> String {
    let json = value.to_string();
    muster_yaml::from_json(&json).unwrap_or(json)
}
