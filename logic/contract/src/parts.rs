//! The works of a large set, which carry one application to a cluster. See ADR 0037.
//!
//! Each has a [`Header`] in its spec. That is an entry of `manifestConfigs` that matches no object,
//! so it passes every schema and driver, and other agents ignore it.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::entries::{GROUP, PARTS};

/// Stands between the name of the first work and the position in the name of a further one.
pub const INFIX: &str = "-part-";

/// The place of a work in its application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The first work has 0.
    pub position: usize,
    /// The number of works after the first.
    pub count: usize,
    /// The same in all works of one revision.
    pub revision: String,
}

impl Header {
    /// Returns the entry for `manifestConfigs`.
    pub fn entry(&self) -> Value {
        let name = format!("{}-{}-{}", self.position, self.count, self.revision);
        json!({"resourceIdentifier": {"group": GROUP, "resource": PARTS, "name": name}})
    }

    /// Finds the header in a spec. The hub's entry follows those of the template.
    pub fn find(spec: &str) -> Option<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Spec {
            manifest_configs: Vec<Value>,
        }
        let spec = Some(spec).filter(|it| it.contains(PARTS))?;
        let entries = serde_json::from_str::<Spec>(spec).ok()?.manifest_configs;
        let mut identifiers = entries.iter().map(|it| &it["resourceIdentifier"]);
        let entry = identifiers.rfind(|it| it["resource"] == PARTS)?;
        let mut fields = entry["name"].as_str()?.splitn(3, '-');
        Some(Self {
            position: fields.next()?.parse().ok()?,
            count: fields.next()?.parse().ok()?,
            revision: fields.next()?.to_owned(),
        })
    }
}

/// Returns the name of the first work and the position, if this is the name of a further work.
pub fn split_name(name: &str) -> Option<(&str, usize)> {
    let (first, position) = name.rsplit_once(INFIX)?;
    Some((first, position.parse().ok().filter(|it| *it > 0)?))
}

/// Returns whether a manifest only names an object, as the hub writes it for one that leaves a work.
pub fn is_stub(manifest: &Value) -> bool {
    let has_only = |value: &Value, allowed: &[&str]| {
        let mut keys = value.as_object().into_iter().flat_map(|it| it.keys());
        keys.all(|key| allowed.contains(&&**key))
    };
    has_only(manifest, &["apiVersion", "kind", "metadata"])
        && has_only(&manifest["metadata"], &["name", "namespace", "annotations"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_entry_is_the_header() {
        let header = |position| Header {
            position,
            count: 3,
            revision: "a-b".to_owned(),
        };
        let spec = json!({"manifestConfigs": [header(1).entry(), header(2).entry(), {}]});
        assert_eq!(Header::find(&spec.to_string()), Some(header(2)));
        let quoted = json!({"workload": {"manifests": [header(1).entry()]}});
        assert_eq!(Header::find(&quoted.to_string()), None);
    }
}
