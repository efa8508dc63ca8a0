//! Reads what is on the cluster.

use anyhow::Result;
use serde_json::Value;

use super::cloud::{self, INSTANCE, TENANT, TENANT_LABEL};
use super::release::{FOREIGN, Names, RELEASE, STAMP};
use super::versions::Releases;
use crate::support::Rest;

pub(super) const CLAIM: &str = "PersistentVolumeClaim";
pub(super) const DEFINITION: &str = "CustomResourceDefinition";
pub(super) const DEPLOYMENT: &str = "Deployment";
pub(super) const SECRET: &str = "Secret";
pub(super) const NAMESPACE: &str = "Namespace";
pub(super) const VOLUME: &str = "PersistentVolume";
const STATEFUL_SET: &str = "StatefulSet";
const ONLY_METADATA: &str =
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

/// An object that is not being deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Object {
    /// As the commands print it: `KIND NAMESPACE/NAME`, or `KIND NAME`.
    pub(super) name: String,
    pub(super) uid: String,
    /// Whether it is data itself. Other objects can only hold data.
    pub(super) is_data: bool,
    /// Whether muster's manifests have made it.
    pub(super) is_applied: bool,
    /// The name of its StatefulSet, CRD or Tenant, with which it goes.
    pub(super) holder: Option<String>,
    /// The name of its Namespace.
    pub(super) namespace: Option<String>,
    pub(super) stamp: Option<Stamp>,
    /// What no set may change in it.
    pub(super) content: Option<String>,
    /// The names of the Secrets and claims that its pods use.
    pub(super) uses: Vec<String>,
}

impl Object {
    /// Returns whether it would go with the object of this name.
    pub(super) fn is_in(&self, name: &str) -> bool {
        self.holder.as_deref() == Some(name) || self.namespace.as_deref() == Some(name)
    }
}

/// A command about a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) set: String,
    pub(super) step: usize,
}

/// Returns the metadata of the objects at a path. A type that is not served has none.
pub(super) async fn list(rest: &Rest, path: &str) -> Result<Vec<Value>> {
    let answer = rest.accepting(ONLY_METADATA).get(path).await?;
    if answer.code == 404 {
        return Ok(Vec::new());
    }
    let mut list = answer.ok()?;
    let items = list["items"].as_array_mut().into_iter().flatten();
    Ok(items.map(|item| item["metadata"].take()).collect())
}

async fn alive(rest: &Rest, path: &str) -> Result<Vec<Value>> {
    let answer = rest.get(path).await?;
    if answer.code == 404 {
        return Ok(Vec::new());
    }
    let mut all: Vec<Value> = serde_json::from_value(answer.ok()?["items"].take())?;
    all.retain(|object| object["metadata"]["deletionTimestamp"].is_null());
    Ok(all)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the values of a stranger or a Secret, or the policy of a volume that nothing else keeps from being erased.
fn content(object: &Value) -> Option<String> {
    let spec = &object["spec"];
    let policy = &spec["persistentVolumeReclaimPolicy"];
    let is_retained = spec["claimRef"].is_object() && policy == "Retain";
    let value = is_retained.then_some(policy);
    let value = value.or(object.get("new")).or(object.get("data"));
    value.map(Value::to_string)
}

/// Returns the kind and name of each Secret and claim in the first pod of a workload.
fn uses(workload: &Value) -> Vec<(&'static str, String)> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let (spec, name) = (&workload["spec"], text(&workload["metadata"]["name"]));
    let pod = &spec["template"]["spec"];
    let container = &pod["containers"][0];
    let mut used = Vec::new();
    for (list, kind, pointer) in [
        (&container["env"], SECRET, "/valueFrom/secretKeyRef/name"),
        (&container["envFrom"], SECRET, "/secretRef/name"),
        (&pod["volumes"], SECRET, "/secret/secretName"),
        (&pod["volumes"], SECRET, "/projected/sources/0/secret/name"),
        (&pod["volumes"], CLAIM, "/persistentVolumeClaim/claimName"),
    ] {
        for item in items(list) {
            used.extend(item.pointer(pointer).map(|it| (kind, text(it).to_owned())));
        }
    }
    for template in items(&spec["volumeClaimTemplates"]) {
        let claim = format!("{}-{name}-0", text(&template["metadata"]["name"]));
        used.push((CLAIM, claim));
    }
    used
}

fn read(kind: &str, object: &Value) -> Object {
    let metadata = &object["metadata"];
    let (namespace, name) = (metadata["namespace"].as_str(), text(&metadata["name"]));
    let named = |kind: &str, name: &str| match namespace {
        Some(namespace) => format!("{kind} {namespace}/{name}"),
        None => format!("{kind} {name}"),
    };
    let stamp = text(&metadata["annotations"][STAMP]).split_once('/');
    // Kubernetes names the claim of a StatefulSet like this, before it sets the owner.
    let database = name.strip_prefix("data-");
    let database = database.and_then(|it| it.strip_suffix("-0"));
    let labels = &metadata["labels"];
    let tenant = labels[TENANT_LABEL].as_str();
    Object {
        name: named(kind, name),
        uid: text(&metadata["uid"]).to_owned(),
        content: content(object),
        uses: (uses(object).iter().map(|(kind, name)| named(kind, name))).collect(),
        is_data: [CLAIM, VOLUME].contains(&kind)
            || kind == INSTANCE && cloud::has_database(metadata)
            || labels[FOREIGN].is_string(),
        is_applied: labels[FOREIGN].is_null(),
        holder: (database.map(|it| named(STATEFUL_SET, it)))
            .or(tenant.map(|it| format!("{TENANT} {it}"))),
        namespace: namespace.map(|it| format!("{NAMESPACE} {it}")),
        stamp: stamp.and_then(|(set, step)| {
            let (set, step) = (set.to_owned(), step.parse().ok()?);
            Some(Stamp { set, step })
        }),
    }
}

/// Returns the latest release of each set of one seed.
pub(super) async fn releases(rest: &Rest, names: Names) -> Result<Releases> {
    let mut releases = Releases::new();
    for map in alive(rest, &format!("/api/v1/configmaps?labelSelector={RELEASE}")).await? {
        let stamp = read("ConfigMap", &map).stamp;
        let stamp = stamp.filter(|_| names.includes(text(&map["metadata"]["namespace"])));
        if let Some(Stamp { set, step }) = stamp {
            let latest = releases.entry(set).or_default();
            *latest = step.max(*latest);
        }
    }
    Ok(releases)
}

/// Returns the objects of one seed that are data, can hold data, or use data.
pub(super) async fn take(rest: &Rest, names: Names) -> Result<Vec<Object>> {
    let foreign = |resource: &str| format!("/api/v1/{resource}?labelSelector={FOREIGN}");
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let mut objects = Vec::new();
    for (kind, path) in [
        (NAMESPACE, "/api/v1/namespaces"),
        (CLAIM, "/api/v1/persistentvolumeclaims"),
        (VOLUME, "/api/v1/persistentvolumes"),
        (STATEFUL_SET, "/apis/apps/v1/statefulsets"),
        ("ConfigMap", foreign("configmaps").as_str()),
        (DEPLOYMENT, "/apis/apps/v1/deployments"),
        ("Pod", foreign("pods").as_str()),
        (SECRET, "/api/v1/secrets"),
        (DEFINITION, definitions),
    ] {
        for object in &alive(rest, path).await? {
            let metadata = &object["metadata"];
            let name = text(&metadata["name"]);
            if !names.includes(metadata["namespace"].as_str().unwrap_or(name)) {
                continue;
            }
            objects.push(read(kind, object));
            let Some(group) = name.strip_prefix("widgets.") else {
                continue;
            };
            let widgets = alive(rest, &format!("/apis/{group}/v1/widgets")).await?;
            for widget in &widgets {
                let widget = read(&format!("Widget.{group}"), widget);
                objects.push(Object {
                    is_data: widget.stamp.is_none(),
                    is_applied: false,
                    holder: (widget.holder.clone()).or(Some(format!("{DEFINITION} {name}"))),
                    ..widget
                });
            }
        }
    }
    for kind in cloud::KINDS {
        let all = alive(rest, &cloud::collection(&names.cloud(), kind)).await?;
        objects.extend(all.iter().map(|object| read(kind, object)));
    }
    Ok(objects)
}
