//! Decides which changes of an object are relevant to a work.
//!
//! The filter hashes an object's JSON text field by field. It evaluates only the fields that feedback
//! is read from, and only when they have changed.

use std::hash::{DefaultHasher, Hash, Hasher};

use muster_contract::manifest::Gvk;
use muster_informers::{Fields, Fingerprint, ObjectFilter, WatchedObject, api_version};
use muster_watchrules::watch_plan::Resource;
use muster_work::feedback::{Feedback, FeedbackLimits};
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
        let parts = Parts::of(object, wanted);
        let (reported, feedback) = match previous {
            // Condition rules may read any field.
            _ if has_rules => (parts.content ^ parts.status, None),
            Some(previous) if previous.inputs == parts.inputs => (previous.reported, None),
            _ if plan.is_empty() => (hash_of_values(&Feedback::default()), None),
            _ => {
                let feedback = plan.evaluate(&picked(parts.fields, gvk), self.limits);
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
fn picked(fields: Fields<'_>, gvk: Gvk<'_>) -> Value {
    let mut object: Map<String, Value> = fields
        .into_iter()
        .filter_map(|(name, value)| {
            // A field that is nested too deeply counts as missing.
            Some((name, serde_json::from_str(value.get()).ok()?))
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
    fields: Fields<'a>,
}

/// Metadata that changes with each write, or records the writer.
const BOOKKEEPING: [&str; 3] = ["resourceVersion", "managedFields", "generation"];

impl<'a> Parts<'a> {
    /// Hashes the parts of an object and extracts the requested fields.
    fn of(object: &'a WatchedObject, picks: impl Fn(&str) -> bool) -> Self {
        let mut parts = Self::default();
        let (fields, metadata) = object.fields();
        for (name, value) in metadata {
            if !BOOKKEEPING.contains(&&*name) {
                parts.content = parts.content.wrapping_add(hash_of(&name, value));
            }
        }
        for (name, value) in fields {
            let hash = match &*name {
                // List items lack these.
                "apiVersion" | "kind" => continue,
                "metadata" if !picks("metadata") => continue,
                _ => hash_of(&name, value),
            };
            match &*name {
                "metadata" => {}
                "status" => parts.status = hash,
                _ => parts.content = parts.content.wrapping_add(hash),
            }
            if picks(&name) {
                parts.inputs = parts.inputs.wrapping_add(hash);
                parts.fields.insert(name, value);
            }
        }
        parts
    }
}

fn hash_of(name: &str, value: &RawValue) -> u64 {
    let mut hasher = DefaultHasher::new();
    (name, value.get()).hash(&mut hasher);
    hasher.finish()
}
