//! Roles and their bindings: permissions added on the cluster are removed.

use serde_json::Value;

use super::fields::{Object, objects};
use super::rule::Rule;
use crate::apply::ApplyError;

const GROUP: &str = "rbac.authorization.k8s.io";

/// Role: the manifest owns every rule.
#[derive(Debug)]
pub(super) struct Role;

impl Rule for Role {
    fn owned(&self) -> &'static [&'static str] {
        &["rules"]
    }
}

/// ClusterRole: like Role, unless its rules are aggregated from other roles.
#[derive(Debug)]
pub(super) struct ClusterRole;

impl Rule for ClusterRole {
    fn has_placeholders(&self) -> bool {
        true
    }

    fn preserve(&self, desired: &mut Object, live: &Object) {
        if desired.get("aggregationRule").is_none_or(Value::is_null) {
            return;
        }
        match live.get("rules") {
            Some(rules) => desired.insert("rules".into(), rules.clone()),
            None => desired.remove("rules"),
        };
    }

    fn owned(&self) -> &'static [&'static str] {
        &["rules", "aggregationRule"]
    }
}

/// RoleBinding and ClusterRoleBinding. `roleRef` is immutable, but an update that changes it is
/// still sent, so that the user sees the server's error.
#[derive(Debug)]
pub(super) struct Binding;

impl Rule for Binding {
    /// Sets the API groups, each of which has only one valid value.
    fn prepare(&self, manifest: &mut Object) -> Result<(), ApplyError> {
        if let Some(Value::Object(role)) = manifest.get_mut("roleRef") {
            role.insert("apiGroup".into(), GROUP.into());
        }
        for subject in objects(manifest, "subjects") {
            match subject.get("kind").and_then(Value::as_str) {
                Some("User" | "Group") => {
                    subject.insert("apiGroup".into(), GROUP.into());
                }
                Some("ServiceAccount") => {
                    subject.remove("apiGroup");
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn owned(&self) -> &'static [&'static str] {
        &["subjects", "roleRef"]
    }
}
