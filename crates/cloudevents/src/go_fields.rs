//! Reads the fields of an object as Go's JSON decoder does.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Returns the values of the fields with these names, in any case. Other fields are ignored, and
/// null counts as an empty object.
pub(crate) fn fields<'de, D, T, const N: usize>(
    deserializer: D,
    names: [&'static str; N],
) -> Result<[Option<T>; N], D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let values = [const { None }; N];
    deserializer.deserialize_any(Fields { names, values })
}

struct Fields<T, const N: usize> {
    names: [&'static str; N],
    values: [Option<T>; N],
}

#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, T: Deserialize<'de>, const N: usize> Visitor<'de> for Fields<T, N> {
    type Value = [Option<T>; N];

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(self.values)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self::Value, A::Error> {
        while let Some(Key(key)) = map.next_key()? {
            let mut names = self.names.iter();
            if let Some(at) = names.position(|name| name.eq_ignore_ascii_case(&key)) {
                let in_field = |error| A::Error::custom(format!("{}: {error}", self.names[at]));
                self.values[at] = Some(map.next_value().map_err(in_field)?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(self.values)
    }
}
