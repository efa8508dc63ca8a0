//! Leaves the `replicas` of a workload to the autoscaler that its application points at it.

use serde_json::Value;

use muster_contract::manifest::ParsedManifest;

/// The autoscalers of an application.
#[derive(Debug, Default)]
pub struct Autoscalers(Vec<Autoscaler>);

#[derive(Debug)]
struct Autoscaler {
    /// Its kind and name.
    title: String,
    namespace: String,
    target_kind: String,
    target_name: String,
}

impl Autoscalers {
    /// Finds them among the manifests.
    pub fn of<'a>(manifests: impl Iterator<Item = &'a ParsedManifest>) -> Self {
        let autoscaler = |it: &ParsedManifest| {
            let (gvk, target) = (it.gvk(), &it.object["spec"]["scaleTargetRef"]);
            let kind = match (gvk.group, gvk.kind) {
                ("autoscaling", "HorizontalPodAutoscaler") => target["kind"].as_str()?,
                ("keda.sh", "ScaledObject") => target["kind"].as_str().unwrap_or("Deployment"),
                _ => return None,
            };
            Some(Autoscaler {
                title: format!("{} {}", gvk.kind, it.name()),
                namespace: it.namespace().to_owned(),
                target_kind: kind.to_owned(),
                target_name: target["name"].as_str()?.to_owned(),
            })
        };
        Self(manifests.filter_map(autoscaler).collect())
    }

    /// Takes `spec.replicas` out of the manifest of a workload with an autoscaler, and returns a note
    /// that says so. A count of 0 stays, because it turns the autoscaler off.
    pub fn take_replicas(&self, manifest: &mut ParsedManifest) -> Option<String> {
        let id = [manifest.namespace(), manifest.gvk().kind, manifest.name()];
        let is_its = |it: &&Autoscaler| [&*it.namespace, &*it.target_kind, &*it.target_name] == id;
        let title = &self.0.iter().find(is_its)?.title;
        let spec = manifest.object.get_mut("spec")?.as_object_mut()?;
        (spec.get("replicas").and_then(Value::as_u64)).filter(|it| *it > 0)?;
        spec.remove("replicas");
        Some(format!("spec.replicas is left to {title}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn manifest(api: &str, kind: &str, namespace: &str, spec: &Value) -> ParsedManifest {
        let object = json!({"apiVersion": api, "kind": kind, "spec": spec,
            "metadata": {"name": "web", "namespace": namespace}});
        ParsedManifest { ordinal: 0, object }
    }

    #[test]
    fn only_the_target_loses_a_count_above_zero() {
        let spec = json!({"scaleTargetRef": {"name": "web"}});
        let keda = manifest("keda.sh/v1alpha1", "ScaledObject", "shop", &spec);
        let autoscalers = Autoscalers::of([&keda].into_iter());
        for (kind, namespace, replicas, is_left) in [
            ("Deployment", "shop", 2, true),
            ("Deployment", "shop", 0, false),
            ("Deployment", "blog", 2, false),
            ("StatefulSet", "shop", 2, false),
        ] {
            let mut it = manifest("apps/v1", kind, namespace, &json!({"replicas": replicas}));
            assert_eq!(autoscalers.take_replicas(&mut it).is_some(), is_left);
            assert_eq!(it.object["spec"]["replicas"].is_null(), is_left);
        }
    }
}
