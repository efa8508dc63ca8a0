//! Decides which changes of an object are relevant to a work.
//!
//! The filter hashes an object's JSON text field by field. It evaluates only the fields that feedback
//! is read from, and only when they have changed.

use std::borrow::Cow;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use muster_core::feedback::{Feedback, FeedbackLimits};
use muster_core::manifest::Gvk;
use muster_core::watch_plan::Resource;
use muster_informers::{Fingerprint, ObjectFilter, WatchedObject, api_version};
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::metrics::{self, Event};
use crate::plans::Plans;

/// The filter of subscriptions to objects of one type with the same rules.
#[derive(Debug)]
pub(crate) struct FeedbackFilter {
    resource: Resource,
    kind: Box<str>,
    pub(crate) plans: Plans,
    pub(crate) limits: FeedbackLimits,
}

impl FeedbackFilter {
    pub(crate) fn new(
        resource: Resource,
        kind: &str,
        plans: Plans,
        limits: FeedbackLimits,
    ) -> Self {
        Self {
            resource,
            kind: kind.into(),
            plans,
            limits,
        }
    }

    /// Returns whether this filter would do for other objects of a type with these plans.
    pub(crate) fn fits(&self, resource: &Resource, plans: &Plans, limits: FeedbackLimits) -> bool {
        self.resource == *resource && self.plans.is_same(plans) && self.limits == limits
    }

    /// Decodes an object, including its API version and kind.
    pub(crate) fn decode(&self, object: &WatchedObject) -> serde_json::Result<Value> {
        object.decode(&api_version(&self.resource), &self.kind)
    }
}

impl ObjectFilter for FeedbackFilter {
    fn fingerprint(
        &self,
        object: &WatchedObject,
        previous: Option<Fingerprint>,
    ) -> (Fingerprint, Option<Feedback>) {
        let plan = &self.plans.feedback;
        let api_version = api_version(&self.resource);
        let gvk = Gvk::new(&api_version, &self.kind);
        let has_rules = !self.plans.rules.is_empty();
        let wanted = |field: &str| !has_rules && plan.may_read(gvk, field);
        let parts = parts_of(object.json(), &wanted);
        let (reported, feedback) = match previous {
            // Condition rules may read any field.
            _ if has_rules => (parts.content ^ parts.status, None),
            Some(previous) if previous.inputs == parts.inputs => (previous.reported, None),
            _ if plan.is_empty() => (hash_of_values(&Feedback::default()), None),
            _ => {
                let feedback = match &parts.fields[..] {
                    // List items lack these, so they must be filled in.
                    _ if wanted("kind") || wanted("apiVersion") => None,
                    [(name, status)] if name == "status" => {
                        plan.scan(&[r#"{"status":"#, status.get(), "}"].concat(), gvk)
                    }
                    _ => plan.scan(object.json(), gvk),
                };
                let decoded = || plan.evaluate(&picked(parts.fields, gvk), self.limits);
                let feedback = feedback.unwrap_or_else(decoded);
                (hash_of_values(&feedback), Some(feedback))
            }
        };
        let current = Fingerprint {
            reported,
            inputs: parts.inputs,
            content: parts.content,
        };
        if previous.is_some_and(|previous| !current.change_since(previous).is_relevant()) {
            metrics::watch_event(Event::Irrelevant);
        }
        (current, feedback)
    }
}

/// Builds an object from the fields that feedback reads, plus its type.
fn picked(fields: Vec<(Cow<'_, str>, &RawValue)>, gvk: Gvk<'_>) -> Value {
    let mut object: Map<String, Value> = fields
        .into_iter()
        .filter_map(|(name, raw)| {
            // A field that is nested too deeply counts as missing.
            Some((name.into_owned(), serde_json::from_str(raw.get()).ok()?))
        })
        .collect();
    let api_version = match gvk.group {
        "" => gvk.version.to_owned(),
        group => format!("{group}/{}", gvk.version),
    };
    object.insert("apiVersion".to_owned(), api_version.into());
    object.insert("kind".to_owned(), gvk.kind.into());
    Value::Object(object)
}

pub(crate) fn hash_of_values(feedback: &Feedback) -> u64 {
    let mut hasher = DefaultHasher::new();
    for named in &feedback.values {
        let value = &named.value;
        named.name.hash(&mut hasher);
        value.integer.hash(&mut hasher);
        value.string.hash(&mut hasher);
        value.boolean.hash(&mut hasher);
        value.json_raw.hash(&mut hasher);
    }
    feedback.errors.hash(&mut hasher);
    hasher.finish()
}

/// The parts of an object.
#[derive(Default)]
struct Parts<'a> {
    /// Hash of everything except status, type and bookkeeping. Fields may be in any order, as
    /// API servers other than Kubernetes' own may send them.
    content: u64,
    /// Hash of the status.
    status: u64,
    /// Hash of the fields that were picked.
    inputs: u64,
    fields: Vec<(Cow<'a, str>, &'a RawValue)>,
}

/// Metadata that changes with each write, or records the writer.
const BOOKKEEPING: [&str; 3] = ["resourceVersion", "managedFields", "generation"];

/// Hashes the parts of an object and extracts the requested fields.
fn parts_of<'a>(json: &'a str, picks: &dyn Fn(&str) -> bool) -> Parts<'a> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    // The text was already parsed as an object once.
    deserializer
        .deserialize_map(ObjectParts { picks })
        .unwrap_or_default()
}

fn hash_of(key: &str, value: &RawValue) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, value.get()).hash(&mut hasher);
    hasher.finish()
}

struct ObjectParts<'p> {
    picks: &'p dyn Fn(&str) -> bool,
}

impl<'de> Visitor<'de> for ObjectParts<'_> {
    type Value = Parts<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Parts<'de>, A::Error> {
        let mut parts = Parts::default();
        while let Some(Key(key)) = map.next_key()? {
            if matches!(&*key, "apiVersion" | "kind") {
                // List items lack these.
                map.next_value::<IgnoredAny>()?;
                continue;
            }
            let picked = (self.picks)(&key);
            let is_metadata = *key == *"metadata";
            if is_metadata && !picked {
                // In one pass, because the managed fields are half of an object.
                let hash = map.next_value_seed(MetadataHash)?;
                parts.content = parts.content.wrapping_add(hash);
                continue;
            }
            let value: &RawValue = map.next_value()?;
            let whole = hash_of(&key, value);
            match &*key {
                "metadata" => {
                    let mut metadata = serde_json::Deserializer::from_str(value.get());
                    let hash = MetadataHash.deserialize(&mut metadata).unwrap_or_default();
                    parts.content = parts.content.wrapping_add(hash);
                }
                "status" => parts.status = whole,
                _ => parts.content = parts.content.wrapping_add(whole),
            }
            if picked {
                parts.inputs = parts.inputs.wrapping_add(whole);
                parts.fields.push((key, value));
            }
        }
        Ok(parts)
    }
}

struct MetadataHash;

impl<'de> DeserializeSeed<'de> for MetadataHash {
    type Value = u64;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<u64, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for MetadataHash {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("metadata")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<u64, A::Error> {
        let mut sum = 0_u64;
        while let Some(Key(key)) = map.next_key()? {
            if BOOKKEEPING.contains(&&*key) {
                map.next_value::<IgnoredAny>()?;
            } else {
                sum = sum.wrapping_add(hash_of(&key, map.next_value()?));
            }
        }
        Ok(sum)
    }
}

/// A key, borrowed where it has no escapes.
#[derive(serde::Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);
