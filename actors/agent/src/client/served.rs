//! Finds another served version of a type, and the types that a cluster has.

use futures::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIGroup, APIGroupList, APIResourceList};
use kube::api::GetParams;
use kube::core::Request;
use muster_work::schema_loss::readable_version;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use crate::client::calls::{ApiError, Calls, Lookup};

/// How many groups or types are read at once. A cluster can have a thousand, and a command waits.
pub(crate) const CONCURRENT_READS: usize = 8;

/// Where objects of a type can be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Served {
    /// In this version.
    In(String),
    /// No version is served, but the type and its objects may still exist.
    Nowhere,
    /// The type is gone, and its objects with it.
    Gone,
    /// In none, and the agent may not check whether the type still exists.
    Unknown,
}

/// A type whose objects can be listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedType {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) resource: String,
}

impl ListedType {
    /// Returns the type of the CRD with this name, unless it serves no version.
    pub(crate) fn defined_by(name: &str, definition: &Value) -> Option<Self> {
        let version = readable_version(definition)?["name"].as_str()?;
        let (resource, group) = name.split_once('.')?;
        Some(Self::new(group, version, resource))
    }

    pub(crate) fn new(group: &str, version: &str, resource: &str) -> Self {
        Self {
            group: group.to_owned(),
            version: version.to_owned(),
            resource: resource.to_owned(),
        }
    }
}

/// A type whose objects can be listed and deleted.
#[derive(Debug, Clone)]
pub(crate) struct ServedType {
    pub(crate) listed: ListedType,
    pub(crate) kind: String,
    pub(crate) is_namespaced: bool,
}

/// The result of a discovery.
#[derive(Debug, Default)]
pub(crate) struct ServedTypes {
    /// Each in its preferred version.
    pub(crate) all: Vec<ServedType>,
    /// The groups and versions that have not answered. The core group stands for the list of groups, too.
    pub(crate) silent: Vec<(String, String)>,
}

/// Discovers the types of the groups that are `wanted`.
pub(crate) async fn types(
    calls: &Calls,
    wanted: fn(&str) -> bool,
) -> Result<ServedTypes, ApiError> {
    let (groups, mut types) = (
        get::<APIGroupList>(calls, "", "apis").await?,
        ServedTypes::default(),
    );
    if groups.is_none() {
        types.silent.push((String::new(), String::new()));
    }
    let mut versions = vec![(String::new(), "v1".to_owned())];
    for group in groups.unwrap_or_default().groups {
        let all = group.preferred_version.into_iter().chain(group.versions);
        versions.extend(all.map(|it| (group.name.clone(), it.version)));
    }
    versions.dedup();
    versions.retain(|it| wanted(&it.0));
    let mut answers = Vec::new();
    for some in versions.chunks(CONCURRENT_READS) {
        answers.extend(join_all(some.iter().map(|it| resources(calls, &it.0, &it.1))).await);
    }
    for ((group, version), answer) in versions.into_iter().zip(answers) {
        let list = match answer {
            Ok(list) => list.unwrap_or_default(),
            Err(error) if error.is_unreachable() => return Err(error),
            Err(_) => {
                types.silent.push((group, version));
                continue;
            }
        };
        for it in list.resources {
            let has = |verb: &str| it.verbs.iter().any(|it| it == verb);
            let is_known = |known: &ServedType| {
                known.listed.group == group && known.listed.resource == it.name
            };
            if has("list") && has("delete") && !types.all.iter().any(is_known) {
                types.all.push(ServedType {
                    listed: ListedType::new(&group, &version, &it.name),
                    kind: it.kind,
                    is_namespaced: it.namespaced,
                });
            }
        }
    }
    Ok(types)
}

async fn resources(
    calls: &Calls,
    group: &str,
    version: &str,
) -> Result<Option<APIResourceList>, ApiError> {
    get(calls, &path_of(group), version).await
}

fn path_of(group: &str) -> String {
    match group {
        "" => "/api".to_owned(),
        group => format!("/apis/{group}"),
    }
}

/// Asks the server which versions of a group have a resource, the preferred one first.
pub(crate) async fn served(calls: &Calls, group: &str, resource: &str) -> Result<Served, ApiError> {
    for version in versions(calls, group).await? {
        let Some(list) = resources(calls, group, &version).await? else {
            continue;
        };
        if list.resources.iter().any(|known| known.name == resource) {
            return Ok(Served::In(version));
        }
    }
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let name = format!("{resource}.{group}");
    match get::<IgnoredAny>(calls, definitions, &name).await {
        Ok(Some(_)) => Ok(Served::Nowhere),
        Ok(None) => Ok(Served::Gone),
        Err(error) if error.is_forbidden() => Ok(Served::Unknown),
        Err(error) => Err(error),
    }
}

pub(crate) async fn versions(calls: &Calls, group: &str) -> Result<Vec<String>, ApiError> {
    if group.is_empty() {
        return Ok(vec!["v1".to_owned()]);
    }
    let Some(found) = get::<APIGroup>(calls, "/apis", group).await? else {
        return Ok(Vec::new());
    };
    let preferred = found.preferred_version.into_iter();
    let all = preferred.chain(found.versions);
    let mut versions: Vec<String> = Vec::new();
    for version in all {
        if !versions.contains(&version.version) {
            versions.push(version.version);
        }
    }
    Ok(versions)
}

async fn get<T: DeserializeOwned>(
    calls: &Calls,
    path: &str,
    name: &str,
) -> Result<Option<T>, ApiError> {
    let request = Request::new(path).get(name, &GetParams::default());
    match Lookup::of(calls.send(request).await)? {
        Lookup::Found(found) => Ok(Some(found)),
        Lookup::NoObject | Lookup::NoRoute => Ok(None),
    }
}
