//! Finds the data that the garbage collector may take with an object.
//!
//! Kubernetes has no index from an owner to its dependents. So this lists the types that can be data,
//! and follows the owners of what it finds.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use muster_work::data_kinds::DataKinds;
use muster_work::ownership::{is_anchor, is_record, references_of};
use muster_work::protection::is_custom;
use muster_work::removal::Gaps;
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::served::{CONCURRENT_READS, ListedType, ServedType, ServedTypes};
use crate::client::spoke::{Detail, Spoke, Target};
use crate::pass::ancestry::{Ancestry, Owners};
use crate::pass::contents::{CLAIMS, is_terminating, name_of};

/// An object that has an owner, and is data or can contain it.
#[derive(Debug)]
pub(super) struct Dependent {
    type_: ListedType,
    /// Its metadata.
    pub(super) object: Value,
    pub(super) ancestry: Ancestry,
}

impl Dependent {
    pub(super) fn target(&self) -> Target<'_> {
        let namespace = self.object["metadata"]["namespace"].as_str();
        Target {
            name: name_of(&self.object),
            ..Target::collection(&self.type_, namespace.unwrap_or_default())
        }
    }
}

/// Where dependents are looked for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Scope {
    /// The owner's namespace. An owner without one can own objects anywhere.
    pub(super) namespace: String,
    pub(super) is_claims_only: bool,
}

/// The dependents that were found in a scope, and what the search could not see.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) dependents: Vec<Dependent>,
    pub(super) gaps: Gaps,
}

/// The surveys of one removal. Each is made once.
#[derive(Debug, Default)]
pub(super) struct Surveys {
    types: Option<ServedTypes>,
    known: HashMap<Scope, Arc<Survey>>,
}

impl Surveys {
    pub(super) async fn of(
        &mut self,
        spoke: &Spoke,
        owners: &mut Owners,
        kinds: &DataKinds,
        scope: Scope,
    ) -> Result<Arc<Survey>, ApiError> {
        if let Some(known) = self.known.get(&scope) {
            return Ok(Arc::clone(known));
        }
        let (mut survey, mut owned) = (Survey::default(), Vec::new());
        let (namespace, claims) = (&*scope.namespace, ListedType::new("", "v1", CLAIMS));
        match list(spoke, &claims, namespace).await {
            Err(error) if error.is_forbidden() => survey.gaps.has_claims = true,
            listed => owned.extend(listed?.into_iter().map(|it| (claims.clone(), it))),
        }
        let types = self.further_types(spoke, &scope, &mut survey.gaps).await?;
        let all = ListedType::new("*", "*", "*");
        let may_list_all = types.is_empty() || may_list(spoke, &all, namespace).await?;
        for some in types.chunks(CONCURRENT_READS) {
            let list = |it| list_if_allowed(spoke, it, namespace, may_list_all);
            let lists = join_all(some.iter().map(list)).await;
            for (ServedType { listed, kind, .. }, objects) in some.iter().zip(lists) {
                match objects {
                    Ok(Some(mut objects)) => {
                        for object in &objects {
                            owners.add(object);
                        }
                        let group = &listed.group;
                        objects.retain(|it| {
                            !is_custom(group) || kinds.hazard(group, kind, it).is_some()
                        });
                        owned.extend(objects.into_iter().map(|it| (listed.clone(), it)));
                    }
                    Err(error) if error.is_not_found() => {}
                    Err(error) if error.is_unreachable() || error.retry_after().is_some() => {
                        return Err(error);
                    }
                    Ok(None) | Err(_) => survey.gaps.groups.extend([listed.group.clone()]),
                }
            }
            owned.retain(|it| has_owner(&it.1));
        }
        owned.retain(|it| has_owner(&it.1));
        for (type_, object) in owned {
            let ancestry = owners.ancestry(spoke, &object).await?;
            if ancestry.is_partial && type_ == claims {
                survey.gaps.has_claims = true;
            } else if ancestry.is_partial {
                survey.gaps.groups.insert(type_.group.clone());
            }
            survey.dependents.push(Dependent {
                type_,
                object,
                ancestry,
            });
        }
        let survey = Arc::new(survey);
        self.known.insert(scope, Arc::clone(&survey));
        Ok(survey)
    }

    /// Returns the types besides claims that can be data in a scope.
    async fn further_types(
        &mut self,
        spoke: &Spoke,
        scope: &Scope,
        gaps: &mut Gaps,
    ) -> Result<Vec<ServedType>, ApiError> {
        if scope.is_claims_only {
            return Ok(Vec::new());
        }
        let served = match self.types.take() {
            Some(known) => known,
            None => spoke.types(is_custom).await?,
        };
        let served = self.types.insert(served);
        gaps.groups = served.silent.iter().map(|it| it.0.clone()).collect();
        let built_in = [
            ("", "namespaces"),
            ("", "persistentvolumes"),
            ("apiextensions.k8s.io", "customresourcedefinitions"),
        ];
        let built_in = built_in.map(|(group, resource)| ServedType {
            listed: ListedType::new(group, "v1", resource),
            kind: String::new(),
            is_namespaced: false,
        });
        let mut all = [&built_in[..], &served.all[..]].concat();
        all.retain(|it| {
            (it.is_namespaced || scope.namespace.is_empty())
                && it.listed.resource != Target::record("").resource
        });
        Ok(all)
    }
}

/// Returns whether something other than a work owns an object. What a pod owns, such as an ephemeral
/// volume, ends with every pod anyway.
fn has_owner(object: &Value) -> bool {
    let counts = |it: &OwnerReference| !is_record(it) && !is_anchor(it) && it.kind != "Pod";
    references_of(object).iter().any(counts)
}

/// Returns the metadata of the objects that are not being deleted.
async fn list(spoke: &Spoke, type_: &ListedType, namespace: &str) -> Result<Vec<Value>, ApiError> {
    let listed = spoke.list(Target::collection(type_, namespace), Detail::Metadata);
    let mut objects: Vec<Value> = listed.await?;
    objects.retain(|it| !is_terminating(it));
    Ok(objects)
}

/// Asks whether the agent may list a type, because a denied list would alarm the readers of the audit log.
pub(super) async fn may_list(
    spoke: &Spoke,
    type_: &ListedType,
    namespace: &str,
) -> Result<bool, ApiError> {
    let collection = Target::collection(type_, namespace);
    match spoke.may_itself("list", collection).await {
        Err(error) if !error.is_unreachable() => Ok(true),
        answer => answer,
    }
}

async fn list_if_allowed(
    spoke: &Spoke,
    type_: &ServedType,
    namespace: &str,
    may_list_all: bool,
) -> Result<Option<Vec<Value>>, ApiError> {
    if !may_list_all && !may_list(spoke, &type_.listed, namespace).await? {
        return Ok(None);
    }
    list(spoke, &type_.listed, namespace).await.map(Some)
}
