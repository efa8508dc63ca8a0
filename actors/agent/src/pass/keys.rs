//! Finds the [keys](muster_work::keys) of a cluster, and the claims that need them. Nothing here is read
//! unless a deletion is due, or a Secret is about to lose a value.

use std::collections::{HashMap, HashSet};

use muster_work::keys::{Claims, Key, Keys};
use muster_work::ownership::{is_record, references_of};
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::served::ListedType;
use crate::client::spoke::{Detail, Spoke, Target};
use crate::pass::ancestry::{Fate, Owners};
use crate::pass::contents::{CLAIMS, is_terminating, name_of, uid_of};

/// The types that are searched for keys. A workload without pods needs its keys, too. Other kinds of
/// workload are found through their pods.
const WORKLOADS: [(&str, &str); 6] = [
    ("apps", "statefulsets"),
    ("apps", "deployments"),
    ("apps", "daemonsets"),
    ("batch", "cronjobs"),
    ("batch", "jobs"),
    ("", "pods"),
];

fn namespace_of(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}

/// Says why a Secret stays with a claim.
pub(super) fn reason(namespace: &str, claim: &str) -> String {
    format!("it is the key to {CLAIMS} {namespace}/{claim}, which stays")
}

/// Returns `None` if the agent may not list them.
async fn list(
    spoke: &Spoke,
    collection: Target<'_>,
    detail: Detail,
) -> Result<Option<Vec<Value>>, ApiError> {
    match spoke.list(collection, detail).await {
        Err(error) if error.is_forbidden() => Ok(None),
        Err(error) if error.is_not_found() => Ok(Some(Vec::new())),
        listed => listed.map(Some),
    }
}

/// Returns whether a Namespace is being deleted or about to be, and takes its claims along.
async fn is_going(spoke: &Spoke, name: &str, going: &HashSet<String>) -> Result<bool, ApiError> {
    let target = Target {
        name,
        ..Target::core("namespaces", "")
    };
    match spoke.get::<Value>(target).await {
        Err(error) if error.is_forbidden() => Ok(false),
        read => Ok(read?.is_some_and(|it| is_terminating(&it) || going.contains(uid_of(&it)))),
    }
}

/// The claims of a key.
#[derive(Debug, Default)]
pub(super) struct Locked {
    /// The names of the claims that stay.
    pub(super) staying: Vec<String>,
    /// Whether other claims of the key are about to be deleted, which takes a consent.
    pub(super) has_going: bool,
}

/// What one removal has read, by namespace.
#[derive(Debug, Default)]
pub(super) struct KeySearch {
    used: HashMap<String, Keys>,
    /// The metadata of the Secrets that have an owner.
    owned: HashMap<String, Vec<Value>>,
}

impl KeySearch {
    /// Returns the claims that a Secret is the key to: by its annotation, by the workloads in the
    /// cluster, or because they are `known`. The objects with the `going` UIDs are about to be deleted.
    pub(super) async fn locked(
        &mut self,
        spoke: &Spoke,
        secret: &Value,
        known: &Claims,
        going: &HashSet<String>,
    ) -> Result<Locked, ApiError> {
        let (namespace, mut locked) = (namespace_of(secret), Locked::default());
        let known = Claims::annotated(secret).and(known);
        // The removal may have deleted claims and their owners since it last read them.
        let claims = list(spoke, Target::core(CLAIMS, namespace), Detail::Metadata).await?;
        if claims.as_ref().is_some_and(Vec::is_empty) {
            return Ok(locked);
        }
        let used = self.used(spoke, namespace).await?;
        let known = known.and(&used.claims(namespace, name_of(secret)));
        let Some(claims) = claims else {
            (locked.staying).extend((!known.is_empty()).then(|| known.to_string()));
            return Ok(locked);
        };
        let mut owners = Owners::default();
        let is_meant = |it: &&Value| known.includes(name_of(it)) && !is_terminating(it);
        for claim in claims.iter().filter(is_meant) {
            let ancestry = owners.ancestry(spoke, claim).await?;
            if going.contains(uid_of(claim)) || ancestry.includes(going) {
                locked.has_going = true;
            } else if ancestry.fate != Fate::Collected {
                locked.staying.push(name_of(claim).to_owned());
            }
        }
        if !locked.staying.is_empty() && is_going(spoke, namespace, going).await? {
            (locked.staying, locked.has_going) = (Vec::new(), true);
        }
        Ok(locked)
    }

    async fn used(&mut self, spoke: &Spoke, namespace: &str) -> Result<&Keys, ApiError> {
        if !self.used.contains_key(namespace) {
            let mut keys = Keys::default();
            for (group, resource) in WORKLOADS {
                let type_ = ListedType::new(group, "v1", resource);
                let all = list(spoke, Target::collection(&type_, namespace), Detail::Full).await?;
                all.iter().flatten().for_each(|it| keys.add(it));
            }
            self.used.insert(namespace.to_owned(), keys);
        }
        Ok(&self.used[namespace])
    }

    /// Returns the keys that the deletion of the `going` objects of a namespace puts at risk: the
    /// Secrets that they own, and the Secrets of works, which need the `key-to` annotation once the
    /// pods are gone. Objects without a namespace can own Secrets anywhere.
    pub(super) async fn at_risk(
        &mut self,
        spoke: &Spoke,
        owners: &mut Owners,
        namespace: &str,
        going: &HashSet<String>,
    ) -> Result<Vec<Key>, ApiError> {
        if !self.owned.contains_key(namespace) {
            let metadata = |it| list(spoke, Target::core(it, namespace), Detail::Metadata);
            let mut secrets = Vec::new();
            if metadata(CLAIMS).await?.is_some_and(|it| !it.is_empty()) {
                secrets = metadata("secrets").await?.unwrap_or_default();
            }
            secrets.retain(|it| !is_terminating(it) && !references_of(it).is_empty());
            self.owned.insert(namespace.to_owned(), secrets);
        }
        let mut keys = Vec::new();
        for secret in self.owned[namespace].clone() {
            let (ancestry, own) = (
                owners.ancestry(spoke, &secret).await?,
                namespace_of(&secret),
            );
            let goes = ancestry.includes(going) && !references_of(&secret).iter().any(is_record);
            if !goes {
                let used = match ancestry.fate {
                    Fate::OfWork if own == namespace => self.used(spoke, own).await?,
                    _ => continue,
                };
                let claims = used.claims(own, name_of(&secret));
                if claims.annotation_for(&secret).is_none() {
                    continue;
                }
            }
            let locked = (self.locked(spoke, &secret, &Claims::default(), going)).await?;
            let Some(first) = locked.staying.first() else {
                continue;
            };
            let mut claims = Claims::default();
            locked.staying.iter().for_each(|it| claims.insert(it));
            keys.push(Key {
                namespace: own.to_owned(),
                name: name_of(&secret).to_owned(),
                claims,
                rescue: goes.then(|| reason(own, first)),
            });
        }
        Ok(keys)
    }
}
