//! Reads back the objects of a `git` sink.

use muster_gitfiles::{Branch, FilePath, GitError, ObjectName};
use muster_informers::{Area, api_version};
use muster_watchrules::rule_events::ObjectKey;
use muster_watchrules::watch_plan::Resource;
use muster_watchrules::watch_rules::content_hash;
use serde::Deserialize;

use super::secrets::SECRETS;
use super::sink::Stored;

/// Returns the wanted objects, blocking the thread. Other files are not the sink's.
pub(super) fn read(
    branch: &Branch,
    is_wanted: impl Fn(&ObjectKey) -> bool,
) -> Result<Vec<Stored>, GitError> {
    let all = branch.read_each(|path| key_of(path).filter(&is_wanted), stored)?;
    Ok(all.into_iter().flatten().collect())
}

/// Returns whether an object is in one of these areas, in any API version.
pub(super) fn is_in(areas: &[Area], key: &ObjectKey) -> bool {
    areas.iter().any(|area| {
        let (of, own) = (&area.resource, &key.resource);
        of.group() == own.group() && of.resource() == own.resource() && area.has(&key.namespace)
    })
}

fn key_of(path: &FilePath) -> Option<ObjectKey> {
    let file = ObjectName::parse(path)?;
    Some(ObjectKey {
        resource: Resource::new(file.group, file.version, file.resource),
        namespace: file.namespace.unwrap_or_default().into(),
        name: file.name.into(),
    })
}

/// Returns `None` unless the file has the object of its path. It may be a user's `kustomization.yaml`,
/// or belong to a cluster whose folder is inside the sink's, and looks like an API group.
fn stored(key: ObjectKey, file: &[u8]) -> Option<Stored> {
    let documents = muster_yaml::documents::values("", file).unwrap_or_default();
    // No object has a hash of zeros, so a file with further documents is written again.
    let is_alone = documents.len() == 1;
    let object = documents.into_iter().next().unwrap_or_default().1;
    let is_secret = (key.resource.group(), key.resource.resource()) == SECRETS;
    let namespace = object["metadata"]["namespace"].as_str();
    let is_own = object["metadata"]["name"] == *key.name
        && namespace.is_none_or(|it| *it == *key.namespace)
        && object["apiVersion"] == *api_version(&key.resource);
    // age and GnuPG encrypt the whole file, and SOPS by default also the name. Only the path is left.
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let is_cipher = file.starts_with(b"-----BEGIN ") || str::from_utf8(file).is_err();
    let is_sealed = is_secret && (is_cipher || name.starts_with("ENC["));
    (is_own || is_sealed).then(|| Stored {
        labels: Deserialize::deserialize(&object["metadata"]["labels"]).unwrap_or_default(),
        hash: (!is_secret).then(|| {
            if is_alone {
                content_hash(&object)
            } else {
                [0; 32]
            }
        }),
        key,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_stored(resource: &str, file: &[u8]) -> bool {
        let key = ObjectKey {
            resource: Resource::new("", "v1", resource),
            namespace: "shop".into(),
            name: "db".into(),
        };
        stored(key, file).is_some()
    }

    #[test]
    fn a_secret_that_is_encrypted_with_its_name_is_known_by_its_path() {
        for file in [
            &b"-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n-----END AGE ENCRYPTED FILE-----\n"[..],
            b"age-encryption.org/v1\n-> X25519 abc\n--- mac\n\xff\x00\x9c",
            b"metadata:\n  name: ENC[AES256_GCM,data:abc]\nsops:\n  version: 3.9.0\n",
        ] {
            assert!(is_stored("secrets", file) && !is_stored("configmaps", file));
        }
        for file in [
            "",
            "# a note\n",
            "resources: [db.yaml]\n",
            "a note",
            "broken: [",
            "metadata: {name: other}\nsops: {}\n",
        ] {
            assert!(!is_stored("secrets", file.as_bytes()), "{file}");
        }
    }
}
