//! Finds what is inside a Namespace or CRD that is about to be deleted.

use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_work::inventory::Item;
use muster_work::ownership::ObjectId;
use muster_work::removal::{Occupant, is_adopted, keep_annotation};
use serde_json::Value;

use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::client::spoke::{Detail, Target};
use crate::env::Env;

/// The types that are listed in a Namespace: those whose loss hurts. Finding all would take a
/// request for each type of the cluster.
const LISTED: [(&str, &str); 9] = [
    ("", "persistentvolumeclaims"),
    ("", "secrets"),
    ("", "configmaps"),
    ("", "services"),
    ("apps", "statefulsets"),
    ("apps", "deployments"),
    ("apps", "daemonsets"),
    ("batch", "cronjobs"),
    ("batch", "jobs"),
];
/// The most names for one type in a description.
const MAX_NAMES: usize = 5;

/// A Namespace or a CRD.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Container<'a> {
    pub(crate) id: ObjectId<'a>,
    pub(crate) live: &'a Value,
}

impl Container<'_> {
    fn is_namespace(&self) -> bool {
        self.id.resource == "namespaces"
    }

    fn contains(&self, object: &AppliedManifestResourceMeta) -> bool {
        if self.is_namespace() {
            object.namespace == self.id.name
        } else {
            self.id.name.split_once('.') == Some((&object.resource, &object.group))
        }
    }

    /// Returns whether a manifest is for the container or for something in it.
    async fn is_needed_by(&self, env: &Env, item: &Item) -> bool {
        let (gvk, spec) = (item.gvk(), &self.live["spec"]);
        if gvk.group == self.id.group && self.live["kind"] == gvk.kind {
            return item.name() == self.id.name;
        }
        if !self.is_namespace() {
            return spec["group"] == gvk.group && spec["names"]["kind"] == gvk.kind;
        }
        // The manifest of a cluster-scoped kind may have a namespace, too.
        item.namespace() == self.id.name
            && !matches!(env.spoke.mapper.find(gvk).await, Ok(it) if !it.namespaced)
    }

    /// Returns the objects inside by type, as far as the agent may list them.
    pub(crate) async fn contents(&self, env: &Env) -> Result<Contents, ApiError> {
        let collection = |group, version, resource, namespace| Target {
            group,
            version,
            resource,
            namespace,
            name: "",
        };
        let collections: Vec<_> = if self.is_namespace() {
            let in_it = |(group, resource)| collection(group, "v1", resource, self.id.name);
            LISTED.map(in_it).into()
        } else {
            // The stored version needs no conversion webhook, which may be gone by now.
            let versions = self.live["spec"]["versions"]
                .as_array()
                .into_iter()
                .flatten();
            let served = versions.filter(|it| it["served"] == true);
            let version = served.max_by_key(|it| it["storage"] == true);
            let version = version.and_then(|it| it["name"].as_str());
            let both = version.zip(self.id.name.split_once('.'));
            let of_type = |(version, (resource, group))| collection(group, version, resource, "");
            both.map(of_type).into_iter().collect()
        };
        let mut contents = Vec::new();
        for collection in collections {
            let mut objects: Vec<Value> = match env.spoke.list(collection, Detail::Metadata).await {
                Err(error) if error.is_forbidden() || error.is_not_found() => continue,
                listed => listed?,
            };
            objects.retain(|object| {
                let metadata = &object["metadata"];
                metadata["deletionTimestamp"].is_null() && metadata["name"] != "kube-root-ca.crt"
            });
            if !objects.is_empty() {
                contents.push((collection.resource.to_owned(), objects));
            }
        }
        Ok(Contents(contents))
    }
}

/// The metadata of the objects in a container, by resource.
#[derive(Debug)]
pub(crate) struct Contents(Vec<(String, Vec<Value>)>);

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

impl Contents {
    /// Returns an object that asks to be kept, or was adopted.
    pub(crate) fn protected(&self) -> Option<Occupant> {
        self.0.iter().find_map(|(resource, objects)| {
            let is_protected = |it: &&Value| keep_annotation(it).is_some() || is_adopted(it, None);
            let name = name_of(objects.iter().find(is_protected)?);
            Some(Occupant {
                what: format!("it contains {resource} {name}, which is kept"),
                is_leaving: false,
            })
        })
    }

    /// Returns a line for each type, such as `secrets (2): a, b`.
    pub(crate) fn describe(&self) -> Vec<String> {
        let line = |(resource, objects): &(String, Vec<Value>)| {
            let names: Vec<_> = objects.iter().take(MAX_NAMES).map(name_of).collect();
            let more = if objects.len() > MAX_NAMES {
                ", …"
            } else {
                ""
            };
            format!("{resource} ({}): {}{more}", objects.len(), names.join(", "))
        };
        self.0.iter().map(line).collect()
    }
}

/// The objects that one work wants, or has on record.
#[derive(Debug)]
pub(crate) struct Tenant {
    /// `work a`.
    pub(crate) name: String,
    pub(crate) wanted: Vec<Item>,
    pub(crate) recorded: Vec<AppliedManifestResourceMeta>,
    /// Whether it is expected to go, or to change, together with the container's work.
    pub(crate) is_leaving: bool,
}

/// The work whose container is removed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Remover<'a> {
    /// The work of this record. With `may_wait`, the works of its set count as leaving.
    Record {
        record: &'a AppliedManifestWork,
        may_wait: bool,
    },
    /// All works of this set, in a preview.
    Set(&'a str),
}

/// Returns the works of the cluster that stay, including those of other agents.
pub(crate) async fn tenants(env: &Env, remover: Remover<'_>) -> Result<Vec<Tenant>, ApiError> {
    // `None` for a work that does not count.
    let is_leaving = |name: &str, set: Option<&str>, is_evicting: bool| match remover {
        Remover::Set(own) => (set != Some(own)).then_some(false),
        Remover::Record { record, may_wait } => {
            let is_sibling = set.is_some()
                && set == applied_work::set_of(record)
                && name != record.spec.manifest_work_name;
            Some(may_wait && (is_sibling || is_evicting))
        }
    };
    let (mut tenants, mut deleted) = (Vec::new(), Vec::new());
    for work in env.claims.works() {
        if work.deleting {
            deleted.push(applied_work::name_of(&env.identity, &work.name));
        } else if let Some(is_leaving) = is_leaving(&work.name, work.set(), false) {
            tenants.push(Tenant {
                name: format!("work {}", work.name),
                wanted: work.manifests().map(|it| Item::of(&it.object)).collect(),
                recorded: Vec::new(),
                is_leaving,
            });
        }
    }
    if let Remover::Record { record, .. } = remover {
        deleted.extend(record.metadata.name.clone());
    }
    let records = env.spoke.list(applied_work::target(""), Detail::Full);
    let records: Vec<AppliedManifestWork> = records.await?;
    for record in records {
        let (name, metadata) = (&record.spec.manifest_work_name, &record.metadata);
        let is_evicting = applied_work::eviction_start(&record).is_some();
        if metadata.deletion_timestamp.is_none()
            && !deleted.iter().any(|it| Some(it) == metadata.name.as_ref())
            && let Some(is_leaving) = is_leaving(name, applied_work::set_of(&record), is_evicting)
        {
            tenants.push(Tenant {
                name: format!("work {name}"),
                wanted: Vec::new(),
                recorded: applied_work::recorded(&record).to_vec(),
                is_leaving,
            });
        }
    }
    tenants.sort_by(|a, b| (a.is_leaving, &a.name).cmp(&(b.is_leaving, &b.name)));
    Ok(tenants)
}

/// Returns the first object inside a container that was just `kept`, or that a tenant has.
pub(crate) async fn occupant(
    env: &Env,
    container: Container<'_>,
    kept: &[AppliedManifestResourceMeta],
    tenants: &[Tenant],
) -> Option<Occupant> {
    if let Some(object) = kept.iter().find(|it| container.contains(it)) {
        return Some(Occupant {
            what: format!("it contains {}, which is kept", Target::from(object)),
            is_leaving: false,
        });
    }
    for tenant in tenants {
        let recorded = tenant.recorded.iter().find(|it| container.contains(it));
        let mut found = recorded.map(|it| format!("{} {}", it.resource, it.name));
        for item in &tenant.wanted {
            if found.is_none() && container.is_needed_by(env, item).await {
                found = Some(format!("{} {}", item.gvk().kind, item.name()));
            }
        }
        if let Some(object) = found {
            return Some(Occupant {
                what: format!("{} needs it for {object}", tenant.name),
                is_leaving: tenant.is_leaving,
            });
        }
    }
    None
}
