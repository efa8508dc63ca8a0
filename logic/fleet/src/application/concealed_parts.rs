//! Keeps the values of Secrets out of the parts of a set, which the role `view` can read.
//!
//! The data of such a part is in a Secret with the same name. The part has a copy without the values,
//! under another key, so that a hub that knows nothing of this cannot roll it out.

use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::ResourceExt;
use muster_contract::secrets::mask;
use serde_json::{Value, json};

const MASKED: &str = "masked";
const SECRET_KEY: &str = "part";
/// It would hold a copy of the data.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The Secret of a part does not hold that part.
#[derive(Debug, thiserror::Error)]
#[error("Secret {0} does not hold the part of that name")]
pub struct WrongPartSecret(String);

/// Returns whether the data of a part is in a Secret.
pub fn is_part_concealed(part: &ControllerRevision) -> bool {
    part.data.0[MASKED].is_object()
}

/// Returns the data of a part without the values of Secrets.
pub fn masked_part(part: &ControllerRevision) -> Value {
    let mut data = part.data.0.get(MASKED).unwrap_or(&part.data.0).clone();
    mask(&mut data);
    data
}

/// Moves the data of a part into the returned Secret, if it has values of Secrets. The part becomes
/// one that can be created.
pub fn conceal_part(part: &mut ControllerRevision) -> Option<Secret> {
    let mut masked = part.data.0.clone();
    if is_part_concealed(part) || !mask(&mut masked) {
        return None;
    }
    let content = ByteString(part.data.0.to_string().into_bytes());
    part.data.0 = json!({MASKED: masked});
    part.metadata = portable(&part.metadata);
    Some(Secret {
        metadata: part.metadata.clone(),
        data: Some([(SECRET_KEY.to_owned(), content)].into()),
        immutable: Some(true),
        ..Secret::default()
    })
}

/// Undoes [`conceal_part`].
///
/// # Errors
///
/// Fails if the Secret holds other objects.
pub fn reveal_part(part: &mut ControllerRevision, secret: &Secret) -> Result<(), WrongPartSecret> {
    // Not the whole content, because tools that apply a part may drop its empty fields.
    let objects = |part: &ControllerRevision| {
        let data = masked_part(part);
        let all = data["manifests"].as_array().into_iter().flatten();
        all.map(|it| json!([it["kind"], it["metadata"]["name"]]))
            .collect::<Vec<_>>()
    };
    let whole = part_in(secret).filter(|it| objects(it) == objects(part));
    part.data = whole
        .ok_or_else(|| WrongPartSecret(secret.name_any()))?
        .data;
    Ok(())
}

/// Returns the part that a Secret holds, with its values.
pub fn part_in(secret: &Secret) -> Option<ControllerRevision> {
    let content = secret.data.as_ref()?.get(SECRET_KEY)?;
    Some(ControllerRevision {
        metadata: portable(&secret.metadata),
        data: RawExtension(serde_json::from_slice(&content.0).ok()?),
        revision: Some(0),
    })
}

/// Returns what a part and its Secret have in common.
fn portable(metadata: &ObjectMeta) -> ObjectMeta {
    let mut annotations = metadata.annotations.clone();
    if let Some(all) = &mut annotations {
        all.remove(LAST_APPLIED);
    }
    ObjectMeta {
        namespace: metadata.namespace.clone(),
        name: metadata.name.clone(),
        labels: metadata.labels.clone(),
        owner_references: metadata.owner_references.clone(),
        annotations,
        ..ObjectMeta::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(kind: &str, name: &str) -> ControllerRevision {
        let manifest = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name},
            "stringData": {"a": "hunter2"}});
        let metadata = json!({"name": "web-part-1", "annotations": {LAST_APPLIED: "hunter2"}});
        let part = json!({"metadata": metadata, "revision": 0, "data": {"manifests": [manifest]}});
        serde_json::from_value(part).unwrap()
    }

    #[test]
    fn a_concealed_part_shows_no_value_and_comes_back_whole() {
        assert_eq!(conceal_part(&mut part("ConfigMap", "a")), None);
        let mut stored = part("Secret", "a");
        let secret = conceal_part(&mut stored).unwrap();
        assert!(
            !json!([stored, secret.metadata])
                .to_string()
                .contains("hunter2")
        );
        assert_eq!(stored.data.0.get("manifests"), None);
        assert_eq!(conceal_part(&mut stored), None);

        let other = conceal_part(&mut part("Secret", "b")).unwrap();
        assert_eq!(
            reveal_part(&mut stored, &other).unwrap_err().to_string(),
            "Secret web-part-1 does not hold the part of that name"
        );
        reveal_part(&mut stored, &secret).unwrap();
        assert_eq!(stored.data, part("Secret", "a").data);
    }
}
