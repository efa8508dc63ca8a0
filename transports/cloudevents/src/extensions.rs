//! The extension attributes of an event.

use std::collections::BTreeMap;
use std::fmt;

/// The prefix of an attribute's name in a message.
pub(crate) const PREFIX: &str = "ce-";

/// Extensions by lowercase name.
///
/// They are stored as the properties of a message, so converting to and from one copies nothing. If
/// a received name is repeated, its last value counts.
#[derive(Clone, Default)]
pub struct Extensions(Vec<(String, String)>);

impl Extensions {
    /// Takes over properties whose names all start with [`PREFIX`].
    pub(crate) const fn from_properties(properties: Vec<(String, String)>) -> Self {
        Self(properties)
    }

    /// Returns one property per extension, ordered by name.
    pub(crate) fn into_properties(mut self) -> Vec<(String, String)> {
        self.0.reverse();
        self.0.sort_by(|(a, _), (b, _)| a.cmp(b));
        self.0.dedup_by(|(a, _), (b, _)| a == b);
        self.0
    }

    /// Returns the value of an extension.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().rfind(|(key, _)| is_named(key, name))?;
        Some(value)
    }

    /// Sets an extension.
    pub fn insert(&mut self, name: &str, value: impl Into<String>) {
        match self.0.iter_mut().rfind(|(key, _)| is_named(key, name)) {
            Some((_, known)) => *known = value.into(),
            None => self.0.push(([PREFIX, name].concat(), value.into())),
        }
    }

    /// Removes an extension and returns its value.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        let removed = self.0.extract_if(.., |(key, _)| is_named(key, name));
        removed.last().map(|(_, value)| value)
    }

    /// Returns all values by name.
    pub fn to_map(&self) -> BTreeMap<&str, &str> {
        let mut map = BTreeMap::new();
        for (key, value) in &self.0 {
            map.insert(&key[PREFIX.len()..], value.as_str());
        }
        map
    }
}

fn is_named(key: &str, name: &str) -> bool {
    key.as_bytes()[PREFIX.len()..] == *name.as_bytes()
}

/// Ignores the order.
impl PartialEq for Extensions {
    fn eq(&self, other: &Self) -> bool {
        self.to_map() == other.to_map()
    }
}

impl Eq for Extensions {}

impl fmt::Debug for Extensions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_map().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn extensions_behave_like_a_map(
            received in vec(("[ab]{0,2}", "[0-9]"), 0..8),
            changes in vec(("[ab]{0,2}", option::of("[0-9]")), 0..4),
        ) {
            let property = |(name, value): (String, String)| (format!("{PREFIX}{name}"), value);
            let mut map = BTreeMap::new();
            map.extend(received.clone());
            let mut extensions = Extensions(received.into_iter().map(property).collect());
            for (name, value) in changes {
                prop_assert_eq!(extensions.get(&name), map.get(&name).map(String::as_str));
                if let Some(value) = value {
                    extensions.insert(&name, &value);
                    map.insert(name, value);
                } else {
                    prop_assert_eq!(extensions.remove(&name), map.remove(&name));
                }
            }
            let expected: Vec<_> = map.into_iter().map(property).collect();
            prop_assert_eq!(&extensions, &Extensions(expected.clone()));
            prop_assert_eq!(extensions.into_properties(), expected);
        }
    }
}
