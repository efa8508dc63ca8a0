//! Finds what would go with an object: what is inside a Namespace or CRD, and the claims that the
//! garbage collector would take. Nothing here is read unless a deletion is due.

use std::collections::{HashMap, HashSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use muster_work::manifest::Gvk;
use muster_work::ownership::{ObjectId, is_anchor, is_record, references_of};
use muster_work::protection::{created_at, is_definition, is_namespace};
use muster_work::removal::Contents;
use serde_json::{Value, json};

use crate::client::calls::ApiError;
use crate::client::rest_mapper::MapError;
use crate::client::served::ListedType;
use crate::client::spoke::{Detail, Spoke, Target};

const CLAIMS: &str = "persistentvolumeclaims";
/// The types that are listed in the Namespace of an unprotected work: those whose loss hurts.
const VALUABLE: [(&str, &str); 9] = [
    ("", CLAIMS),
    ("", "secrets"),
    ("", "configmaps"),
    ("", "services"),
    ("apps", "statefulsets"),
    ("apps", "deployments"),
    ("apps", "daemonsets"),
    ("batch", "cronjobs"),
    ("batch", "jobs"),
];
/// The most names for one type in a description. Claims are what people look for, and get more.
const MAX_NAMES: usize = 5;
const MAX_CLAIM_NAMES: usize = 50;
/// The most owners that are followed from one object.
const MAX_OWNERS: usize = 32;

/// The metadata of some objects, by resource.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) objects: Vec<(String, Vec<Value>)>,
    /// Whether there may be more, which the agent may not see.
    pub(super) is_partial: bool,
}

pub(super) fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

fn uid_of(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}

fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// Returns whether Kubernetes has put an object into a namespace.
fn is_automatic(resource: &str, object: &Value) -> bool {
    let account = &object["metadata"]["annotations"]["kubernetes.io/service-account.name"];
    match resource {
        "events" | "endpoints" => true,
        "configmaps" => name_of(object) == "kube-root-ca.crt",
        "serviceaccounts" => name_of(object) == "default",
        "secrets" => account == "default",
        _ => false,
    }
}

impl Found {
    /// Iterates over the objects, each with its resource.
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &Value)> {
        let types = self.objects.iter();
        types.flat_map(|(resource, objects)| objects.iter().map(move |it| (&**resource, it)))
    }

    pub(super) fn contents(&self) -> Contents {
        let line = |(resource, objects): &(String, Vec<Value>)| {
            let most = if resource == CLAIMS {
                MAX_CLAIM_NAMES
            } else {
                MAX_NAMES
            };
            let names: Vec<_> = objects.iter().take(most).map(name_of).collect();
            let more = if objects.len() > most { ", …" } else { "" };
            format!("{resource} ({}): {}{more}", objects.len(), names.join(", "))
        };
        let types = self.objects.iter().filter(|it| !it.1.is_empty());
        Contents {
            lines: types.map(line).collect(),
            newest: self.all().filter_map(|it| created_at(it.1)).max(),
            is_partial: self.is_partial,
        }
    }
}

/// What becomes of an object if nobody deletes it. Of several owners, the one that lasts decides.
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
struct Ancestry {
    uids: HashSet<String>,
    fate: Fate,
    is_partial: bool,
}

#[derive(Debug, Clone)]
enum Owner {
    Gone,
    Hidden,
    /// Its metadata.
    Live(Value),
}

/// Reads the surroundings of the objects of one removal, each thing once.
#[derive(Debug, Default)]
pub(super) struct Inspector {
    owners: HashMap<String, Owner>,
    /// By namespace; `None` if they may not be listed.
    claims: HashMap<String, Option<Vec<Value>>>,
}

impl Inspector {
    /// Lists what is inside a Namespace or CRD. Unless `is_thorough`, a Namespace is only searched
    /// for the [`VALUABLE`] types, because finding all takes a request for each type of the cluster.
    pub(super) async fn inside(
        spoke: &Spoke,
        id: ObjectId<'_>,
        live: &Value,
        is_thorough: bool,
    ) -> Result<Found, ApiError> {
        let (mut found, mut types, mut namespace) = (Found::default(), Vec::new(), "");
        if is_namespace(id) {
            namespace = id.name;
            types = VALUABLE.map(|it| ListedType::new(it.0, "v1", it.1)).into();
            if is_thorough {
                found.is_partial = !spoke.add_namespaced_types(&mut types).await?;
            }
        } else if is_definition(id) {
            types.extend(defined_type(id.name, live));
            found.is_partial = types.is_empty();
        }
        for type_ in types.iter().filter(|it| it.resource != "events") {
            let listed = spoke.list(Target::collection(type_, namespace), Detail::Metadata);
            let mut objects: Vec<Value> = match listed.await {
                Err(error) if error.is_not_found() => continue,
                Err(error) if error.is_forbidden() || is_thorough && !error.is_unreachable() => {
                    found.is_partial = true;
                    continue;
                }
                listed => listed?,
            };
            let is_custom = type_.group.contains('.');
            objects.retain(|it| {
                !is_terminating(it) && (is_custom || !is_automatic(&type_.resource, it))
            });
            found.objects.push((type_.resource.clone(), objects));
        }
        Ok(found)
    }

    /// Returns what becomes of an object.
    pub(super) async fn fate(&mut self, spoke: &Spoke, object: &Value) -> Result<Fate, ApiError> {
        Ok(self.ancestry(spoke, object).await?.fate)
    }

    /// Adds the claims that would be collected with an object, or with what was `found` in it.
    pub(super) async fn add_claims(
        &mut self,
        spoke: &Spoke,
        id: ObjectId<'_>,
        live: &Value,
        found: &mut Found,
    ) -> Result<(), ApiError> {
        let Some(claims) = self.owned_claims(spoke, id.namespace).await? else {
            found.is_partial = true;
            return Ok(());
        };
        let going = found.all().map(|it| it.1).chain([live]);
        let going: HashSet<_> = going.map(|it| uid_of(it).to_owned()).collect();
        let mut taken = Vec::new();
        for claim in claims {
            let ancestry = self.ancestry(spoke, &claim).await?;
            found.is_partial |= ancestry.is_partial;
            taken.extend((!ancestry.uids.is_disjoint(&going)).then_some(claim));
        }
        found.objects.push((CLAIMS.to_owned(), taken));
        Ok(())
    }

    /// Returns the claims of a namespace, or of all, that something other than a work owns. That of
    /// a pod is an ephemeral volume, which ends with every pod anyway.
    async fn owned_claims(
        &mut self,
        spoke: &Spoke,
        namespace: &str,
    ) -> Result<Option<Vec<Value>>, ApiError> {
        if !self.claims.contains_key(namespace) {
            let type_ = ListedType::new("", "v1", CLAIMS);
            let listed = spoke.list(Target::collection(&type_, namespace), Detail::Metadata);
            let mut claims: Option<Vec<Value>> = match listed.await {
                Err(error) if error.is_forbidden() => None,
                listed => Some(listed?),
            };
            let counts = |it: &OwnerReference| !is_record(it) && !is_anchor(it) && it.kind != "Pod";
            if let Some(claims) = &mut claims {
                claims.retain(|it| !is_terminating(it) && references_of(it).iter().any(counts));
            }
            self.claims.insert(namespace.to_owned(), claims);
        }
        Ok(self.claims[namespace].clone())
    }

    async fn ancestry(&mut self, spoke: &Spoke, object: &Value) -> Result<Ancestry, ApiError> {
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
        let (mut ancestry, mut open) = (Ancestry::default(), vec![object.clone()]);
        while let Some(next) = open.pop() {
            let mut references = references_of(&next);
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
                    Owner::Live(owner) => open.push(owner),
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
        if let Some(known) = self.owners.get(&reference.uid) {
            return Ok(known.clone());
        }
        let owner = match read_owner(spoke, namespace, reference).await {
            Err(error) if error.is_unreachable() => return Err(error),
            read => read.unwrap_or(Owner::Hidden),
        };
        self.owners.insert(reference.uid.clone(), owner.clone());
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
    Ok(live.map_or(Owner::Gone, |it| {
        Owner::Live(json!({"metadata": {"ownerReferences": it["metadata"]["ownerReferences"]}}))
    }))
}

/// Returns the name of a pod that runs with a claim, as far as the agent may see.
pub(super) async fn user_of_claim(
    spoke: &Spoke,
    claim: ObjectId<'_>,
) -> Result<Option<String>, ApiError> {
    if claim.resource != CLAIMS {
        return Ok(None);
    }
    let type_ = ListedType::new("", "v1", "pods");
    let listed = spoke.list(Target::collection(&type_, claim.namespace), Detail::Full);
    let pods: Vec<Value> = match listed.await {
        Err(error) if error.is_forbidden() || error.is_not_found() => return Ok(None),
        listed => listed?,
    };
    let uses = |pod: &&Value| {
        let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
        !is_terminating(pod)
            && !matches!(
                pod["status"]["phase"].as_str(),
                Some("Succeeded" | "Failed")
            )
            && volumes.any(|it| it["persistentVolumeClaim"]["claimName"] == claim.name)
    };
    Ok(pods.iter().find(uses).map(|it| name_of(it).to_owned()))
}

/// Returns the type of a CRD. Its stored version needs no conversion webhook, which may be gone.
fn defined_type(name: &str, definition: &Value) -> Option<ListedType> {
    let versions = definition["spec"]["versions"].as_array()?.iter();
    let served = versions.filter(|it| it["served"] == true);
    let version = served.max_by_key(|it| it["storage"] == true)?["name"].as_str()?;
    let (resource, group) = name.split_once('.')?;
    Some(ListedType::new(group, version, resource))
}
