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

/// A string, which is borrowed if possible, or an integer.
pub(crate) enum Scalar<'a> {
    Text(Cow<'a, str>),
    Integer(i64),
}

impl<'de> Deserialize<'de> for Scalar<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Scalars)
    }
}

struct Scalars;

impl<'de> Visitor<'de> for Scalars {
    type Value = Scalar<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or an integer")
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(Scalar::Text(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Scalar::Text(text.to_owned().into()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(Scalar::Integer(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        number.try_into().map(Scalar::Integer).map_err(E::custom)
    }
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
            let names = || self.names.iter();
            // Comparing exactly is much faster, and nearly always enough.
            let found = names().position(|name| *name == key);
            let folded = || names().position(|name| name.eq_ignore_ascii_case(&key));
            if let Some(at) = found.or_else(folded) {
                let in_field = |error| A::Error::custom(format!("{}: {error}", self.names[at]));
                self.values[at] = Some(map.next_value().map_err(in_field)?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(self.values)
    }
}
