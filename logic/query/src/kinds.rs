//! Finds a type in a cluster's discovery documents, by the names that kubectl takes.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIGroup, APIResource};

/// The name of a type, as typed.
#[derive(Debug)]
pub struct TypeName {
    word: String,
    /// What follows the first dot: a group, its beginning, or `VERSION.GROUP`.
    qualifier: String,
}

impl TypeName {
    /// Splits a name such as `deployments.v1.apps`.
    pub fn new(text: &str) -> Self {
        let text = text.to_lowercase();
        let (word, qualifier) = text.split_once('.').unwrap_or((&text, ""));
        Self {
            word: word.to_owned(),
            qualifier: qualifier.to_owned(),
        }
    }

    /// Returns whether the core group may have it. That group goes first.
    pub fn may_be_core(&self) -> bool {
        ["", "v1", "v1."].contains(&&*self.qualifier)
    }

    /// Returns the `GROUP/VERSION`s that may have it, in the order to try them.
    pub fn api_versions(&self, groups: &[APIGroup]) -> Vec<String> {
        let mut found = Vec::new();
        for group in groups {
            let is_meant = self.qualifier.is_empty()
                || format!("{}.", group.name).starts_with(&format!("{}.", self.qualifier));
            for version in &group.versions {
                if is_meant || self.qualifier == format!("{}.{}", version.version, group.name) {
                    let is_preferred = group.preferred_version.as_ref() == Some(version);
                    let is_exact = group.name == self.qualifier;
                    found.push((!is_exact, !is_preferred, version.group_version.clone()));
                }
            }
        }
        found.sort_by_key(|it| (it.0, it.1));
        found.into_iter().map(|it| it.2).collect()
    }

    /// Returns whether it means this resource. A subresource is never meant.
    pub fn matches(&self, resource: &APIResource) -> bool {
        let names = [&resource.name, &resource.singular_name, &resource.kind];
        let mut names = names
            .into_iter()
            .chain(resource.short_names.iter().flatten());
        !resource.name.contains('/') && names.any(|name| name.eq_ignore_ascii_case(&self.word))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn types_are_named_as_in_kubectl() {
        let resource = |name: &str| -> APIResource {
            let it = json!({"name": name, "singularName": "", "kind": "Pod", "shortNames": ["po"]});
            from_value(it).unwrap()
        };
        for text in ["pods", "pod", "Pod", "po", "pods.v1."] {
            let name = TypeName::new(text);
            assert!(
                name.may_be_core() && name.matches(&resource("pods")),
                "{text}"
            );
            assert!(!name.matches(&resource("pods/exec")), "{text}");
        }
        let group = |name: &str| {
            let version = |it: &str| json!({"groupVersion": format!("{name}/{it}"), "version": it});
            let versions = [version("v1"), version("v2")];
            from_value(
                json!({"name": name, "versions": versions, "preferredVersion": version("v2")}),
            )
        };
        let groups = [group("apps.x.io").unwrap(), group("apps").unwrap()];
        for (text, expected) in [
            ("deploy", "apps.x.io/v2 apps/v2 apps.x.io/v1 apps/v1"),
            ("deploy.apps", "apps/v2 apps/v1 apps.x.io/v2 apps.x.io/v1"),
            ("deploy.v1.apps", "apps/v1"),
            ("deploy.app", ""),
        ] {
            assert_eq!(
                TypeName::new(text).api_versions(&groups).join(" "),
                expected
            );
        }
    }
}
