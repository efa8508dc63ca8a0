//! Follows the owner references of an object upwards.

use std::collections::{HashMap, HashSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use muster_contract::manifest::Gvk;
use muster_work::ownership::{is_anchor, is_record, references_of};
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::rest_mapper::MapError;
use crate::client::spoke::{Spoke, Target};
use crate::pass::contents::{is_terminating, uid_of};

/// The most owners that are followed from one object.
const MAX_OWNERS: usize = 32;

/// What becomes of an object if nobody deletes it. The owner that lasts longest decides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    /// The garbage collector is about to take it.
    #[default]
    Collected,
    /// It goes or stays with a work.
    OfWork,
    Stays,
}

/// The owners of an object, and theirs.
#[derive(Debug, Default)]
pub(super) struct Ancestry {
    uids: HashSet<String>,
    pub(super) fate: Fate,
    /// Whether there may be more.
    pub(super) is_partial: bool,
}

impl Ancestry {
    /// Returns whether one of the owners has one of these UIDs.
    pub(super) fn includes(&self, uids: &HashSet<String>) -> bool {
        !self.uids.is_disjoint(uids)
    }
}

#[derive(Debug, Clone)]
enum Owner {
    Gone,
    Hidden,
    /// The owner exists, and has these owners itself.
    Live(Vec<OwnerReference>),
}

/// The owners that one removal has seen, by UID.
#[derive(Debug, Default)]
pub(super) struct Owners(HashMap<String, Owner>);

impl Owners {
    /// Takes note of a listed object, which saves the request for it.
    pub(super) fn add(&mut self, object: &Value) {
        let owner = Owner::Live(references_of(object));
        self.0.insert(uid_of(object).to_owned(), owner);
    }

    pub(super) async fn ancestry(
        &mut self,
        spoke: &Spoke,
        object: &Value,
    ) -> Result<Ancestry, ApiError> {
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
        let (mut ancestry, mut open) = (Ancestry::default(), vec![references_of(object)]);
        while let Some(mut references) = open.pop() {
            references.retain(|it| !is_anchor(it));
            if references.is_empty() {
                ancestry.fate = Fate::Stays;
            }
            for reference in references {
                let owner = if is_record(&reference) {
                    ancestry.fate = ancestry.fate.max(Fate::OfWork);
                    continue;
                } else if reference.uid == uid_of(object) || ancestry.uids.len() >= MAX_OWNERS {
                    Owner::Hidden // nothing collects a cycle
                } else if ancestry.uids.insert(reference.uid.clone()) {
                    self.owner(spoke, namespace, &reference).await?
                } else {
                    continue;
                };
                match owner {
                    Owner::Gone => {}
                    Owner::Hidden => (ancestry.fate, ancestry.is_partial) = (Fate::Stays, true),
                    Owner::Live(references) => open.push(references),
                }
            }
        }
        Ok(ancestry)
    }

    async fn owner(
        &mut self,
        spoke: &Spoke,
        namespace: &str,
        reference: &OwnerReference,
    ) -> Result<Owner, ApiError> {
        if let Some(known) = self.0.get(&reference.uid) {
            return Ok(known.clone());
        }
        let owner = match read_owner(spoke, namespace, reference).await {
            Err(error) if error.is_unreachable() => return Err(error),
            read => read.unwrap_or(Owner::Hidden),
        };
        self.0.insert(reference.uid.clone(), owner.clone());
        Ok(owner)
    }
}

async fn read_owner(
    spoke: &Spoke,
    namespace: &str,
    reference: &OwnerReference,
) -> Result<Owner, ApiError> {
    let gvk = Gvk::new(&reference.api_version, &reference.kind);
    let mapping = match spoke.mapper.find(gvk).await {
        Ok(mapping) => mapping,
        Err(MapError::NoKind { .. }) => return Ok(Owner::Hidden),
        Err(MapError::Discovery { source, .. }) => return Err(source),
    };
    let target = Target {
        group: gvk.group,
        version: gvk.version,
        resource: &mapping.resource,
        namespace: if mapping.namespaced { namespace } else { "" },
        name: &reference.name,
    };
    let live = spoke.get::<Value>(target).await?;
    let live = live.filter(|it| uid_of(it) == reference.uid && !is_terminating(it));
    Ok(live.map_or(Owner::Gone, |it| Owner::Live(references_of(&it))))
}
