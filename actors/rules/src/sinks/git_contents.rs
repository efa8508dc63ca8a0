//! Reads back the objects of a `git` sink.

use muster_gitfiles::{Branch, FilePath, GitError, ObjectName};
use muster_informers::Area;
use muster_watchrules::rule_events::ObjectKey;
use muster_watchrules::watch_plan::Resource;
use muster_watchrules::watch_rules::content_hash;
use serde::Deserialize;

use super::secrets::SECRETS;
use super::sink::Stored;

/// Returns the objects of these areas in any API version, blocking the thread. Other files are not
/// the sink's.
pub(super) fn read(branch: &Branch, areas: &[Area]) -> Result<Vec<Stored>, GitError> {
    let all = branch.read_each(|path| key_of(path, areas), stored)?;
    Ok(all.into_iter().flatten().collect())
}

fn key_of(path: &FilePath, areas: &[Area]) -> Option<ObjectKey> {
    let file = ObjectName::parse(path)?;
    let namespace = file.namespace.unwrap_or_default();
    let is_wanted = areas.iter().any(|area| {
        let of = &area.resource;
        [of.group(), of.resource()] == [&file.group, &file.resource] && area.has(&namespace)
    });
    is_wanted.then(|| ObjectKey {
        resource: Resource::new(file.group, file.version, file.resource),
        namespace: namespace.into(),
        name: file.name.into(),
    })
}

/// Returns `None` unless the file has the object of its path. It may be a user's `kustomization.yaml`.
fn stored(key: ObjectKey, file: &[u8]) -> Option<Stored> {
    let documents = muster_yaml::documents::values("", file).unwrap_or_default();
    // No object has a hash of zeros, so a file with further documents is written again.
    let is_alone = documents.len() == 1;
    let object = documents.into_iter().next().unwrap_or_default().1;
    let is_secret = (key.resource.group(), key.resource.resource()) == SECRETS;
    (object["metadata"]["name"] == *key.name).then(|| Stored {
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
