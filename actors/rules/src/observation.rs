//! Turns watched objects into observations for a sink. This work runs on workers.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_contract::manifest::Gvk;
use muster_informers::{Area, Listed, WatchedObject, api_version};
use muster_watchrules::rule_events::{ObjectKey, Operation, State};
use muster_watchrules::watch_rules::{Audience, Interest, Ordered, content_hash, sanitize};
use serde_json::Value;
use tracing::warn;

/// An event in an area, as the rules of one sink see it.
#[derive(Debug)]
pub(crate) enum Observation {
    ListStarted,
    Matched(MatchedObject),
    /// The object was deleted, is being deleted, or matches no rule.
    Unmatched {
        key: ObjectKey,
        version: u64,
    },
    /// A direct read did not find an uncertain object.
    NotFound(Uncertain),
    ListFinished(Arc<Listed>),
}

impl Observation {
    /// Returns the approximate memory use.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Matched(object) => size_of::<Self>() + object.json.len(),
            _ => size_of::<Self>(),
        }
    }
}

/// A sanitized object and the rules that match it.
#[derive(Debug)]
pub(crate) struct MatchedObject {
    pub(crate) key: ObjectKey,
    pub(crate) state: State,
    pub(crate) json: Arc<str>,
    pub(crate) interest: Arc<Interest>,
}

/// An object on which two informers disagree. A direct read decides whether it exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Uncertain {
    pub(crate) key: ObjectKey,
    /// The mirror's count at the time. Any later observation overrides the read.
    pub(crate) since: u64,
}

/// The rules that connect one area to one sink.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) area: Area,
    pub(crate) kind: Arc<str>,
    pub(crate) audience: Audience,
}

/// Returns the key of an object in `area`.
pub(crate) fn object_key(
    area: &Area,
    namespace: impl Into<Arc<str>>,
    name: impl Into<Arc<str>>,
) -> ObjectKey {
    ObjectKey {
        resource: area.resource.clone(),
        namespace: namespace.into(),
        name: name.into(),
    }
}

/// An object that is decoded once and sanitized at most once, however many sinks observe it.
pub(crate) struct DecodedObject {
    key: ObjectKey,
    version: u64,
    uid: Arc<str>,
    deleting: bool,
    /// The object, until it is sanitized.
    value: Value,
    labels: BTreeMap<String, String>,
    /// The sanitized JSON and its hash, once a rule has matched.
    sanitized: Option<(Arc<str>, [u8; 32])>,
}

impl DecodedObject {
    /// Decodes an object. Logs a warning and returns `None` if that fails.
    pub(crate) fn new(area: &Area, kind: &str, object: &WatchedObject) -> Option<Self> {
        let key = object_key(area, object.namespace(), object.name());
        let value = match object.decode_content(&api_version(&area.resource), kind) {
            Ok(value) => value,
            Err(error) => {
                warn!(object = %key, %error, "failed to parse object, skipping it for all sinks");
                return None;
            }
        };
        let labels = value["metadata"]["labels"]
            .as_object()
            .into_iter()
            .flatten()
            .filter_map(|(label, value)| Some((label.clone(), value.as_str()?.to_owned())))
            .collect();
        Some(Self {
            key,
            version: object.version(),
            uid: value["metadata"]["uid"].as_str().unwrap_or_default().into(),
            deleting: !value["metadata"]["deletionTimestamp"].is_null(),
            value,
            labels,
            sanitized: None,
        })
    }

    /// Matches the object against the rules of `route`.
    pub(crate) fn observe(&mut self, route: &Route) -> Observation {
        let (key, version) = (self.key.clone(), self.version);
        let namespace = Some(&*key.namespace).filter(|namespace| !namespace.is_empty());
        let interest = route.audience.of(namespace, &self.labels);
        let Some(interest) = interest.filter(|_| !self.deleting) else {
            return Observation::Unmatched { key, version };
        };
        let (json, hash) = self.sanitized.get_or_insert_with(|| {
            let gvk = Gvk {
                group: key.resource.group(),
                version: key.resource.version(),
                kind: &route.kind,
            };
            let object = sanitize(self.value.take(), gvk);
            (ordered_json(&object), content_hash(&object))
        });
        let state = State {
            uid: Arc::clone(&self.uid),
            version,
            hash: *hash,
            on_delete: Arc::clone(interest.of(Operation::Delete)),
        };
        Observation::Matched(MatchedObject {
            key,
            state,
            json: Arc::clone(json),
            interest,
        })
    }
}

/// Encodes an object in the conventional field order, which all sinks preserve.
pub(crate) fn ordered_json(object: &Value) -> Arc<str> {
    // Encoding a `Value` cannot fail.
    let json = serde_json::to_string(&Ordered(object)).unwrap_or_else(|_| object.to_string());
    json.into()
}
