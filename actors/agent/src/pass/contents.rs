//! Finds what is inside a Namespace or CRD. Nothing here is read unless a deletion is due.

use futures::future::join_all;
use muster_work::ownership::ObjectId;
use muster_work::protection::{created_at, is_definition, is_namespace};
use muster_work::removal::Contents;
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::served::{CONCURRENT_READS, ListedType};
use crate::client::spoke::{Detail, Spoke, Target};

pub(super) const CLAIMS: &str = "persistentvolumeclaims";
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

pub(super) fn uid_of(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}

pub(super) fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

fn is_valuable(type_: &ListedType) -> bool {
    VALUABLE.contains(&(&*type_.group, &*type_.resource))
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

    pub(super) fn add(&mut self, resource: &str, object: Value) {
        match self.objects.iter_mut().find(|it| it.0 == resource) {
            Some((_, objects)) => objects.push(object),
            None => self.objects.push((resource.to_owned(), vec![object])),
        }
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

/// Lists what is inside a Namespace or CRD. Unless `is_thorough`, a Namespace is only searched for the
/// [`VALUABLE`] types, because finding all takes a request for each type of the cluster. The APIServices
/// with the names in `withdrawn` go before the Namespace, so their silence hides nothing that goes with it.
pub(super) async fn inside(
    spoke: &Spoke,
    id: ObjectId<'_>,
    live: &Value,
    is_thorough: bool,
    withdrawn: &[String],
) -> Result<Found, ApiError> {
    let stays = |group: &str, version: &str| !withdrawn.contains(&format!("{version}.{group}"));
    let (mut found, mut types, mut namespace) = (Found::default(), Vec::new(), "");
    if is_namespace(id) {
        namespace = id.name;
        types = VALUABLE.map(|it| ListedType::new(it.0, "v1", it.1)).into();
        if is_thorough {
            let served = spoke.types(|_| true).await?;
            found.is_partial = served.silent.iter().any(|it| stays(&it.0, &it.1));
            let namespaced = served.all.into_iter().filter(|it| it.is_namespaced);
            let others = namespaced.map(|it| it.listed);
            types.extend(others.filter(|it| !is_valuable(it)));
        }
    } else if is_definition(id) {
        types.extend(ListedType::defined_by(id.name, live));
        found.is_partial = types.is_empty();
    }
    types.retain(|it| it.resource != "events");
    let mut lists = Vec::new();
    for some in types.chunks(CONCURRENT_READS) {
        let list = |it| spoke.list(Target::collection(it, namespace), Detail::Metadata);
        for listed in join_all(some.iter().map(list)).await {
            match listed {
                Err(error) if error.is_unreachable() => return Err(error),
                listed => lists.push(listed),
            }
        }
    }
    for (type_, listed) in types.iter().zip(lists) {
        let mut objects: Vec<Value> = match listed {
            Err(error) if error.is_not_found() => continue,
            Err(error) if error.is_forbidden() || !is_valuable(type_) && is_thorough => {
                found.is_partial |= !is_namespace(id) || stays(&type_.group, &type_.version);
                continue;
            }
            listed => listed?,
        };
        let is_custom = type_.group.contains('.');
        objects
            .retain(|it| !is_terminating(it) && (is_custom || !is_automatic(&type_.resource, it)));
        found.objects.push((type_.resource.clone(), objects));
    }
    Ok(found)
}
