//! Finds the conditions of a custom resource, including those of its parents and listeners.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::health::object::Object;
use crate::health::state::Health;

/// One condition, and where it is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Condition<'a> {
    pub(super) type_: &'a str,
    pub(super) reason: &'a str,
    /// `None` stands for any status but true and false.
    pub(super) status: Option<bool>,
    /// Whether it is of an earlier generation. `None` if it names no generation.
    pub(super) is_stale: Option<bool>,
    message: &'a str,
    /// The name of its parent or listener, if it has one.
    place: &'a str,
}

impl<'a> Condition<'a> {
    fn new(source: Object<'a>, place: &'a str, generation: Option<i64>) -> Self {
        let observed = source.integer("/observedGeneration");
        Self {
            type_: source.text("/type"),
            reason: source.text("/reason"),
            status: match &source.0["status"] {
                // Some operators list a condition only while it holds, and give it no status.
                Value::Null => Some(true),
                Value::String(text) => text.to_ascii_lowercase().parse().ok(),
                other => other.as_bool(),
            },
            is_stale: observed.zip(generation).map(|(seen, now)| seen < now),
            message: source.text("/message"),
            place,
        }
    }

    /// Names its generation as the cause of a wait.
    pub(super) fn outdated(self) -> Health {
        Health::progressing(
            "LatestGenerationNotObserved",
            format_args!("{} is of an earlier generation", self.type_),
        )
    }

    /// Quotes it as the cause of a wait.
    pub(super) fn progressing(self) -> Health {
        let state = match self.status {
            Some(true) => "true",
            Some(false) => "false",
            None => "not true",
        };
        let text = match self.message {
            "" => format!("{} is {state}", self.type_),
            message => message.to_owned(),
        };
        match self.place {
            "" => Health::progressing(self.reason, text),
            place => Health::progressing(self.reason, format_args!("at {place}: {text}")),
        }
    }
}

/// Returns the object's own conditions.
pub(super) fn own(object: Object<'_>) -> Vec<Condition<'_>> {
    latest(object, object.conditions(), "")
}

/// Returns the conditions of each parent, ancestor and listener, as in the Gateway API.
pub(super) fn nested(object: Object<'_>) -> impl Iterator<Item = Vec<Condition<'_>>> {
    let parts = parents(object)
        .into_iter()
        .chain(object.items("/status/ancestors"))
        .chain(object.items("/status/listeners"));
    parts.map(move |part| {
        let names = ["/parentRef/name", "/ancestorRef/name", "/name"].map(|it| part.text(it));
        let name = names.into_iter().find(|it| !it.is_empty());
        latest(object, part.items("/conditions"), name.unwrap_or_default())
    })
}

/// Some operators append conditions. The latest of each type counts.
fn latest<'a>(
    object: Object<'_>,
    sources: impl Iterator<Item = Object<'a>>,
    place: &'a str,
) -> Vec<Condition<'a>> {
    let mut sources: Vec<_> = sources.collect();
    sources.sort_by_cached_key(|it| it.text("/lastTransitionTime"));
    let generation = object.integer("/metadata/generation");
    let by_type: BTreeMap<_, _> = sources
        .into_iter()
        .map(|it| (it.text("/type"), Condition::new(it, place, generation)))
        .collect();
    by_type.into_values().collect()
}

/// Leaves out the parents that the spec no longer names. Their entries may stay forever.
fn parents(object: Object<'_>) -> Vec<Object<'_>> {
    let identity = |it: Object<'_>| {
        let (name, section) = (it.text("/name"), it.text("/sectionName"));
        format!("{name} {section} {:?}", it.integer("/port"))
    };
    let named: BTreeSet<_> = object.items("/spec/parentRefs").map(identity).collect();
    let (current, former): (Vec<_>, Vec<_>) = object
        .items("/status/parents")
        .partition(|it| named.contains(&identity(Object(&it.0["parentRef"]))));
    if current.is_empty() { former } else { current }
}
