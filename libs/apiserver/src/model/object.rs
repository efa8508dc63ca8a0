//! Small accessors for Kubernetes objects held as JSON trees.

use jiff::Timestamp;
use serde_json::{Map, Value};

/// Maximum nesting of a stored object. Readers parse up to 127 levels, including the list or event
/// around it.
pub(crate) const MAX_DEPTH: usize = 100;

/// The size as JSON up to which clients can grow an object. It leaves room for a mirrored work of
/// 4 MiB, a status as large as a request, and metadata.
pub(crate) const MAX_BYTES: usize = 8 << 20;

/// The finalizer that holds an owner until its dependents no longer refer to it.
pub(crate) const ORPHAN: &str = "orphan";
/// The finalizer that holds an owner until its blocking dependents are deleted.
pub(crate) const FOREGROUND: &str = "foregroundDeletion";
/// The field of the metadata that records who owns which field.
pub(crate) const MANAGED_FIELDS: &str = "managedFields";

/// Reads JSON as Go does: an absent value is the zero value of its type.
pub(crate) trait Json {
    fn text(&self) -> &str;
    fn integer(&self) -> i64;
    fn items(&self) -> &[Value];
    fn entries(&self) -> impl Iterator<Item = (&String, &Value)>;
    /// Follows a path such as `spec.replicas`.
    fn at(&self, path: &str) -> &Value;
    /// Returns the items of a field, for modification.
    fn items_mut(&mut self, field: &str) -> &mut [Value];
    /// Removes a field and returns its value.
    fn remove(&mut self, field: &str) -> Value;
    /// Sets a field, or removes it if `value` is null.
    fn set(&mut self, field: &str, value: impl Into<Value>);
    /// Sets a field unless it has a value.
    fn set_default(&mut self, field: &str, value: impl Into<Value>);
    /// Appends to the list in a field, unless it has the item.
    fn add_item(&mut self, field: &str, item: impl Into<Value>);
    /// Filters the list in a field, and removes the field if nothing is left.
    fn retain_items(&mut self, field: &str, keep: impl FnMut(&Value) -> bool);
}

impl Json for Value {
    fn text(&self) -> &str {
        self.as_str().unwrap_or_default()
    }

    fn integer(&self) -> i64 {
        self.as_i64().unwrap_or_default()
    }

    fn items(&self) -> &[Value] {
        self.as_array().map_or(&[], Vec::as_slice)
    }

    fn entries(&self) -> impl Iterator<Item = (&String, &Self)> {
        self.as_object().into_iter().flatten()
    }

    fn at(&self, path: &str) -> &Value {
        path.split('.').fold(self, |value, field| &value[field])
    }

    fn items_mut(&mut self, field: &str) -> &mut [Value] {
        self.get_mut(field)
            .and_then(Self::as_array_mut)
            .map_or(&mut [], Vec::as_mut_slice)
    }

    fn remove(&mut self, field: &str) -> Value {
        self.as_object_mut()
            .and_then(|fields| fields.remove(field))
            .unwrap_or_default()
    }

    fn set(&mut self, field: &str, value: impl Into<Self>) {
        match value.into() {
            Self::Null => drop(self.remove(field)),
            value => drop(as_object_mut(self).insert(field.to_owned(), value)),
        }
    }

    fn set_default(&mut self, field: &str, value: impl Into<Self>) {
        if self[field].is_null() {
            self.set(field, value);
        }
    }

    fn add_item(&mut self, field: &str, item: impl Into<Self>) {
        let item = item.into();
        match self.get_mut(field) {
            Some(Self::Array(items)) if items.contains(&item) => {}
            Some(Self::Array(items)) => items.push(item),
            _ => self.set(field, vec![item]),
        }
    }

    fn retain_items(&mut self, field: &str, keep: impl FnMut(&Self) -> bool) {
        if let Self::Array(mut items) = self.remove(field) {
            items.retain(keep);
            self.set(field, Some(items).filter(|items| !items.is_empty()));
        }
    }
}

/// Returns whether a value is null, false, 0 or the empty string.
pub(crate) fn is_zero(value: &Value) -> bool {
    value.is_null() || value == false || value == 0 || value == ""
}

/// Returns whether two maps differ at most in the `skipped` fields.
pub(crate) fn equal_except(a: &Value, b: &Value, skipped: &[&str]) -> bool {
    let is_kept = |(field, _): &(&String, &Value)| !skipped.contains(&field.as_str());
    a.entries().filter(is_kept).eq(b.entries().filter(is_kept))
}

/// How many levels of lists and maps a value has, which the parser or [`MAX_DEPTH`] bounds.
pub(crate) fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or_default(),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or_default(),
        _ => 0,
    }
}

/// The size of a value as JSON, in bytes. Does not allocate.
pub(crate) fn size(value: &Value) -> usize {
    size_within(value, usize::MAX).unwrap_or(usize::MAX)
}

/// An upper bound of [`size`] that is several times faster to compute.
pub(crate) fn size_bound(value: &Value) -> usize {
    /// Quotes and a separator, and at worst an escape of six bytes for each byte.
    fn text(text: &str) -> usize {
        3 + 6 * text.len()
    }
    match value {
        Value::String(string) => text(string),
        Value::Array(items) => 3 + items.iter().map(size_bound).sum::<usize>(),
        Value::Object(fields) => {
            let field = |(name, value): (&String, _)| text(name) + size_bound(value);
            3 + fields.iter().map(field).sum::<usize>()
        }
        // The longest number has 24 characters.
        _ => 25,
    }
}

/// Like [`size`], but stops counting and returns `None` beyond `limit`.
pub(crate) fn size_within(value: &Value, limit: usize) -> Option<usize> {
    struct Counter {
        left: usize,
    }
    impl std::io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            match self.left.checked_sub(bytes.len()) {
                Some(left) => {
                    self.left = left;
                    Ok(bytes.len())
                }
                None => Err(std::io::ErrorKind::FileTooLarge.into()),
            }
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter { left: limit };
    serde_json::to_writer(&mut counter, value).ok()?;
    Some(limit - counter.left)
}

/// The object's `metadata`, made an object if it is not one.
pub(crate) fn metadata_mut(object: &mut Value) -> &mut Map<String, Value> {
    if object.get("metadata").is_none() {
        as_object_mut(object).insert("metadata".to_owned(), Value::Null);
    }
    as_object_mut(object.get_mut("metadata").expect("it was added above"))
}

/// The value as a map; anything else is replaced by an empty one.
pub(crate) fn as_object_mut(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("made an object above")
}

/// A string field of `metadata`, empty when absent.
pub(crate) fn meta_str<'a>(object: &'a Value, field: &str) -> &'a str {
    object
        .get("metadata")
        .and_then(|m| m.get(field))
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Sets a field of `metadata`, or removes it when the value is null.
pub(crate) fn set_meta(object: &mut Value, field: &str, value: Value) {
    let metadata = metadata_mut(object);
    if value.is_null() {
        metadata.remove(field);
    } else {
        metadata.insert(field.to_owned(), value);
    }
}

/// `metadata.generation`, 0 when absent.
pub(crate) fn generation(object: &Value) -> i64 {
    object["metadata"]["generation"].integer()
}

/// `metadata.finalizers`, empty when absent.
pub(crate) fn finalizers(object: &Value) -> Vec<&str> {
    object["metadata"]["finalizers"]
        .items()
        .iter()
        .map(Json::text)
        .collect()
}

/// Returns whether a deletion was asked for.
pub(crate) fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Now, as `metav1.Time` spells it: RFC 3339 in whole seconds.
pub(crate) fn now() -> String {
    time_text(Timestamp::now())
}

/// A time as `metav1.Time` spells it.
pub(crate) fn time_text(time: Timestamp) -> String {
    format!("{time:.0}")
}

/// A random UUID (version 4), as object uids are.
pub(crate) fn new_uid() -> String {
    let mut bytes: [u8; 16] = rand::random();
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let hex = hex::encode(bytes);
    format!(
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    )
}

/// Five characters without vowels or ambiguous digits, as `generateName` appends.
pub(crate) fn name_suffix() -> String {
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    (0..5)
        .map(|_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]))
        .collect()
}

/// Longest prefix that leaves room for the suffix within a 63-byte name.
const MAX_GENERATED_PREFIX_BYTES: usize = 58;

/// A name from `generateName`.
pub(crate) fn generate_name(prefix: &str) -> String {
    let mut cut = prefix.len().min(MAX_GENERATED_PREFIX_BYTES);
    while !prefix.is_char_boundary(cut) {
        cut -= 1;
    }
    format!("{}{}", &prefix[..cut], name_suffix())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn generated_names_are_cut_at_58_bytes_and_end_in_5_characters() {
        let name = generate_name(&"a".repeat(80));
        assert_eq!(name.len(), 63);
        assert!(name.starts_with(&"a".repeat(58)));
        assert_eq!(generate_name("web-").len(), 9);
        assert!(generate_name(&"ä".repeat(40)).len() <= 63);
    }

    #[test]
    fn the_size_bound_holds_for_escapes_and_long_numbers() {
        for value in [
            json!({"\u{1}": "\u{2}\u{3}"}),
            json!([f64::MIN, -f64::MIN_POSITIVE, i64::MIN]),
            json!([[], {}, ""]),
        ] {
            assert!(size_bound(&value) >= size(&value), "{value}");
        }
    }

    #[test]
    fn uids_are_version_4_uuids() {
        let uid = new_uid();
        assert_eq!(uid.len(), 36);
        assert_eq!(uid.as_bytes()[14], b'4');
        assert_ne!(uid, new_uid());
    }

    #[test]
    fn setting_metadata_to_null_removes_the_field() {
        let mut object = json!({"metadata": {"uid": "a"}});
        set_meta(&mut object, "uid", Value::Null);
        assert_eq!(object, json!({"metadata": {}}));
    }
}
