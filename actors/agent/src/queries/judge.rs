//! Judges the objects of a query by the health rules.

use muster_contract::manifest::Gvk;
use muster_work::condition_rules::RulePlan;
use muster_work::health::history::Inherited;
use muster_work::health::pods::CurrentPods;
use muster_work::health::revision::Revision;
use muster_work::health::{Health, claims, hub_rules};
use serde_json::Value;

use super::reader::{JSON, Reader, Type, escaped};
use crate::pass::evaluation::{compile_rules, own_health};

/// The most unhealthy objects of a type whose pods are read. The others go by their own status.
const MAX_EXPLAINED: usize = 50;
/// The most pods that are read for one workload.
const MAX_PODS: u32 = 50;
/// The most pods that are read to find the one that mounts a claim.
const MAX_PODS_SEARCHED: u32 = 500;

/// Judges objects of one type.
pub(super) struct Judge<'a> {
    reader: &'a Reader,
    type_: &'a Type,
    hub_rule: RulePlan,
    explained: usize,
}

impl<'a> Judge<'a> {
    pub(super) async fn new(reader: &'a Reader, type_: &'a Type) -> Self {
        let gvk = Gvk::new(&type_.resource.api_version, &type_.resource.kind);
        Self {
            reader,
            type_,
            hub_rule: compile_rules(hub_rules::find_for(&reader.options, gvk), gvk).await,
            explained: 0,
        }
    }

    /// Returns the state and the cause, unless the object is healthy.
    pub(super) async fn trouble(&mut self, object: &mut Value) -> Option<String> {
        // The items of a list have no type.
        let fields = object.as_object_mut()?;
        fields.insert(
            "apiVersion".to_owned(),
            self.type_.resource.api_version.clone().into(),
        );
        fields.insert("kind".to_owned(), self.type_.resource.kind.clone().into());
        let hub_rule = self.hub_rule.has_rules().then_some(&self.hub_rule);
        let mut health = own_health(hub_rule, object).await;
        if health != Health::Succeeded && self.explained < MAX_EXPLAINED {
            self.explained += 1;
            health = self.explain(object, &health).await.unwrap_or(health);
        }
        match health {
            Health::Succeeded => None,
            Health::Progressing(cause) => Some(format!("progressing: {cause}")),
            Health::Failed(cause) => Some(format!("failed: {cause}")),
        }
    }

    /// Returns what other objects say about an unhealthy one, if they can be read.
    async fn explain(&self, object: &Value, health: &Health) -> Option<Health> {
        let namespace = object["metadata"]["namespace"].as_str()?;
        if let Some(name) = claims::class_to_check(object) {
            let classes = Type::new("storage.k8s.io/v1", "StorageClass", "storageclasses", false);
            self.reader.may("get", &classes, "", name).await.ok()?;
            let class: Value = self.reader.get(&classes.path("", name), JSON).await.ok()?;
            let is_idle = claims::waits_for_consumer(&class)
                && !claims::is_mounted(object, &self.pods(namespace, "", MAX_PODS_SEARCHED).await?);
            return is_idle.then_some(Health::Succeeded);
        }
        let mut revision = Revision::Unknown;
        let type_ = Type::new("apps/v1", "ReplicaSet", "replicasets", true);
        if let Some(selector) = Revision::selector(object)
            && let Some(all) = self.list(&type_, namespace, &selector, MAX_PODS).await
        {
            revision = Revision::of(object, &all);
        }
        let current = CurrentPods::of(object, &revision)?;
        let pods = self.pods(namespace, &current.selector, MAX_PODS).await?;
        Some(
            current
                .explain(health.clone(), &pods, &Inherited::default())
                .health,
        )
    }

    async fn pods(&self, namespace: &str, selector: &str, limit: u32) -> Option<Vec<Value>> {
        let pods = Type::new("v1", "Pod", "pods", true);
        self.list(&pods, namespace, selector, limit).await
    }

    async fn list(
        &self,
        type_: &Type,
        namespace: &str,
        selector: &str,
        limit: u32,
    ) -> Option<Vec<Value>> {
        self.reader.may("list", type_, namespace, "").await.ok()?;
        let (path, selector) = (type_.path(namespace, ""), escaped(selector));
        let path = format!("{path}?labelSelector={selector}&limit={limit}");
        let mut list: Value = self.reader.get(&path, JSON).await.ok()?;
        serde_json::from_value(list.get_mut("items")?.take()).ok()
    }
}
