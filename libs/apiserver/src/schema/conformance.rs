//! Recognizes a value that pruning, defaulting and validation would all leave alone.

use super::structural::{Additional, ListType, MapType, Schema, Type};
use super::validate::{Errors, check_number, check_string, has_distinct_names};
use crate::model::borrowed::Borrowed;
use crate::model::path::Path;

/// A twentieth of the budget of a validation, which follows if this one runs out.
const MAX_STEPS: usize = 1_000_000;
/// The keys of a list are compared pairwise, up to this many items.
const MAX_KEYED_ITEMS: usize = 64;

/// Returns whether a value can be stored as it is. `false` does not mean that it is invalid: this
/// knows only the keywords that statuses commonly use, and no CEL rules.
pub(crate) fn conforms(schema: &Schema, value: &Borrowed<'_>) -> bool {
    check(schema, value, &mut Errors::until_first(MAX_STEPS))
}

fn check(schema: &Schema, value: &Borrowed<'_>, errors: &mut Errors) -> bool {
    let is_allowed = |text: &str| schema.allowed.iter().any(|allowed| allowed == text);
    let passes = errors.step(1 + schema.allowed.len(), Path::ROOT)
        && !schema.has_combinations()
        && (schema.allowed.is_empty() || value.as_str().is_some_and(is_allowed))
        && match (schema.kind, value) {
            (Type::Boolean, Borrowed::Bool(_)) => true,
            (Type::Integer | Type::Number, Borrowed::Integer(number)) => {
                check_number(schema, &(*number).into(), Path::ROOT, errors);
                true
            }
            (Type::String, Borrowed::Text(text)) => {
                check_string(schema, text, Path::ROOT, errors);
                true
            }
            (Type::Array, Borrowed::List(items)) => check_list(schema, items, errors),
            (Type::Object, Borrowed::Map(_)) => check_map(schema, value, errors),
            _ => false,
        };
    passes && !errors.is_done()
}

fn check_list(schema: &Schema, items: &[Borrowed<'_>], errors: &mut Errors) -> bool {
    let Some(item_schema) = &schema.items else {
        return false;
    };
    schema.item_count.allows(items.len())
        && items.iter().all(|item| check(item_schema, item, errors))
        && match &schema.list_type {
            ListType::Atomic => true,
            ListType::Set => false,
            ListType::Map(keys) => has_distinct_keys(items, keys),
        }
}

/// Returns whether a short list has one key field, whose text differs in all items.
pub(crate) fn has_distinct_keys(items: &[Borrowed<'_>], keys: &[String]) -> bool {
    has_distinct_names::<MAX_KEYED_ITEMS, _>(items, keys, |item, key| item.get(key)?.as_str())
}

fn check_map(schema: &Schema, map: &Borrowed<'_>, errors: &mut Errors) -> bool {
    let Borrowed::Map(fields) = map else {
        return false;
    };
    let steps = schema.properties.len() + schema.required.len();
    if !errors.step(steps, Path::ROOT)
        || schema.embedded
        || schema.map_type == MapType::Atomic
        || !matches!(schema.additional, Additional::Nothing)
        || !schema.property_count.allows(fields.len())
    {
        return false;
    }
    // Both are ordered by name.
    let mut fields = fields.iter().peekable();
    for (name, property) in &schema.properties {
        let passes = match fields.next_if(|(field, _)| field == name) {
            Some((_, value)) => check(property, value, errors),
            None => property.default.is_none(),
        };
        if !passes {
            return false;
        }
    }
    let is_present = |name: &String| map.get(name).is_some();
    fields.next().is_none() && schema.required.iter().all(is_present)
}
