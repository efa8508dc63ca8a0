//! Finds the works that need a Namespace or CRD that is about to be deleted.

use muster_api::WorkName;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_contract::inventory::Item;
use muster_work::executor::Rights;
use muster_work::ownership::ObjectId;
use muster_work::removal::Occupant;
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::spoke::{Detail, Target};
use crate::client::{applied_work, inventory};
use crate::env::Env;
use crate::gate::Reader;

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

    pub(crate) fn contains(&self, object: &AppliedManifestResourceMeta) -> bool {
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
}

/// The objects that one work wants, or has on record.
#[derive(Debug)]
pub(crate) struct Tenant {
    /// Its name in messages, such as `work a`.
    pub(crate) name: String,
    pub(crate) wanted: Vec<Item>,
    /// The work's rights. A wanted object that they do not let it create does not count.
    pub(crate) rights: Rights,
    pub(crate) recorded: Vec<AppliedManifestResourceMeta>,
    /// Whether it is expected to go, or to change, together with the container's work.
    pub(crate) is_leaving: bool,
}

impl Tenant {
    /// Returns whether the work may create an object. A failed review counts as yes, which deletes nothing.
    async fn may_create(&self, env: &Env, item: &Item) -> bool {
        if self.rights.is_agent() {
            return true;
        }
        let Ok(object) = inventory::resolve(&env.spoke, item).await else {
            return false;
        };
        let may = Reader::new(env, &self.rights).may_create(Target::from(&object));
        may.await.unwrap_or(true)
    }
}

/// The work whose container is removed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Remover<'a> {
    /// The works of an application. With `may_wait`, the other works of its set count as leaving.
    Works {
        works: &'a [WorkName],
        /// The names of their records.
        records: &'a [String],
        set: Option<&'a str>,
        /// The objects that they go on to want.
        remaining: &'a [Item],
        may_wait: bool,
    },
    /// All works of a set, in a preview.
    Set {
        /// Its owner label.
        label: &'a str,
        /// The objects that it goes on to want.
        remaining: &'a [Item],
    },
    /// No work is removing the container, so every work counts as staying.
    Nobody,
}

/// Returns the works of the cluster that stay, including those of other agents.
pub(crate) async fn tenants(env: &Env, remover: Remover<'_>) -> Result<Vec<Tenant>, ApiError> {
    // `None` for a work that does not count.
    let is_leaving = |name: &str, set: Option<&str>, is_evicting: bool| match remover {
        Remover::Set { label, .. } => (set != Some(label)).then_some(false),
        Remover::Nobody => Some(false),
        Remover::Works { works, .. } if works.iter().any(|it| **it == *name) && !is_evicting => {
            None
        }
        Remover::Works {
            set: own, may_wait, ..
        } => Some(may_wait && (set.is_some() && set == own || is_evicting)),
    };
    let (mut tenants, mut deleted) = (Vec::new(), Vec::new());
    for work in env.claims.works() {
        if work.deleting {
            deleted.push(applied_work::name_of(&env.identity, &work.name));
        } else if let Some(is_leaving) = is_leaving(&work.name, work.set(), false) {
            tenants.push(Tenant {
                name: format!("work {}", work.name),
                wanted: work.manifests().map(|it| Item::of(&it.object)).collect(),
                rights: work.rights(),
                recorded: Vec::new(),
                is_leaving,
            });
        }
    }
    if let Remover::Works { records, .. } = remover {
        deleted.extend_from_slice(records);
    }
    let records = env.spoke.list(Target::record(""), Detail::Full);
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
                rights: Rights::Agent,
                recorded: applied_work::recorded(&record).to_vec(),
                is_leaving,
            });
        }
    }
    tenants.sort_by(|a, b| (a.is_leaving, &a.name).cmp(&(b.is_leaving, &b.name)));
    if let Remover::Set { remaining, .. } | Remover::Works { remaining, .. } = remover {
        let own = Tenant {
            name: match remover {
                Remover::Works {
                    works: [first, ..], ..
                } => format!("work {first}"),
                _ => "the set".to_owned(),
            },
            wanted: remaining.to_vec(),
            rights: Rights::Agent,
            recorded: Vec::new(),
            is_leaving: false,
        };
        tenants.insert(0, own);
    }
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
            if found.is_none()
                && container.is_needed_by(env, item).await
                && tenant.may_create(env, item).await
            {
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
