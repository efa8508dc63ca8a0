//! A kustomization for a hub or an agent on Kubernetes, with copies of what it uses from `deploy/`.

use serde_json::{Value, json};

use super::answers::{Answers, OWN_TEAM, Plan};

macro_rules! kustomize_files {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../../../deploy/kustomize/", $path)))),*]
    };
}

const FILES: &[(&str, &str)] = kustomize_files![
    "agent/deployment.yaml",
    "agent/kustomization.yaml",
    "agent/muster.toml",
    "agent/namespace.yaml",
    "agent/networkpolicy.yaml",
    "agent/rbac-crds.yaml",
    "agent/rbac-works.yaml",
    "agent/rbac.yaml",
    "agent/service.yaml",
    "agent/serviceaccount.yaml",
    "components/agent-queries/kustomization.yaml",
    "components/agent-queries/rbac.yaml",
    "components/hub-mqtt/kustomization.yaml",
    "components/hub-mqtt/rbac.yaml",
    "components/hub-queries/api.yaml",
    "components/hub-queries/kustomization.yaml",
    "components/hub-queries/rbac.yaml",
    "components/join/kustomization.yaml",
    "components/join/rbac.yaml",
    "components/registration/kustomization.yaml",
    "components/registration/rbac.yaml",
    "components/resolve-placements/kustomization.yaml",
    "components/resolve-placements/rbac.yaml",
    "hub/deployment.yaml",
    "hub/kustomization.yaml",
    "hub/muster.toml",
    "hub/namespace.yaml",
    "hub/networkpolicy.yaml",
    "hub/poddisruptionbudget.yaml",
    "hub/rbac-crds.yaml",
    "hub/rbac.yaml",
    "hub/service.yaml",
    "hub/serviceaccount.yaml",
];

/// What works may contain at first.
const WORKS_ROLE: &str = "\
# The resources that works may contain. Anyone who can write works on the hub has these permissions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: works-apps
  labels:
    muster.dev/aggregate-to-works: \"true\"
rules:
  - apiGroups: [\"\"]
    resources: [namespaces, configmaps, services]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, update, patch, delete]
";

pub(super) fn plan(answers: &Answers) -> Plan {
    let (role, mut components) = match answers.cluster {
        Some(_) => ("agent", vec!["join"]),
        None => ("hub", vec!["resolve-placements", "registration"]),
    };
    components.extend((answers.cluster.is_none() && answers.uses_mqtt).then_some("hub-mqtt"));
    let queries = format!("{role}-queries");
    components.extend(answers.queries.as_ref().map(|_| &*queries));
    let components: Vec<_> = components
        .iter()
        .map(|name| format!("components/{name}"))
        .collect();
    let is_used = |path: &str| {
        let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
        dir == role || components.iter().any(|component| component == dir)
    };
    let copies = FILES.iter().filter(|(path, _)| is_used(path));
    let mut files: Vec<_> = copies
        .map(|(path, text)| ((*path).to_owned(), (*text).to_owned()))
        .collect();
    let mut kustomization = json!({
        "apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization",
        "resources": [role], "components": components,
        "images": [{"name": "muster", "newName": answers.image}]});
    let create_secret = format!("kubectl -n muster-{role} create secret generic");
    let mut steps = vec!["kubectl apply -k .".to_owned()];
    if let Some(cluster) = &answers.cluster {
        files.push(("works.yaml".to_owned(), WORKS_ROLE.to_owned()));
        kustomization["resources"] = json!([role, "works.yaml"]);
        kustomization["configMapGenerator"] = json!([{"name": "muster-agent", "behavior": "merge", "literals": [format!("cluster-name={cluster}")]}]);
        steps.push(
            "# On the hub: muster token create --print-kubeconfig > bootstrap.kubeconfig"
                .to_owned(),
        );
        steps.push(format!(
            "{create_secret} muster-hub-kubeconfig --from-file=kubeconfig=bootstrap.kubeconfig"
        ));
    }
    let mut patches = Vec::from_iter(match (&answers.cluster, &answers.queries) {
        (None, _) => Some(setting_patch(role, "MUSTER__HUB__REQUIRE_BINDINGS", "true")),
        (_, queries) => queries
            .as_ref()
            .map(|it| setting_patch(role, "MUSTER__AGENT__QUERIES", it)),
    });
    if let Some(broker) = &answers.broker {
        patches.extend(mqtt_patches(role, broker));
        steps.push(format!(
            "{create_secret} muster-mqtt --from-literal=username=USER --from-file=password=FILE"
        ));
    }
    steps.push(format!(
        "kubectl -n muster-{role} rollout status deployment/muster-{role}"
    ));
    steps.extend(answers.cluster.is_none().then(|| OWN_TEAM.to_owned()));
    if !patches.is_empty() {
        kustomization["patches"] = patches.into();
    }
    files.push(("kustomization.yaml".to_owned(), yaml(&kustomization)));
    Plan { files, steps }
}

/// Sets a variable in the Deployment.
fn setting_patch(role: &str, variable: &str, value: &str) -> Value {
    let name = format!("muster-{role}");
    let container = json!({"name": "muster", "env": [{"name": variable, "value": value}]});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"template": {"spec": {"containers": [container]}}}});
    json!({"target": {"kind": "Deployment", "name": name}, "patch": yaml(&deployment)})
}

/// Points the Deployment at a broker, with the login in the Secret `muster-mqtt`, and opens its port.
fn mqtt_patches(role: &str, broker: &str) -> [Value; 2] {
    let name = format!("muster-{role}");
    let container = json!({"name": "muster",
        "env": [
            {"name": "MUSTER__TRANSPORT__DRIVER", "value": "mqtt"},
            {"name": "MUSTER__MQTT__BROKER", "value": broker},
            {"name": "MUSTER__MQTT__TLS", "value": "true"},
            {"name": "MUSTER__MQTT__USERNAME", "valueFrom": {"secretKeyRef": {"name": "muster-mqtt", "key": "username"}}},
            {"name": "MUSTER__MQTT__PASSWORD_FILE", "value": "/etc/muster-mqtt/password"}],
        "volumeMounts": [{"name": "mqtt", "mountPath": "/etc/muster-mqtt", "readOnly": true}]});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"template": {"spec": {"containers": [container],
            "volumes": [{"name": "mqtt", "secret": {"secretName": "muster-mqtt"}}]}}}});
    let port = broker
        .rsplit(':')
        .next()
        .and_then(|port| port.parse::<u16>().ok());
    let egress =
        json!([{"op": "add", "path": "/spec/egress/-", "value": {"ports": [{"port": port}]}}]);
    [
        json!({"target": {"kind": "Deployment", "name": name}, "patch": yaml(&deployment)}),
        json!({"target": {"kind": "NetworkPolicy"}, "patch": yaml(&egress)}),
    ]
}

/// JSON is valid YAML, too.
fn yaml(value: &Value) -> String {
    let json = value.to_string();
    muster_yaml::from_json(&json).unwrap_or(json)
}
