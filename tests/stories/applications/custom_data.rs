//! A custom resource is data by its finalizers and by what it owns.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::data::{APPLY, DEFINITIONS, MAP, Site, joined, uid};
use super::fixture::has;
use crate::support::bed::Setup;
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{claim, config_map, deployment, object};
use crate::support::{Driver, Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    let mut stories = on_each_driver![the_hub_corrects_the_table_in_both_directions];
    stories.extend(once![
        a_finalizer_keeps_a_resource_and_the_loss_of_its_operator_is_named,
        a_resource_stays_for_the_data_that_it_owns_however_indirectly,
    ]);
    stories
}

/// A kind of custom resources.
struct Kind {
    group: String,
    name: &'static str,
    /// `None` for a cluster-scoped kind.
    namespace: Option<String>,
}

impl Kind {
    fn plural(&self) -> String {
        format!("{}s", self.name.to_lowercase())
    }

    fn definition(&self) -> Value {
        let name = format!("{}.{}", self.plural(), self.group);
        let mut definition = object("apiextensions.k8s.io/v1", "CustomResourceDefinition", &name);
        definition["spec"] = json!({"group": self.group,
            "scope": if self.namespace.is_some() { "Namespaced" } else { "Cluster" },
            "names": {"kind": self.name, "plural": self.plural()},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object"}}}]});
        definition
    }

    fn object(&self, name: &str) -> Value {
        object(&format!("{}/v1", self.group), self.name, name)
    }

    fn live(&self, site: &Site, name: &str) -> Live {
        let scope = self.namespace.as_ref();
        let scope = scope.map_or_else(String::new, |it| format!("namespaces/{it}/"));
        let path = format!("/apis/{}/v1/{scope}{}", self.group, self.plural());
        site.bed.live(&path, name)
    }

    /// Creates the CRD, and waits until it is served and discovery lists it.
    async fn define(&self, site: &Site, definition: &Value) -> Result<()> {
        site.bed.live(DEFINITIONS, "").create(definition).await?;
        let (version, plural) = (format!("{}/v1", self.group), self.plural());
        let rest = site.bed.cluster().rest();
        eventually(LIMIT, "the CRD to be served", || async {
            rest.get(&format!("/apis/{version}/{plural}")).await?.ok()?;
            let types = rest.get(&format!("/apis/{version}")).await?.ok()?;
            has(&types.to_string(), &[&plural])?;
            has(&rest.get("/apis").await?.ok()?.to_string(), &[&version])
        })
        .await
    }
}

fn namespaced(site: &Site, group: &str, name: &'static str) -> Kind {
    Kind {
        group: group.to_owned(),
        name,
        namespace: Some(site.name.clone()),
    }
}

fn with_map(objects: &[Value]) -> String {
    let texts: Vec<_> = objects.iter().map(Value::to_string).collect();
    let texts = texts.iter().map(String::as_str);
    joined(&[MAP].into_iter().chain(texts).collect::<Vec<_>>())
}

fn owned_by(mut object: Value, owner: &Value) -> Value {
    let metadata = &owner["metadata"];
    object["metadata"]["ownerReferences"] = json!([{"apiVersion": owner["apiVersion"],
        "kind": owner["kind"], "name": metadata["name"], "uid": metadata["uid"]}]);
    object
}

async fn a_finalizer_keeps_a_resource_and_the_loss_of_its_operator_is_named(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let kind = namespaced(&site, &site.group(), "Instance");
    let rest = [kind.definition(), kind.object("db"), kind.object("route")];
    let whole = with_map(&[&rest[..], &[deployment("operator", "web:1")]].concat());
    site.exits(0, APPLY, &whole).await?;
    let database = kind.live(&site, "db");
    database.hold().await?;
    let before = uid(&database).await?;

    let warning = "/db stays, but its operator may go: Deployment.apps";
    has(&site.drops(&with_map(&rest)).await?, &[warning])?;
    site.exits(0, APPLY, &whole).await?;

    let printed = site.drops(&with_map(&rest[..1])).await?;
    has(&printed, &["/db: keep", warning])?;
    ensure!(!printed.contains("/route"), "{printed}");
    kind.live(&site, "route").disappears().await?;
    site.has_kept(&["db ManifestRemoved"]).await?;
    let listed = site.exits(0, "kept SET -o wide", "").await?;
    has(&listed, &["needs its operator"])?;
    ensure!(uid(&database).await? == before);

    site.exits(0, APPLY, &with_map(&rest)).await?;
    let printed = site
        .exits(0, &format!("{APPLY} --yes"), &with_map(&rest[..1]))
        .await?;
    has(&printed, &["/db: delete", "whatever its finalizer"])?;
    database.is_terminating().await?;
    database.remove_finalizers().await
}

async fn the_hub_corrects_the_table_in_both_directions(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let group = format!("{}.example.com", unique_name("table"));
    let setup = Setup {
        hub_settings: &format!(
            "hub.data_kinds = ['Topic.{group}']\nhub.harmless_kinds = ['*.{group}']"
        ),
        ..driver.into()
    };
    let site = Site::start(&servers, setup).await?;
    let [topics, routes] = ["Topic", "Route"].map(|it| namespaced(&site, &group, it));
    for kind in [&topics, &routes] {
        kind.define(&site, &kind.definition()).await?;
    }
    let both = |name| [topics.object(name), routes.object(name)];
    let whole = with_map(&[both("a"), both("b")].concat());
    site.exits(0, APPLY, &whole).await?;
    let half = with_map(&both("b"));
    for (name, line, input) in [
        ("a", "apply SET -f -", &*half),
        ("b", "delete SET --wait=false", ""),
    ] {
        let route = routes.live(&site, name);
        route.hold().await?;
        let printed = site.exits(0, line, input).await?;
        has(&printed, &["Topic.", &format!("/{name}: keep")])?;
        ensure!(!printed.contains("Route."), "{printed}");
        route.is_terminating().await?;
        route.remove_finalizers().await?;
    }
    site.has_kept(&["NAME SetDeleted", "a ManifestRemoved", "b SetDeleted"])
        .await
}

async fn a_resource_stays_for_the_data_that_it_owns_however_indirectly(
    servers: Arc<Servers>,
) -> Result<()> {
    // The agent searches the whole cluster for what a Tenant owns, while the command waits for a
    // limited time. The types of other stories would slow that down, and their objects could leave gaps.
    let setup = Setup {
        own_cluster: true,
        ..Setup::default()
    };
    let site = Site::start(&servers, setup).await?;
    let global = |name| Kind {
        namespace: None,
        ..namespaced(&site, &site.group(), name)
    };
    let (tenants, widgets) = (global("Tenant"), global("Widget"));
    let instances = namespaced(&site, &site.group(), "Instance");
    for kind in [&tenants, &instances] {
        kind.define(&site, &kind.definition()).await?;
    }
    let names = ["claim", "config", "schema"];
    let mut objects = names.map(|it| tenants.object(it)).to_vec();
    objects.push(config_map("parent", "a"));
    let whole = with_map(&objects);
    site.exits(0, APPLY, &whole).await?;

    // A Namespace with a claim, and one with nothing but its owner's configuration.
    let mut homes = Vec::new();
    for name in ["claim", "config"] {
        let tenant = tenants.live(&site, name).get().await?;
        let home = format!("{}-{name}", site.name);
        let namespace = site.bed.live("/api/v1/namespaces", &home);
        let manifest = owned_by(object("v1", "Namespace", &home), &tenant);
        namespace.create(&manifest).await?;
        let (resource, inside) = match name {
            "claim" => ("persistentvolumeclaims", claim("files")),
            _ => (
                "configmaps",
                owned_by(object("v1", "ConfigMap", "a"), &tenant),
            ),
        };
        let path = format!("{}/{resource}", namespace.path());
        site.bed.live(&path, "").create(&inside).await?;
        homes.push(namespace);
    }
    let tenant = tenants.live(&site, "schema").get().await?;
    let definition = owned_by(widgets.definition(), &tenant);
    widgets.define(&site, &definition).await?;
    let widget = widgets.live(&site, "mine");
    widget.create(&widgets.object("mine")).await?;
    let mut owner = site.live("configmaps", "parent").get().await?;
    for name in ["between", "db"] {
        let child = owned_by(instances.object(name), &owner);
        owner = instances.live(&site, name).create(&child).await?;
    }
    let database = instances.live(&site, "db");
    database.hold().await?;

    let printed = site.drops(MAP).await?;
    has(
        &printed,
        &[" claim: keep", " schema: keep", "/parent: keep"],
    )?;
    ensure!(!printed.contains(" config:"), "{printed}");
    tenants.live(&site, "config").disappears().await?;
    let kept = ["claim", "parent", "schema"].map(|it| format!("{it} ManifestRemoved"));
    site.has_kept(&kept.each_ref().map(String::as_str)).await?;
    for live in [&homes[0], &widget, &database] {
        uid(live).await?;
    }

    site.exits(0, APPLY, &whole).await?;
    let printed = site.exits(0, &format!("{APPLY} --yes"), MAP).await?;
    let lost = [
        "persistentvolumeclaims (1): files",
        "widgets (1): mine",
        "instances (1): db",
    ];
    has(&printed, &lost)?;
    site.has_kept(&[]).await?;
    for name in names {
        tenants.live(&site, name).disappears().await?;
    }
    site.live("configmaps", "parent").disappears().await?;
    database.remove_finalizers().await
}
