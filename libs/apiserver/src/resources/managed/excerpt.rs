//! Reduces two states of a value to what differs, so that only that has to become a tree.

use serde_json::{Map, Value, json};

use crate::model::borrowed::Borrowed;
use crate::schema::{ListType, Schema, has_distinct_keys};

/// Returns two values whose comparison gives the same paths as that of `old` and `new`, which must
/// differ. `new` must conform to the schema. Returns `None` if `old` has ambiguous list items.
pub(crate) fn of_change(
    schema: &Schema,
    old: Option<&Borrowed<'_>>,
    new: &Borrowed<'_>,
) -> Option<(Option<Value>, Value)> {
    let (before, after) = match (old, new, &schema.list_type) {
        (Some(old @ Borrowed::Map(before)), Borrowed::Map(after), _) => {
            let removed = before.iter().filter(|(name, _)| new.get(name).is_none());
            let removed = removed.map(|(name, value)| (name.to_string(), value.into()));
            let mut excerpts: (Map<_, _>, Map<_, _>) = (removed.collect(), Map::new());
            for (name, value) in after {
                let previous = old.get(name);
                if previous != Some(value) {
                    let (previous, value) = of_change(schema.property(name)?, previous, value)?;
                    excerpts.0.extend(previous.map(|it| (name.to_string(), it)));
                    excerpts.1.insert(name.to_string(), value);
                }
            }
            (excerpts.0.into(), excerpts.1.into())
        }
        (Some(Borrowed::List(before)), Borrowed::List(after), ListType::Map(keys)) => {
            if !has_distinct_keys(before, keys) {
                return None;
            }
            (only_in(before, after), only_in(after, before))
        }
        (None, Borrowed::Map(after), _) => {
            let mut excerpt = Map::new();
            for (name, value) in after {
                let (_, value) = of_change(schema.property(name)?, None, value)?;
                excerpt.insert(name.to_string(), value);
            }
            return Some((None, excerpt.into()));
        }
        // Such a list has one owner, whatever it holds.
        (Some(Borrowed::List(_)), Borrowed::List(_), ListType::Atomic) => (json!([0]), json!([])),
        (None, Borrowed::List(_), ListType::Atomic) => return Some((None, json!([]))),
        _ => return Some((old.map(Value::from), new.into())),
    };
    Some((Some(before), after))
}

fn only_in(items: &[Borrowed<'_>], others: &[Borrowed<'_>]) -> Value {
    items.iter().filter(|it| !others.contains(it)).collect()
}
