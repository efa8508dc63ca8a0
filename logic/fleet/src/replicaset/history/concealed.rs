//! Keeps the values of Secrets out of ControllerRevisions, which the role `view` can read.
//!
//! The `spec` of such a revision is in a Secret with the same name. The revision has a copy without
//! the values, under another key, so that a client that knows nothing of this cannot roll it out.

use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use muster_contract::secrets::mask;
use serde_json::{Value, json};

use super::revisions::Revision;
use super::snapshots::kept_secret;

/// The Secret of a revision does not hold that revision.
#[derive(Debug, thiserror::Error)]
#[error("Secret {0} does not hold the revision of that name")]
pub struct WrongSecret(String);

/// Moves the content of a revision into the returned Secret, if it has values of Secrets.
pub fn conceal(revision: &mut ControllerRevision, set: &ObjectMeta) -> Option<Secret> {
    let mut masked = revision.data.0["spec"].clone();
    mask(&mut masked).then_some(())?;
    let hash = Revision::read(revision).template.map(hex::encode);
    let content = ByteString(revision.data.0["spec"].to_string().into_bytes());
    revision.data.0 = json!({"masked": masked, "hash": hash});
    Some(kept_secret(
        set,
        revision.name_any(),
        [("spec".to_owned(), content)].into(),
    ))
}

/// Undoes [`conceal`].
///
/// # Errors
///
/// Fails if the Secret has other content.
pub fn reveal(revision: &mut ControllerRevision, secret: &Secret) -> Result<(), WrongSecret> {
    let content = secret.data.as_ref().and_then(|data| data.get("spec"));
    let spec: Option<Value> = content.and_then(|it| serde_json::from_slice(&it.0).ok());
    let hash = Revision::read(revision).template;
    revision.data.0 = json!({"spec": spec});
    let is_same = hash.is_some() && Revision::read(revision).template == hash;
    is_same
        .then_some(())
        .ok_or_else(|| WrongSecret(secret.name_any()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replicaset::stored_template;

    fn revision(kind: &str, patch: &str) -> ControllerRevision {
        let manifest = json!({"apiVersion": "v1", "kind": kind, "stringData": {"a": "hunter2"}});
        let spec = json!({"manifestWorkTemplate": {"workload": {"manifests": [manifest]}}, "parts": ["p"],
            "overrides": [{"target": {"kind": kind, "name": "a"}, "strategicMerge": {"stringData": {"a": patch}}}]});
        serde_json::from_value(
            json!({"metadata": {"name": "web-1"}, "revision": 1, "data": {"spec": spec}}),
        )
        .unwrap()
    }

    #[test]
    fn an_outline_is_no_template() {
        let mut object = revision("ConfigMap", "");
        object.data.0["spec"]["manifestWorkTemplate"]["$shared"] = "0".into();
        assert_eq!(stored_template(&object), None);
    }

    #[test]
    fn a_concealed_revision_keeps_its_identity_and_comes_back_whole() {
        let set = ObjectMeta::default();
        assert_eq!(conceal(&mut revision("ConfigMap", ""), &set), None);
        let (original, mut object) = (revision("Secret", "hunter3"), revision("Secret", "hunter3"));
        let secret = conceal(&mut object, &set).unwrap();
        assert!(!json!(object).to_string().contains("hunter"));
        assert_eq!(stored_template(&object), None);
        let [before, after] = [&original, &object].map(Revision::read);
        assert_eq!(
            (before.template, before.parts),
            (after.template, after.parts)
        );
        assert_eq!((before.has_values, after.has_values), (true, false));
        assert_eq!(after.secrets, ["web-1"]);

        let other = conceal(&mut revision("Secret", "other"), &set).unwrap();
        assert!(reveal(&mut object.clone(), &other).is_err());
        reveal(&mut object, &secret).unwrap();
        assert_eq!(object, original);
    }
}
