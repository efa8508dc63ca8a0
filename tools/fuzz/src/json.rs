//! Mutations that keep a JSON document well-formed, and so reach the code behind its parser.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use serde_json::{Value, json};

use crate::bytes;

/// Walks down from `value` and stops at random, mostly at a leaf.
fn descend<'a>(value: &'a mut Value, random: &mut StdRng) -> &'a mut Value {
    let children = match value {
        Value::Array(items) => items.len(),
        Value::Object(fields) => fields.len(),
        _ => 0,
    };
    if children == 0 || random.random_bool(0.15) {
        return value;
    }
    let index = random.random_range(0..children);
    let child = match value
        .as_object()
        .and_then(|fields| fields.keys().nth(index).cloned())
    {
        Some(key) => &mut value[key],
        None => &mut value[index],
    };
    descend(child, random)
}

fn mutated(text: &str, other: &Value, random: &mut StdRng) -> String {
    let mut text = text.as_bytes().to_vec();
    let other = other
        .as_str()
        .map_or_else(|| other.to_string(), str::to_owned);
    bytes::mutate(&mut text, other.as_bytes(), random);
    String::from_utf8_lossy(&text).into_owned()
}

/// Changes one value of `document`. `other` is another document to copy from.
pub(crate) fn mutate(document: &mut Value, mut other: Value, random: &mut StdRng) {
    let (value, other) = (
        descend(document, random),
        descend(&mut other, random).take(),
    );
    match (random.random_range(0..6), &mut *value) {
        (0..3, Value::String(text)) => *text = mutated(text, &other, random),
        (0, Value::Object(fields)) => {
            let key = fields.keys().choose(random).cloned().unwrap_or_default();
            fields.remove(&key);
        }
        (1, Value::Object(fields)) => {
            let key = fields.keys().choose(random).cloned().unwrap_or_default();
            let value = fields.get(&key).cloned().unwrap_or_default();
            fields.insert(mutated(&key, &other, random), value);
        }
        (2, Value::Object(fields)) => fields.extend(other.as_object().cloned().unwrap_or_default()),
        (0 | 1, Value::Array(items)) => items.extend(items.choose(random).cloned()),
        (2, Value::Array(items)) => items.push(other),
        (3, _) => *value = other,
        _ => {
            let odd = json!([
                null,
                true,
                0,
                -1,
                0.5,
                1e308,
                i32::MAX,
                i64::MAX,
                i64::MIN,
                u64::MAX,
                "",
                [],
                {},
                [null]
            ]);
            *value = odd[random.random_range(0..odd.as_array().map_or(1, Vec::len))].clone();
        }
    }
}
