//! Evaluates RBAC against a snapshot of roles and bindings.
//!
//! A hub has four of them for each cluster, so they are kept without spare capacity.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::rbac::v1::{AggregationRule, PolicyRule, RoleRef, Subject};
use muster_apimachinery::labels::{Selector, selector_text};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::json;

use super::attributes::Attributes;
use super::rule;
use super::user::{UserInfo, split_service_account};
use crate::store::{ObjectKey, Stored};

pub(crate) const ROLES: &str = "roles.rbac.authorization.k8s.io";
pub(crate) const CLUSTER_ROLES: &str = "clusterroles.rbac.authorization.k8s.io";
pub(crate) const BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";
pub(crate) const CLUSTER_BINDINGS: &str = "clusterrolebindings.rbac.authorization.k8s.io";

/// A snapshot of all roles and bindings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    cluster_roles: BTreeMap<Arc<str>, Arc<Role>>,
    /// The cluster roles that aggregate others.
    aggregated: HashMap<Arc<str>, Aggregate>,
    /// A role that takes part in an aggregation has changed.
    needs_aggregation: bool,
    roles: HashMap<ObjectKey, Arc<Role>>,
    cluster_bindings: HashMap<Arc<str>, Arc<Binding>>,
    /// The names of cluster bindings, by the bare names of their subjects.
    by_subject: HashMap<String, BTreeSet<Arc<str>>>,
    /// By namespace and name.
    bindings: HashMap<Arc<str>, BTreeMap<Arc<str>, Arc<Binding>>>,
}

/// A `Role` or `ClusterRole`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Role {
    metadata: RoleMetadata,
    #[serde(default, deserialize_with = "exact_rules")]
    rules: Vec<PolicyRule>,
    aggregation_rule: Option<AggregationRule>,
}

/// A `RoleBinding` or `ClusterRoleBinding`.
#[derive(Debug, Deserialize)]
struct Binding {
    metadata: Metadata,
    #[serde(default)]
    subjects: Box<[Subject]>,
    #[serde(rename = "roleRef")]
    role: RoleRef,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    /// Empty for a cluster-wide object.
    namespace: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RoleMetadata {
    name: String,
    #[serde(deserialize_with = "pairs")]
    labels: Box<[(String, String)]>,
}

/// A clone has no spare capacity.
fn exact_rules<'de, D: Deserializer<'de>>(json: D) -> Result<Vec<PolicyRule>, D::Error> {
    let rules = Option::<Vec<PolicyRule>>::deserialize(json)?;
    Ok(rules.as_deref().unwrap_or_default().to_vec())
}

fn pairs<'de, D: Deserializer<'de>>(json: D) -> Result<Box<[(String, String)]>, D::Error> {
    Ok(BTreeMap::deserialize(json)?.into_iter().collect())
}

/// The selectors of an aggregating role, and the rules that they yield.
#[derive(Clone, Debug)]
struct Aggregate {
    selectors: Vec<Selector>,
    rules: Vec<PolicyRule>,
}

/// The rules that one binding grants.
pub(crate) struct Grant<'a> {
    binding: &'a Binding,
    subject: &'a Subject,
    pub(crate) rules: &'a [PolicyRule],
}

/// A binding's role reference could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RoleError {
    /// No such role.
    #[error("{kind}.rbac.authorization.k8s.io {name:?} not found", kind = kind.to_ascii_lowercase())]
    NotFound { kind: String, name: String },
    /// Neither a `Role` nor a `ClusterRole`.
    #[error("unsupported role reference kind: {kind:?}")]
    Kind { kind: String },
}

fn read<T: DeserializeOwned>(stored: Option<&Stored>) -> Option<Arc<T>> {
    // Objects were validated when stored. One that still fails to decode grants nothing.
    serde_json::from_slice(&stored?.bytes()).ok().map(Arc::new)
}

impl Policy {
    /// Records an object of an RBAC resource, or its removal. Call [`Self::aggregate`] afterwards.
    pub(super) fn set(&mut self, resource: &str, key: &ObjectKey, object: Option<&Stored>) {
        match resource {
            CLUSTER_ROLES => self.set_cluster_role(&key.name, read(object)),
            CLUSTER_BINDINGS => self.set_cluster_binding(&key.name, read(object)),
            ROLES => {
                self.roles.remove(key);
                self.roles
                    .extend(read(object).map(|role| (key.clone(), role)));
            }
            _ => {
                let local = self.bindings.entry(key.namespace.clone()).or_default();
                local.remove(&key.name);
                local.extend(read(object).map(|binding| (key.name.clone(), binding)));
                if local.is_empty() {
                    self.bindings.remove(&key.namespace);
                }
            }
        }
    }

    /// Forgets all objects of an RBAC resource.
    pub(super) fn clear(&mut self, resource: &str) {
        match resource {
            CLUSTER_ROLES => (self.cluster_roles, self.aggregated) = Default::default(),
            CLUSTER_BINDINGS => (self.cluster_bindings, self.by_subject) = Default::default(),
            ROLES => self.roles.clear(),
            _ => self.bindings.clear(),
        }
    }

    fn set_cluster_role(&mut self, name: &Arc<str>, role: Option<Arc<Role>>) {
        let old = self.cluster_roles.remove(name);
        self.needs_aggregation |= old.iter().chain(&role).any(|role| {
            let mut selectors = self.aggregated.values().flat_map(|it| &it.selectors);
            role.aggregation_rule.is_some() || selectors.any(|it| role.matches(it))
        });
        self.cluster_roles
            .extend(role.map(|role| (name.clone(), role)));
    }

    fn set_cluster_binding(&mut self, name: &Arc<str>, binding: Option<Arc<Binding>>) {
        let old = self.cluster_bindings.remove(name);
        for subject in old.iter().flat_map(|old| &old.subjects) {
            let names = self.by_subject.get_mut(&subject.name);
            if names.is_some_and(|names| names.remove(name) && names.is_empty()) {
                self.by_subject.remove(&subject.name);
            }
        }
        let Some(binding) = binding else { return };
        for subject in &binding.subjects {
            self.by_subject
                .entry(subject.name.clone())
                .or_default()
                .insert(name.clone());
        }
        self.cluster_bindings.insert(name.clone(), binding);
    }

    /// Brings the rules of aggregating roles up to date.
    ///
    /// In Kubernetes a controller writes the aggregated rules into the role. Here they take effect
    /// immediately and the stored role is unchanged.
    pub(super) fn aggregate(&mut self) {
        if !std::mem::take(&mut self.needs_aggregation) {
            return;
        }
        let aggregated = self.cluster_roles.iter().filter_map(|(name, role)| {
            let (selectors, mut rules) = (role.selectors()?, Vec::new());
            self.gather(role, &mut HashSet::new(), &mut rules);
            Some((name.clone(), Aggregate { selectors, rules }))
        });
        self.aggregated = aggregated.collect();
    }

    fn gather<'a>(
        &'a self,
        role: &'a Role,
        seen: &mut HashSet<&'a str>,
        rules: &mut Vec<PolicyRule>,
    ) {
        if !seen.insert(&role.metadata.name) {
            return;
        }
        let Some(selectors) = role.selectors() else {
            for rule in role.rules() {
                if !rules.contains(rule) {
                    rules.push(rule.clone());
                }
            }
            return;
        };
        for selector in selectors {
            for other in self.cluster_roles.values() {
                if other.matches(&selector) {
                    self.gather(other, seen, rules);
                }
            }
        }
    }

    /// Resolves the role reference of a binding in `namespace` (empty: cluster-wide).
    pub(crate) fn rules_of(
        &self,
        role: &RoleRef,
        namespace: &str,
    ) -> Result<&[PolicyRule], RoleError> {
        let name = role.name.as_str();
        let found = match role.kind.as_str() {
            "Role" => self
                .roles
                .get(&ObjectKey::new(namespace, name))
                .map(|role| role.rules()),
            "ClusterRole" => match self.aggregated.get(name) {
                Some(aggregate) => Some(&aggregate.rules[..]),
                None => self.cluster_roles.get(name).map(|role| role.rules()),
            },
            other => {
                return Err(RoleError::Kind {
                    kind: other.to_owned(),
                });
            }
        };
        found.ok_or_else(|| RoleError::NotFound {
            kind: role.kind.clone(),
            name: role.name.clone(),
        })
    }

    /// Returns the user's grants in `namespace` (empty: cluster-wide only).
    pub(crate) fn grants<'a>(
        &'a self,
        user: &'a UserInfo,
        namespace: &str,
    ) -> impl Iterator<Item = Result<Grant<'a>, RoleError>> {
        let account = split_service_account(&user.username).map(|(_, name)| name);
        let names = user
            .groups
            .iter()
            .chain([&user.username])
            .map(String::as_str);
        let candidates = names
            .chain(account)
            .filter_map(|name| self.by_subject.get(name));
        let candidates: BTreeSet<_> = candidates.flatten().collect();
        let local = self
            .bindings
            .get(namespace)
            .into_iter()
            .flat_map(BTreeMap::values);
        candidates
            .into_iter()
            .filter_map(|name| self.cluster_bindings.get(name))
            .chain(local)
            .filter_map(move |binding| {
                let subject = binding.subjects.iter().find(|s| is(user, s, binding))?;
                Some(
                    self.rules_of(&binding.role, &binding.metadata.namespace)
                        .map(|rules| Grant {
                            binding,
                            subject,
                            rules,
                        }),
                )
            })
    }

    /// Returns all of the user's rules, and any errors in resolving them.
    pub(crate) fn rules_for<'a>(
        &'a self,
        user: &'a UserInfo,
        namespace: &str,
    ) -> (Vec<&'a PolicyRule>, Vec<RoleError>) {
        let (mut rules, mut errors) = (Vec::new(), Vec::new());
        for grant in self.grants(user, namespace) {
            match grant {
                Ok(grant) => rules.extend(grant.rules),
                Err(error) => errors.push(error),
            }
        }
        (rules, errors)
    }

    /// Evaluates the RBAC rules only.
    pub(crate) fn decide(&self, user: &UserInfo, asked: &Attributes) -> (bool, String) {
        let mut errors = Vec::new();
        for grant in self.grants(user, asked.namespace()) {
            match grant {
                Ok(grant) if grant.rules.iter().any(|r| rule::allows(r, asked)) => {
                    return (true, format!("RBAC: allowed by {grant}"));
                }
                Ok(_) => {}
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() {
            (false, String::new())
        } else {
            (false, format!("RBAC: {}", joined(&errors)))
        }
    }
}

/// Formats errors like Kubernetes' `Aggregate`.
pub(crate) fn joined(errors: &[RoleError]) -> String {
    let mut texts: Vec<String> = Vec::new();
    for error in errors {
        let text = error.to_string();
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    match texts.as_slice() {
        [one] => one.clone(),
        many => format!("[{}]", many.join(", ")),
    }
}

/// Returns whether the user is the subject of a binding.
fn is(user: &UserInfo, subject: &Subject, binding: &Binding) -> bool {
    match subject.kind.as_str() {
        "User" => user.username == subject.name,
        "Group" => user.is_in(&subject.name),
        "ServiceAccount" => {
            user.is_service_account(account_namespace(subject, binding), &subject.name)
        }
        _ => false,
    }
}

/// A service account subject without a namespace defaults to that of the binding.
fn account_namespace<'a>(subject: &'a Subject, binding: &'a Binding) -> &'a str {
    match subject.namespace.as_deref() {
        None | Some("") => &binding.metadata.namespace,
        Some(namespace) => namespace,
    }
}

impl fmt::Display for Grant<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Binding {
            metadata: Metadata { name, namespace },
            role,
            ..
        } = self.binding;
        if namespace.is_empty() {
            write!(f, "ClusterRoleBinding {name:?}")?;
        } else {
            write!(f, "RoleBinding {:?}", format!("{name}/{namespace}"))?;
        }
        write!(
            f,
            " of {} {:?} to {} ",
            role.kind, role.name, self.subject.kind
        )?;
        let subject = &self.subject.name;
        if self.subject.kind == "ServiceAccount" {
            let namespace = account_namespace(self.subject, self.binding);
            write!(f, "{:?}", format!("{subject}/{namespace}"))
        } else {
            write!(f, "{subject:?}")
        }
    }
}

impl Role {
    fn rules(&self) -> &[PolicyRule] {
        &self.rules
    }

    fn matches(&self, selector: &Selector) -> bool {
        selector.matches_with(|key| {
            let mut labels = self.metadata.labels.iter();
            labels.find_map(|(name, value)| (name == key).then_some(value.as_str()))
        })
    }

    /// Returns the valid selectors of an aggregating role.
    fn selectors(&self) -> Option<Vec<Selector>> {
        let selectors = self
            .aggregation_rule
            .as_ref()?
            .cluster_role_selectors
            .as_ref()?;
        let parse = |selector| Selector::parse(&selector_text(&json!(selector))).ok();
        Some(selectors.iter().filter_map(parse).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authz::attributes::ResourceAccess;
    use serde_json::Value;

    fn stored(kind: &str, objects: Value) -> Vec<Arc<Stored>> {
        let Value::Array(objects) = objects else {
            panic!("{objects}")
        };
        objects
            .into_iter()
            .map(|mut object| {
                object["kind"] = json!(kind);
                object["apiVersion"] = json!("rbac.authorization.k8s.io/v1");
                Arc::new(Stored::new(object, &[]))
            })
            .collect()
    }

    fn policy() -> Policy {
        let reader = json!([{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]}]);
        let writer = json!([{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["update"]}]);
        let selects =
            |label: &str| json!({"clusterRoleSelectors": [{"matchLabels": {label: "true"}}]});
        let role_ref = |kind: &str, name: &str| json!({"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name});
        policy_of([
            &stored(
                "ClusterRole",
                json!([
                    {"metadata": {"name": "reader", "labels": {"to-edit": "true"}}, "rules": reader},
                    {"metadata": {"name": "writer", "labels": {"to-admin": "true"}}, "rules": writer},
                    {"metadata": {"name": "edit", "labels": {"to-admin": "true"}}, "aggregationRule": selects("to-edit")},
                    {"metadata": {"name": "admin", "labels": {"to-edit": "true"}}, "aggregationRule": selects("to-admin"),
                        "rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]},
                ]),
            ),
            &stored(
                "Role",
                json!([{"metadata": {"name": "reader", "namespace": "a"}, "rules": reader}]),
            ),
            &stored(
                "ClusterRoleBinding",
                json!([
                    {"metadata": {"name": "all"}, "roleRef": role_ref("ClusterRole", "reader"),
                        "subjects": [{"kind": "Group", "name": "readers"}, {"kind": "ServiceAccount", "name": "sa", "namespace": "b"}]},
                    {"metadata": {"name": "admins"}, "roleRef": role_ref("ClusterRole", "admin"),
                        "subjects": [{"kind": "User", "name": "root"}]},
                ]),
            ),
            &stored(
                "RoleBinding",
                json!([
                    {"metadata": {"name": "bound", "namespace": "a"}, "roleRef": role_ref("Role", "reader"),
                        "subjects": [{"kind": "ServiceAccount", "name": "sa"}, {"kind": "User", "name": "u"}]},
                    {"metadata": {"name": "cluster", "namespace": "b"}, "roleRef": role_ref("ClusterRole", "writer"),
                        "subjects": [{"kind": "User", "name": "u"}]},
                    {"metadata": {"name": "lost", "namespace": "c"}, "roleRef": role_ref("Role", "none"),
                        "subjects": [{"kind": "User", "name": "u"}]},
                ]),
            ),
        ])
    }

    fn policy_of(objects: [&[Arc<Stored>]; 4]) -> Policy {
        let mut policy = Policy::default();
        let resources = [CLUSTER_ROLES, ROLES, CLUSTER_BINDINGS, BINDINGS];
        for (resource, objects) in resources.into_iter().zip(objects) {
            for object in objects {
                policy.set(resource, &object.key, Some(object));
            }
        }
        policy.aggregate();
        policy
    }

    #[test]
    fn removals_end_their_grants() {
        let root = UserInfo::new("root");
        let rules = |policy: &Policy| policy.rules_for(&root, "").0.len();
        let mut policy = policy();
        assert_eq!(rules(&policy), 2);
        policy.set(CLUSTER_ROLES, &ObjectKey::new("", "writer"), None);
        policy.aggregate();
        assert_eq!(rules(&policy), 1);
        policy.set(CLUSTER_BINDINGS, &ObjectKey::new("", "admins"), None);
        assert_eq!((rules(&policy), policy.by_subject.get("root")), (0, None));
    }

    fn decide(user: &UserInfo, verb: &str, namespace: &str) -> (bool, String) {
        let access = ResourceAccess {
            verb: verb.to_owned(),
            resource: "configmaps".to_owned(),
            namespace: namespace.to_owned(),
            name: "x".to_owned(),
            ..ResourceAccess::default()
        };
        policy().decide(user, &Attributes::Resource(access))
    }

    #[test]
    fn decisions_name_the_binding() {
        let (u, reader) = (UserInfo::new("u"), UserInfo::new("r").group("readers"));
        let (ours, theirs) = (
            UserInfo::service_account("a", "sa"),
            UserInfo::service_account("b", "sa"),
        );
        let cases = [
            (
                &u,
                "get",
                "a",
                true,
                r#"RBAC: allowed by RoleBinding "bound/a" of Role "reader" to User "u""#,
            ),
            (&u, "update", "a", false, ""),
            (&u, "get", "", false, ""),
            (
                &u,
                "update",
                "b",
                true,
                r#"RBAC: allowed by RoleBinding "cluster/b" of ClusterRole "writer" to User "u""#,
            ),
            (
                &u,
                "get",
                "c",
                false,
                r#"RBAC: role.rbac.authorization.k8s.io "none" not found"#,
            ),
            (
                &ours,
                "get",
                "a",
                true,
                r#"RBAC: allowed by RoleBinding "bound/a" of Role "reader" to ServiceAccount "sa/a""#,
            ),
            (&ours, "get", "b", false, ""),
            (
                &theirs,
                "get",
                "a",
                true,
                r#"RBAC: allowed by ClusterRoleBinding "all" of ClusterRole "reader" to ServiceAccount "sa/b""#,
            ),
            (
                &reader,
                "get",
                "",
                true,
                r#"RBAC: allowed by ClusterRoleBinding "all" of ClusterRole "reader" to Group "readers""#,
            ),
        ];
        for (user, verb, namespace, allowed, reason) in cases {
            let got = decide(user, verb, namespace);
            assert_eq!(
                got,
                (allowed, reason.to_owned()),
                "{user:?} {verb} {namespace}"
            );
        }
    }

    #[test]
    fn aggregation_handles_cycles() {
        let root = UserInfo::new("root");
        assert!(decide(&root, "get", "a").0);
        assert!(decide(&root, "update", "a").0);
        // Aggregated rules replace the role's own rules.
        assert!(!decide(&root, "delete", "a").0);
    }

    #[test]
    fn errors_are_joined_once_each() {
        let lost = RoleError::NotFound {
            kind: "ClusterRole".to_owned(),
            name: "x".to_owned(),
        };
        let odd = RoleError::Kind {
            kind: "Odd".to_owned(),
        };
        assert_eq!(
            joined(&[lost.clone(), odd, lost.clone()]),
            r#"[clusterrole.rbac.authorization.k8s.io "x" not found, unsupported role reference kind: "Odd"]"#
        );
        assert_eq!(
            joined(&[lost]),
            r#"clusterrole.rbac.authorization.k8s.io "x" not found"#
        );
    }
}
