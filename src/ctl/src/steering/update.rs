//! Updates a set with optimistic concurrency.

use kube::api::{Patch, PatchParams};
use muster_api::set::ManifestWorkReplicaSet;
use serde_json::Value;

use crate::error::CommandError;
use crate::target::Target;

/// Maximum number of attempts when writes conflict. The hub writes a set often while a release starts.
const MAX_ATTEMPTS: usize = 30;

/// A planned change to a set.
#[derive(Debug, PartialEq)]
pub struct Change {
    /// The patch, or `None` if nothing needs to change.
    pub patch: Option<Write>,
    /// The message to print on success.
    pub message: String,
}

/// A patch. It is applied only to the resource version it was planned for.
#[derive(Debug, PartialEq)]
pub enum Write {
    Merge(Value),
    /// JSON Patch operations. A merge patch cannot replace a template.
    Json(Vec<Value>),
}

/// Returns a patch that sets an annotation, or removes it if `value` is null.
pub fn annotate(name: &str, value: &Value) -> Write {
    Write::Merge(serde_json::json!({"metadata": {"annotations": {name: value}}}))
}

/// Applies the change that `plan` computes from the current set, retrying on conflicts. Returns the
/// message for the user.
pub async fn update_set(
    target: &Target,
    plan: impl AsyncFn(&ManifestWorkReplicaSet) -> Result<Change, CommandError>,
) -> Result<String, CommandError> {
    let params = PatchParams {
        field_manager: Some("muster-rollout".to_owned()),
        ..PatchParams::default()
    };
    for _ in 0..MAX_ATTEMPTS {
        let set = target.get().await?;
        let Change { patch, message } = plan(&set).await?;
        let version = set.metadata.resource_version.unwrap_or_default();
        let patch: Patch<Value> = match patch {
            None => return Ok(message),
            Some(Write::Merge(mut patch)) => {
                patch["metadata"]["resourceVersion"] = version.into();
                Patch::Merge(patch)
            }
            Some(Write::Json(operations)) => {
                let precondition = serde_json::json!(
                        {"op": "replace", "path": "/metadata/resourceVersion", "value": version});
                let all = std::iter::once(precondition).chain(operations).collect();
                let patch = serde_json::from_value(Value::Array(all));
                Patch::Json(patch.map_err(|error| {
                    CommandError::Refused(format!("{target}: failed to build the patch: {error}"))
                })?)
            }
        };
        match target.sets().patch(&target.name, &params, &patch).await {
            Ok(_) => return Ok(message),
            Err(kube::Error::Api(status)) if status.is_conflict() => {}
            Err(source) => return Err(target.failed("change", source)),
        }
    }
    Err(CommandError::Refused(format!(
        "{target}: gave up after {MAX_ATTEMPTS} update conflicts"
    )))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use kube::api::PostParams;
    use muster_apiserver::{ApiServer, Storage};
    use serde_json::json;

    use super::*;
    use crate::access::Access;

    /// Creates a set on a hub without controllers.
    async fn target(api: &ApiServer) -> Target {
        let target = Target {
            access: Access {
                client: api.client(),
                namespace: "default".to_owned(),
            },
            name: "web".to_owned(),
        };
        let set = json!({
            "apiVersion": "work.open-cluster-management.io/v1alpha1",
            "kind": "ManifestWorkReplicaSet", "metadata": {"name": "web"},
            "spec": {"placementRefs": [{"name": "all"}]}});
        let set = serde_json::from_value(set).unwrap();
        target
            .sets()
            .create(&PostParams::default(), &set)
            .await
            .unwrap();
        target
    }

    async fn server() -> ApiServer {
        let mut builder = ApiServer::builder().storage(Storage::Memory);
        for crd in muster_api::crds::hub() {
            builder = builder.crd(crd);
        }
        builder.build().await.unwrap()
    }

    fn marked(by: &str) -> Value {
        json!({"metadata": {"annotations": {by: "x"}}})
    }

    #[tokio::test]
    async fn a_conflicting_write_is_replanned() {
        let api = server().await;
        let target = target(&api).await;
        let ours = |json: bool| {
            if json {
                let path = "/metadata/annotations/json";
                Write::Json(vec![json!({"op": "add", "path": path, "value": "x"})])
            } else {
                Write::Merge(marked("merge"))
            }
        };
        for json in [false, true] {
            let plans = Cell::new(0);
            let message = update_set(&target, async |_: &ManifestWorkReplicaSet| {
                plans.set(plans.get() + 1);
                if plans.get() < 3 {
                    let other = Patch::Merge(marked(&format!("other-{json}-{}", plans.get())));
                    let params = PatchParams::default();
                    target.sets().patch("web", &params, &other).await.unwrap();
                }
                Ok(Change {
                    patch: Some(ours(json)),
                    message: format!("plan {}", plans.get()),
                })
            })
            .await
            .unwrap();
            assert_eq!(message, "plan 3");
        }
        let set = target.get().await.unwrap();
        let annotations: Vec<String> = set.metadata.annotations.unwrap().into_keys().collect();
        assert_eq!(
            annotations,
            [
                "json",
                "merge",
                "other-false-1",
                "other-false-2",
                "other-true-1",
                "other-true-2"
            ]
        );
        api.shutdown().await;
    }

    #[tokio::test]
    async fn a_write_fails_after_repeated_conflicts() {
        let api = server().await;
        let target = target(&api).await;
        let plans = Cell::new(0);
        let error = update_set(&target, async |_: &ManifestWorkReplicaSet| {
            plans.set(plans.get() + 1);
            let other = Patch::Merge(marked(&format!("other-{}", plans.get())));
            let params = PatchParams::default();
            target.sets().patch("web", &params, &other).await.unwrap();
            Ok(Change {
                patch: Some(Write::Merge(marked("ours"))),
                message: String::new(),
            })
        })
        .await
        .unwrap_err();
        assert_eq!(
            error.to_string(),
            "mwrs default/web: gave up after 30 update conflicts"
        );
        assert_eq!(
            (error.code(), plans.get()),
            (crate::exit::FAILED, MAX_ATTEMPTS)
        );
        api.shutdown().await;
    }
}
