//! Fixtures for the stories in this directory.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::super::fixtures::LIMIT;
use crate::support::{Cluster, Rest, World, eventually, unique_name};

pub(super) const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

pub(super) const REVIEWS: &str = "/apis/authorization.k8s.io/v1";

/// A namespace and users that belong to one story.
pub(super) struct Scene {
    pub(super) hub: Cluster,
    pub(super) rest: Rest,
    pub(super) namespace: String,
    /// A user without permissions, until a story gives some.
    pub(super) user: String,
}

impl Scene {
    pub(super) async fn new(world: World) -> Result<Self> {
        let hub = world.hub().await?;
        let (rest, namespace) = (hub.rest(), hub.namespace().await?);
        Ok(Self {
            hub,
            rest,
            namespace,
            user: unique_name("user"),
        })
    }

    /// The path of the namespace's objects of a type of RBAC.
    pub(super) fn local(&self, kind: &str) -> String {
        format!("{RBAC}/namespaces/{}/{kind}", self.namespace)
    }

    pub(super) fn config_maps(&self) -> String {
        format!("/api/v1/namespaces/{}/configmaps", self.namespace)
    }

    pub(super) async fn role(&self, name: &str, rules: Value) -> Result<()> {
        let role = json!({ "metadata": { "name": name }, "rules": rules });
        self.rest
            .post(&self.local("roles"), &role)
            .await?
            .created()?;
        Ok(())
    }

    pub(super) async fn bind(
        &self,
        name: &str,
        role: (&str, &str),
        subjects: &Value,
    ) -> Result<()> {
        let bindings = self.local("rolebindings");
        let binding = binding(name, role, subjects);
        self.rest.post(&bindings, &binding).await?.created()?;
        Ok(())
    }

    /// Gives the story's user these rules, and waits until they are in force.
    pub(super) async fn grant(&self, name: &str, rules: Value) -> Result<()> {
        self.role(name, rules).await?;
        let subjects = json!([{ "kind": "User", "name": self.user }]);
        self.bind(name, ("Role", name), &subjects).await?;
        self.bound(name).await
    }

    /// Waits until a new binding takes effect. The real server learns of it through a watch.
    pub(super) async fn bound(&self, name: &str) -> Result<()> {
        let question = json!({ "spec": { "namespace": self.namespace } });
        let role = format!("{}/{name}", self.local("roles"));
        let wanted = self.rest.get(&role).await?.ok()?["rules"].clone();
        let me = self.rest.acting("Impersonate-User", &self.user);
        eventually(LIMIT, "the binding to be in force", || async {
            let path = format!("{REVIEWS}/selfsubjectrulesreviews");
            let answer = me.post(&path, &question).await?.created()?;
            let held = answer["status"]["resourceRules"].as_array();
            let all = wanted.as_array().is_some_and(|wanted| {
                wanted
                    .iter()
                    .all(|rule| held.is_some_and(|held| held.contains(rule)))
            });
            ensure!(all, "{answer}");
            Ok(())
        })
        .await
    }

    /// The story's user.
    pub(super) fn me(&self) -> Rest {
        self.rest.acting("Impersonate-User", &self.user)
    }

    /// The verdict of a `SubjectAccessReview`.
    pub(super) async fn review(&self, spec: Value) -> Result<Value> {
        let review = json!({ "spec": spec });
        let path = format!("{REVIEWS}/subjectaccessreviews");
        let answer = self.rest.post(&path, &review).await?.created()?;
        Ok(answer["status"].clone())
    }

    /// Waits until reviews return this verdict.
    pub(super) async fn reviews(&self, cases: &[(Value, Value)]) -> Result<()> {
        for (spec, status) in cases {
            eventually(LIMIT, "the verdict", || async {
                let seen = self.review(spec.clone()).await?;
                ensure!(seen == *status, "{spec}\ngave {seen}\nand not {status}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the denial message for the story's user, without the scope.
    pub(super) fn refusal(&self, verb: &str, resource: &str, group: &str) -> String {
        format!(
            "User \"{}\" cannot {verb} resource \"{resource}\" in API group \"{group}\"",
            self.user
        )
    }

    /// Attributes of a request for config maps in the namespace.
    pub(super) fn asked(&self, verb: &str, name: &str) -> Value {
        let namespace = &self.namespace;
        json!({ "namespace": namespace, "verb": verb, "resource": "configmaps", "name": name })
    }
}

pub(super) fn binding(name: &str, (kind, role): (&str, &str), subjects: &Value) -> Value {
    json!({
        "metadata": { "name": name },
        "subjects": subjects,
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": role },
    })
}

pub(super) fn config_maps(verbs: &[&str]) -> Value {
    json!([{ "apiGroups": [""], "resources": ["configmaps"], "verbs": verbs }])
}

pub(super) fn allowed(by: &str) -> Value {
    json!({ "allowed": true, "reason": format!("RBAC: allowed by {by}") })
}

pub(super) fn denied() -> Value {
    json!({ "allowed": false })
}
