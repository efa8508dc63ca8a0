//! Finds the ReplicaSet of a Deployment's template, as its controller does.

use muster_apimachinery::labels::selector_text;
use serde_json::Value;

use super::object::Object;
use muster_contract::manifest::Gvk;

const HASH_LABEL: &str = "pod-template-hash";

/// What its ReplicaSets say about the pods of a Deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Revision {
    /// The pods of its template have this hash.
    Known(String),
    /// It has only pods of earlier templates.
    Pending,
    /// They say nothing.
    Unknown,
}

impl Revision {
    /// Returns the label selector of its ReplicaSets, if the workload is a Deployment.
    pub fn selector(workload: &Value) -> Option<String> {
        let gvk = Gvk::of(workload);
        let selector = workload["spec"].get("selector").map(selector_text);
        selector.filter(|it| (gvk.group, gvk.kind) == ("apps", "Deployment") && !it.is_empty())
    }

    /// Looks for the template among the ReplicaSets that [`Self::selector`] has found.
    pub fn of(deployment: &Value, replica_sets: &[Value]) -> Self {
        let uid = &deployment["metadata"]["uid"];
        let is_own = |it: &&Value| {
            let mut owners = Object(it).items("/metadata/ownerReferences");
            owners.any(|owner| owner.0["uid"] == *uid)
        };
        let mut own: Vec<_> = replica_sets.iter().filter(is_own).collect();
        own.sort_by_key(|it| Object(it).text("/metadata/creationTimestamp"));
        let template = without_hash(deployment);
        let current = own.iter().find(|it| without_hash(it) == template);
        match current.and_then(|it| it["metadata"]["labels"][HASH_LABEL].as_str()) {
            Some(hash) => Self::Known(hash.to_owned()),
            None if own.is_empty() || Object(deployment).count("updatedReplicas") > 0 => {
                Self::Unknown
            }
            None => Self::Pending,
        }
    }
}

fn without_hash(owner: &Value) -> Value {
    let mut template = owner["spec"]["template"].clone();
    if let Some(Value::Object(labels)) = template.pointer_mut("/metadata/labels") {
        labels.remove(HASH_LABEL);
    }
    template
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with_image(image: &str, labels: &Value) -> Value {
        json!({"metadata": {"uid": "web", "labels": labels}, "spec": {"template": {
            "metadata": {"labels": labels}, "spec": {"containers": [{"image": image}]}}}})
    }

    fn replica_set(image: &str, owner: &str) -> Value {
        let mut set = with_image(
            image,
            &json!({"a": "b", HASH_LABEL: format!("{owner}{image}")}),
        );
        set["metadata"]["ownerReferences"] = json!([{"uid": owner}]);
        set
    }

    #[test]
    fn the_own_replica_set_with_the_template_counts() {
        let deployment = with_image("2", &json!({"a": "b"}));
        let all = [("2", "other"), ("1", "web"), ("2", "web")].map(|it| replica_set(it.0, it.1));
        let of = |count| Revision::of(&deployment, &all[..count]);
        assert_eq!(of(1), Revision::Unknown);
        assert_eq!(of(2), Revision::Pending);
        assert_eq!(of(3), Revision::Known("web2".to_owned()));
    }
}
