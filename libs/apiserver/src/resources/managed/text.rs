//! Reads and writes stored managed fields as JSON text, without building trees.
//!
//! The objects of one controller have the same few field sets, so each thread remembers the latest
//! ones together with their text.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use muster_apimachinery::fieldpath::FieldSet;
use serde_json::value::RawValue;

use super::entries::{self, Entry, Managers};

/// The number of field sets that a thread remembers, and the size limit of their JSON in bytes.
const RECENT_SETS: usize = 16;
const MAX_RECENT_BYTES: usize = 4 << 10;

thread_local! {
    static RECENT: RefCell<VecDeque<(FieldSet, Rc<RawValue>)>> = const { RefCell::new(VecDeque::new()) };
}

fn parse_set(json: &RawValue) -> Option<FieldSet> {
    let known = RECENT.with_borrow(|recent| {
        let found = recent.iter().find(|(_, text)| text.get() == json.get());
        found.map(|(set, _)| set.clone())
    });
    known.or_else(|| FieldSet::from_json(&serde_json::from_str(json.get()).ok()?).ok())
}

fn encode_set(set: &FieldSet) -> Rc<RawValue> {
    RECENT.with_borrow_mut(|recent| {
        if let Some((_, json)) = recent.iter().find(|(known, _)| known == set) {
            return Rc::clone(json);
        }
        let json = serde_json::value::to_raw_value(&set.to_json());
        let json = Rc::<RawValue>::from(json.expect("a JSON tree serialises"));
        if json.get().len() <= MAX_RECENT_BYTES {
            recent.truncate(RECENT_SETS - 1);
            recent.push_front((set.clone(), Rc::clone(&json)));
        }
        json
    })
}

/// Like [`entries::read`].
pub(super) fn read(json: &[u8]) -> Option<Managers> {
    let entries: Vec<Entry<'_, &RawValue>> = serde_json::from_slice(json).ok()?;
    let entries = entries.into_iter();
    entries.map(|entry| entry.parse(parse_set)).collect()
}

/// Like [`entries::write`]. Returns `None` if there are no managers.
pub(super) fn write(managers: &Managers) -> Option<Bytes> {
    let entries = entries::list(managers, encode_set);
    let mut json = Vec::with_capacity(2048);
    serde_json::to_writer(&mut json, &entries).expect("entries serialise");
    (!entries.is_empty()).then(|| json.into())
}

/// Returns whether the same managers own the same fields.
pub(crate) fn differ_only_in_times(a: Option<&Bytes>, b: Option<&Bytes>) -> bool {
    let without_times = |json: Option<&Bytes>| {
        let mut managers = read(json?)?;
        for owned in managers.values_mut() {
            owned.time = None;
        }
        Some(managers)
    };
    a == b || without_times(a) == without_times(b)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn entry(manager: &str, time: &str, field: &str) -> Value {
        json!({"manager": manager, "operation": "Update", "apiVersion": "v1", "time": time,
            "fieldsType": "FieldsV1", "subresource": "status",
            "fieldsV1": {"f:list": {".": {}, r#"k:{"a":"\"b"}"#: {field: {}}}}})
    }

    #[test]
    fn text_and_trees_give_the_same_result() {
        // More sets than are remembered, each of them twice.
        for number in (0..4 * RECENT_SETS).map(|number| number / 2) {
            let list = json!([
                entry("a\"", "1", "f:same"),
                entry("b", "2", &format!("f:{number}"))
            ]);
            let managers = read(list.to_string().as_bytes()).unwrap();
            assert_eq!(Some(&managers), entries::read(&list).as_ref());
            assert_eq!(write(&managers).unwrap(), list.to_string());
        }
        assert_eq!(write(&Managers::new()), None);
        for invalid in ["{}", r#"[{"operation": "Update"}]"#] {
            assert_eq!(read(invalid.as_bytes()), None);
        }
    }

    #[test]
    fn times_are_no_difference() {
        let [first, later, other] = [("1", "f:a"), ("2", "f:a"), ("1", "f:b")]
            .map(|(time, field)| Bytes::from(json!([entry("a", time, field)]).to_string()));
        assert!(differ_only_in_times(Some(&first), Some(&later)));
        assert!(!differ_only_in_times(Some(&first), Some(&other)));
        assert!(!differ_only_in_times(Some(&first), None));
    }
}
