//! The compiled form of a structural schema.

use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::cel::Rules;
use super::patterns::Pattern;

/// The type of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Type {
    /// Not restricted.
    #[default]
    Any,
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
    IntOrString,
}

/// How the items of a list are identified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ListType {
    #[default]
    Atomic,
    Set,
    /// By these fields.
    Map(Vec<String>),
}

/// How an object merges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MapType {
    /// Field by field.
    #[default]
    Granular,
    /// As a whole.
    Atomic,
}

/// How a strategic merge patch changes a list, where the type says more than "replace".
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PatchMerge {
    /// Item by item, keyed by this field.
    Key(String),
    /// As a set of plain values.
    Set,
}

/// The additional properties that an object allows.
#[derive(Clone, Debug, Default)]
pub(crate) enum Additional {
    #[default]
    Nothing,
    Anything,
    Schema(Child),
}

/// A schema inside another one. References to named schemas share one cell, which makes
/// recursive types possible.
#[derive(Clone)]
pub(crate) struct Child(pub(super) Arc<OnceLock<Schema>>);

impl std::fmt::Debug for Child {
    /// Omits the content, because schemas can be recursive.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Child")
    }
}

impl Child {
    pub(super) fn new(schema: Schema) -> Self {
        Self(Arc::new(OnceLock::from(schema)))
    }
}

impl std::ops::Deref for Child {
    type Target = Schema;

    fn deref(&self) -> &Schema {
        self.0
            .get()
            .expect("the compiler has filled every schema that it refers to")
    }
}

/// Bounds of a number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bounds {
    pub(crate) minimum: Option<serde_json::Number>,
    pub(crate) maximum: Option<serde_json::Number>,
    pub(crate) exclusive_minimum: bool,
    pub(crate) exclusive_maximum: bool,
    pub(crate) multiple_of: Option<f64>,
}

/// Smallest and largest count of characters, items or properties.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) min: Option<u64>,
    pub(crate) max: Option<u64>,
}

impl Counts {
    pub(super) fn allows(self, count: usize) -> bool {
        (self.min.unwrap_or(0)..=self.max.unwrap_or(u64::MAX)).contains(&(count as u64))
    }
}

/// A compiled schema.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    pub(crate) kind: Type,
    pub(crate) nullable: bool,
    pub(crate) preserve_unknown: bool,
    pub(crate) embedded: bool,
    /// Sorted by name.
    pub(crate) properties: Vec<(String, Child)>,
    pub(crate) additional: Additional,
    pub(crate) items: Option<Child>,
    pub(crate) required: Vec<String>,
    pub(crate) allowed: Vec<Value>,
    /// The pattern as written, and compiled.
    pub(crate) pattern: Option<(String, Pattern)>,
    pub(crate) format: Option<String>,
    pub(crate) bounds: Bounds,
    pub(crate) length: Counts,
    pub(crate) item_count: Counts,
    pub(crate) property_count: Counts,
    pub(crate) default: Option<Value>,
    pub(crate) list_type: ListType,
    pub(crate) map_type: MapType,
    pub(crate) patch_merge: Option<PatchMerge>,
    pub(crate) all_of: Vec<Child>,
    pub(crate) any_of: Vec<Child>,
    pub(crate) one_of: Vec<Child>,
    pub(crate) not: Option<Child>,
    /// Rules in CEL of this schema and all below it; at the root only.
    pub(crate) rules: Option<Rules>,
    /// Name of the Go type that a built-in schema stands for.
    pub(crate) name: Option<String>,
}

impl Schema {
    /// Returns whether a value must also match, or not match, other schemas.
    pub(super) fn has_combinations(&self) -> bool {
        let combinations = [&self.all_of, &self.any_of, &self.one_of];
        combinations.iter().any(|schemas| !schemas.is_empty()) || self.not.is_some()
    }

    /// Returns whether the rest of an update cannot be checked without this unchanged field.
    pub(crate) fn depends_on_unchanged(&self, field: &str) -> bool {
        self.has_combinations()
            || !self.allowed.is_empty()
            || self
                .property_count
                .min
                .or(self.property_count.max)
                .is_some()
            || self.property(field).is_some_and(|it| it.default.is_some())
            || self.rules.as_ref().is_some_and(Rules::need_whole_objects)
    }

    /// The schema of a field, if the object may have it.
    pub(crate) fn property(&self, name: &str) -> Option<&Child> {
        self.properties
            .binary_search_by(|(property, _)| property.as_str().cmp(name))
            .ok()
            .map(|at| &self.properties[at].1)
    }
}
