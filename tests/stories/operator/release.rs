//! The manifests that the operator applies, and the objects that others have made.

use serde_json::{Value, json};

use crate::support::journal::JOURNAL_LABEL;
use crate::support::kubelet::NODE;
use crate::support::manifests::{
    AWKWARD_TEXT, annotated, claim, config_map, hook, job, object, secret,
};

/// The annotation that says which command has last applied an object, as `SET/STEP`.
pub(super) const STAMP: &str = "example.com/applied-by";
/// The label of the objects that are data because muster did not create them, or must keep them.
pub(super) const FOREIGN: &str = "example.com/foreign";
/// The label of the ConfigMap that says which release of a set a cluster has.
pub(super) const RELEASE: &str = "example.com/release";

/// How a pod uses a Secret.
#[derive(Debug, Clone, Copy)]
pub(super) enum KeyUse {
    Variable,
    Environment,
    Volume,
    Projection,
}

pub(super) const KEY_USES: [KeyUse; 4] = [
    KeyUse::Variable,
    KeyUse::Environment,
    KeyUse::Volume,
    KeyUse::Projection,
];

/// The stem of the API group of a CRD that exists before any set.
const SHARED: &str = "shared";

/// With names this long, so few ConfigMaps fill a work.
const FILLERS: usize = 48;
const FILLER_NAME_LENGTH: usize = 240;

/// A piece of an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Piece {
    Claim(&'static str),
    /// A StatefulSet that takes its claim with it.
    Database(&'static str),
    /// The Secret that each database uses.
    Password,
    /// A CRD.
    Definition,
    /// An old copy of a CRD that the cluster has in a newer version.
    OldDefinition,
    /// A PersistentVolume with this reclaim policy.
    Volume(&'static str),
    /// An object of this kind of [the stand-in operator](super::cloud).
    Custom(&'static str),
    /// A ConfigMap whose value must stay.
    Key,
    /// Nothing but a label for it.
    LabelOfKey,
    /// Enough ConfigMaps for several parts.
    Filler,
    /// A field more in each object that existed before.
    Patches,
    /// A Deployment that never gets ready.
    Broken,
    /// Helm hooks: Jobs, and a ConfigMap that lasts.
    Hooks,
}

/// The names of one seed's objects, in a cluster that it shares with other seeds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Names(pub(super) u64);

impl Names {
    pub(super) fn namespace(self, stem: &str) -> String {
        format!("{stem}-s{}", self.0)
    }

    /// Returns the value of the label that marks hooks, and the ConfigMap of each release.
    pub(super) fn journal(self) -> String {
        self.namespace("seed")
    }

    /// Returns how this seed's pods use their Secrets.
    pub(super) fn key_use(self) -> KeyUse {
        KEY_USES[usize::try_from(self.0).unwrap_or_default() % KEY_USES.len()]
    }

    /// Returns the name of an application's CRD.
    pub(super) fn definition(self, app: &str) -> String {
        format!("widgets.{}", self.group(app))
    }

    /// Returns the name of an application's PersistentVolume.
    pub(super) fn volume(self, app: &str) -> String {
        self.namespace(&format!("{app}-disk"))
    }

    /// Returns the API group of the stand-in operator.
    pub(super) fn cloud(self) -> String {
        self.group("cloud")
    }

    fn group(self, app: &str) -> String {
        format!("{}.example.com", self.namespace(app))
    }

    /// Returns whether the name of a Namespace, volume or CRD is one of these.
    pub(super) fn includes(self, name: &str) -> bool {
        let name = name.trim_end_matches(".example.com");
        name.ends_with(&self.namespace(""))
    }
}

fn traced(names: Names, mut object: Value) -> Value {
    object["metadata"]["labels"][JOURNAL_LABEL] = names.journal().into();
    object
}

fn hooks(names: Names, app: &str) -> [Value; 4] {
    let name = |suffix: &str| format!("{app}-{suffix}");
    let task = |suffix: &str, events: &str| hook(job(&name(suffix), "task:1"), events);
    let values = hook(config_map(&name("values"), "a"), "pre-install,pre-upgrade");
    let notify = task("notify", "post-upgrade,post-rollback");
    [
        annotated(values, "helm.sh/hook-weight", "-1"),
        task("prepare", "pre-install,pre-rollback,pre-delete"),
        task("migrate", "post-install,pre-upgrade"),
        annotated(notify, "helm.sh/hook-delete-policy", "hook-succeeded"),
    ]
    .map(|it| traced(names, it))
}

/// Its pod names a node, because the scheduler would wait for a volume.
fn workload(kind: &str, name: &str, image: &str) -> Value {
    let mut workload = object("apps/v1", kind, name);
    workload["spec"] = json!({"selector": {"matchLabels": {"app": name}}, "template": {
        "metadata": {"labels": {"app": name}},
        "spec": {"nodeName": NODE, "containers": [{"name": "main", "image": image}]}}});
    workload
}

/// Returns a Deployment that gets ready.
pub(super) fn server(name: &str) -> Value {
    workload("Deployment", name, "web:1")
}

fn with_volume(mut workload: Value, name: &str, mut volume: Value) -> Value {
    let pod = &mut workload["spec"]["template"]["spec"];
    let push = |list: &mut Value, item: Value| match list.as_array_mut() {
        Some(list) => list.push(item),
        None => *list = json!([item]),
    };
    volume["name"] = name.into();
    push(&mut pod["volumes"], volume);
    let mount = json!({"name": name, "mountPath": format!("/{name}")});
    push(&mut pod["containers"][0]["volumeMounts"], mount);
    workload
}

/// Returns the workload with a claim in its pods.
pub(super) fn mounting(workload: Value, claim: &str) -> Value {
    let volume = json!({"persistentVolumeClaim": {"claimName": claim}});
    with_volume(workload, "store", volume)
}

/// Returns the workload with a Secret in its pods.
pub(super) fn using(mut workload: Value, secret: &str, how: KeyUse) -> Value {
    let container = &mut workload["spec"]["template"]["spec"]["containers"][0];
    match how {
        KeyUse::Variable => {
            container["env"] = json!([{"name": "PASSWORD",
                "valueFrom": {"secretKeyRef": {"name": secret, "key": "password"}}}]);
        }
        KeyUse::Environment => container["envFrom"] = json!([{"secretRef": {"name": secret}}]),
        KeyUse::Volume => {
            return with_volume(workload, "key", json!({"secret": {"secretName": secret}}));
        }
        KeyUse::Projection => {
            let volume = json!({"projected": {"sources": [{"secret": {"name": secret}}]}});
            return with_volume(workload, "key", volume);
        }
    }
    workload
}

/// Returns the object as a stranger has made it.
pub(super) fn foreign(mut object: Value) -> Value {
    object["metadata"]["labels"][FOREIGN] = "true".into();
    object
}

/// Returns the object as Helm installs it.
pub(super) fn of_helm(mut object: Value, release: &str, namespace: &str) -> Value {
    object["metadata"]["labels"]["app.kubernetes.io/managed-by"] = "Helm".into();
    let object = annotated(object, "meta.helm.sh/release-name", release);
    annotated(object, "meta.helm.sh/release-namespace", namespace)
}

/// Returns the ConfigMap that says which apply of a set a cluster has.
pub(super) fn version(set: &str, step: usize) -> Value {
    let mut version = object("v1", "ConfigMap", &format!("{set}-release"));
    version["metadata"]["labels"] = json!({RELEASE: "true"});
    annotated(version, STAMP, &format!("{set}/{step}"))
}

pub(super) fn database(name: &str) -> Value {
    let mut database = workload("StatefulSet", name, "db:1");
    let spec = &mut database["spec"];
    spec["persistentVolumeClaimRetentionPolicy"] = json!({"whenDeleted": "Delete"});
    let data = claim("data")["spec"].take();
    spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": data}]);
    spec["template"]["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}]);
    database
}

pub(super) fn definition(names: Names, app: &str, fields: &[&str]) -> Value {
    let fields: Value = (fields.iter().map(|it| (*it, json!({"type": "string"})))).collect();
    let (api, name) = ("apiextensions.k8s.io/v1", names.definition(app));
    let mut definition = object(api, "CustomResourceDefinition", &name);
    definition["spec"] = json!({"group": names.group(app), "scope": "Cluster",
        "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": fields}}}]});
    definition
}

fn volume(name: &str, policy: &str) -> Value {
    let mut volume = object("v1", "PersistentVolume", name);
    volume["spec"] = json!({"hostPath": {"path": "/data"}, "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"}, "storageClassName": name,
        "persistentVolumeReclaimPolicy": policy});
    annotated(volume, "muster.dev/health", "ignore")
}

/// Returns a Namespace and four objects in it, with nothing but their names.
fn legacy(names: Names) -> Vec<Value> {
    let namespace = names.namespace("legacy");
    let mut objects = vec![
        object("v1", "ConfigMap", "settings"),
        object("v1", "Secret", "login"),
        claim("archive"),
        object("v1", "ConfigMap", "chart"),
    ];
    for object in &mut objects {
        object["metadata"]["namespace"] = json!(namespace);
    }
    objects.insert(0, object("v1", "Namespace", &namespace));
    objects
}

/// Returns the objects that exist before any set.
pub(super) fn earlier_objects(names: Names) -> Vec<Value> {
    let mut objects = legacy(names);
    let mut shared = widget(names, SHARED);
    shared["new"] = json!("theirs");
    objects.extend([definition(names, SHARED, &["old", "new"]), shared]);
    for object in &mut objects {
        object["metadata"]["labels"] = json!({FOREIGN: "true"});
        if object["kind"] == "ConfigMap" {
            object["data"] = json!({"value": "theirs"});
        }
        // Helm has a release with the name of a set, in another namespace.
        if object["metadata"]["name"] == "chart" {
            object["metadata"]["annotations"] = json!({"meta.helm.sh/release-name": "shop",
                "meta.helm.sh/release-namespace": names.namespace("legacy")});
        }
    }
    objects
}

/// Returns an object that a user makes of an application's CRD.
pub(super) fn widget(names: Names, app: &str) -> Value {
    object(&format!("{}/v1", names.group(app)), "Widget", "of-a-user")
}

/// Returns an object that a stranger puts into a namespace.
pub(super) fn notes(namespace: &str) -> Value {
    let mut notes = object("v1", "ConfigMap", "notes");
    notes["metadata"]["namespace"] = json!(namespace);
    notes["metadata"]["labels"] = json!({FOREIGN: "true"});
    notes
}

/// Returns the manifests of these pieces, and of a ConfigMap that every release has.
pub(super) fn manifests(names: Names, app: &str, pieces: &[Piece], stamp: &str) -> Vec<Value> {
    let name = |suffix: &str| format!("{app}-{suffix}");
    let map = |name: &str| object("v1", "ConfigMap", name);
    let mut objects = vec![traced(names, config_map(&name("config"), AWKWARD_TEXT))];
    let mut fillers = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Claim(suffix) => objects.push(claim(&name(suffix))),
            Piece::Database(suffix) => {
                objects.push(using(
                    database(&name(suffix)),
                    &name("password"),
                    names.key_use(),
                ));
            }
            Piece::Password => objects.push(secret(&name("password"), app)),
            Piece::Definition => objects.push(definition(names, app, &[])),
            Piece::OldDefinition => objects.push(definition(names, SHARED, &["old"])),
            Piece::Volume(policy) => objects.push(volume(&names.volume(app), policy)),
            Piece::Custom(kind) => {
                objects.push(object(&format!("{}/v1", names.cloud()), kind, app));
            }
            Piece::Key => {
                let mut key = annotated(config_map("key", "kept"), "muster.dev/keep", "true");
                key["metadata"]["labels"] = json!({FOREIGN: "true"});
                objects.push(key);
            }
            Piece::LabelOfKey => {
                let mut key = map("key");
                key["metadata"]["labels"] = json!({"backup": "daily"});
                objects.push(key);
            }
            Piece::Patches => objects.extend(legacy(names)),
            Piece::Broken => objects.push(workload("Deployment", &name("web"), "missing:1")),
            Piece::Hooks => objects.extend(hooks(names, app)),
            Piece::Filler => {
                let long = |index| name(&format!("{index:0FILLER_NAME_LENGTH$}"));
                fillers.extend((0..FILLERS).map(|index| map(&long(index))));
            }
        }
    }
    // The fillers stay as they are, which saves their writes. Two sets must agree on the key.
    for object in objects
        .iter_mut()
        .filter(|it| it["metadata"]["name"] != "key")
    {
        object["metadata"]["annotations"][STAMP] = stamp.into();
    }
    [objects, fillers].concat()
}

/// Returns the path at which one of these objects is created.
pub(super) fn collection_of(object: &Value) -> String {
    let [api, kind] = ["apiVersion", "kind"].map(|it| object[it].as_str().unwrap_or_default());
    let root = if api.contains('/') { "apis" } else { "api" };
    let namespace = object["metadata"]["namespace"].as_str();
    let scope = namespace.map_or_else(String::new, |it| format!("namespaces/{it}/"));
    format!("/{root}/{api}/{scope}{}s", kind.to_lowercase())
}
