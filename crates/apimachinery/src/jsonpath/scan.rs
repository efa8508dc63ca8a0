//! Evaluates simple paths without allocating: in one pass over JSON text, or in a decoded object.
//!
//! A simple path consists of field names and at most one filter like `[?(@.type=="Ready")]`. The
//! scan gives up on whatever is not the common case: a result that is not a single scalar, a string
//! with escapes, or anything that [`JsonPath::eval`] would report as an error.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::JsonPath;
use super::ast::{Part, Step, equality};

/// Maximum number of paths in one scan.
pub const MAX_SCANNED_PATHS: usize = 16;
/// Longer texts could exhaust the visit budget of [`JsonPath::eval`], which a scan does not count.
const MAX_BYTES: usize = 32 << 10;

/// Longer lists are left to [`JsonPath::eval`], which stops when its budget is spent.
const MAX_LOOKED_UP_ITEMS: usize = 32;

/// The result of a simple path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar<'a> {
    /// The path found nothing, or null.
    Missing,
    /// A boolean.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A string.
    Text(&'a str),
}

/// The result of each path, or `None` if the scan has not reached its end.
type Results<'a> = [Option<Scalar<'a>>; MAX_SCANNED_PATHS];

/// Returns the result of each path, in order. Returns `None` if the caller has to decode the text
/// and use [`JsonPath::eval`] instead.
pub fn scan<'a, 'p>(
    json: &'a str,
    paths: impl IntoIterator<Item = &'p JsonPath>,
) -> Option<[Scalar<'a>; MAX_SCANNED_PATHS]> {
    if json.len() > MAX_BYTES {
        return None;
    }
    let (mut steps, mut active) = ([&[][..]; MAX_SCANNED_PATHS], Paths(0));
    for (index, path) in paths.into_iter().enumerate() {
        *steps.get_mut(index)? = simple_steps(path)?;
        active.0 |= 1 << index;
    }
    let mut results = [None; MAX_SCANNED_PATHS];
    let root = Node {
        steps: &steps,
        depth: 0,
        active,
        is_item: false,
        results: &mut results,
    };
    root.deserialize(&mut serde_json::Deserializer::from_str(json))
        .ok()?;
    Some(results.map(|result| result.unwrap_or(Scalar::Missing)))
}

/// Evaluates simple paths in a decoded object.
#[derive(Debug)]
pub struct Lookup<'a> {
    object: &'a Value,
    /// The top-level field of the previous path, and its value. Most paths start with `status`.
    previous: Option<(&'a str, &'a Value)>,
}

impl<'a> Lookup<'a> {
    /// Starts with this object.
    pub const fn new(object: &'a Value) -> Self {
        Self {
            object,
            previous: None,
        }
    }

    /// A shortcut for [`JsonPath::eval_within`] where the path is simple and finds at most one
    /// scalar, as for [`scan()`]. Returns `None` in all other cases.
    #[inline]
    pub fn find(&mut self, path: &JsonPath, visits: &mut usize) -> Option<Scalar<'a>> {
        if *visits == 0 {
            return None;
        }
        let steps = simple_steps(path)?;
        let (found, items) = match steps {
            [Step::Field(name), rest @ ..] => follow(rest, self.field(name))?,
            _ => follow(steps, self.object)?,
        };
        *visits = visits.checked_sub(steps.len() + items)?;
        Some(found)
    }

    #[inline]
    fn field(&mut self, name: &str) -> &'a Value {
        if self.previous.is_none_or(|(previous, _)| previous != name) {
            let fields = self.object.as_object();
            let found = fields.and_then(|fields| fields.get_key_value(name));
            self.previous = found.map(|(name, value)| (name.as_str(), value));
        }
        self.previous.map_or(&Value::Null, |(_, value)| value)
    }
}

/// Returns the result of simple steps, and the number of list items visited. Returns `None` if the
/// caller has to use [`JsonPath::eval`] instead.
fn follow<'a>(steps: &[Step], mut value: &'a Value) -> Option<(Scalar<'a>, usize)> {
    let mut visits = 0;
    for step in steps {
        value = match (step, value) {
            (Step::Field(name), _) => &value[name],
            (_, Value::Array(items)) if items.len() <= MAX_LOOKED_UP_ITEMS => {
                visits += items.len();
                only_match(items, equality(step)?)?
            }
            (_, Value::Null) => value,
            _ => return None,
        };
    }
    let scalar = match value {
        Value::Null => Scalar::Missing,
        Value::Bool(value) => Scalar::Boolean(*value),
        Value::Number(number) => Scalar::Integer(number.as_i64()?),
        Value::String(text) => Scalar::Text(text),
        Value::Array(_) | Value::Object(_) => return None,
    };
    Some((scalar, visits))
}

/// Returns the item whose `field` is `text`, or null. Gives up if there are several, or if a field
/// is not a string.
fn only_match<'a>(items: &'a [Value], (field, text): (&str, &str)) -> Option<&'a Value> {
    let mut found = &Value::Null;
    for item in items {
        match &item[field] {
            Value::String(own) if own != text => {}
            Value::String(_) if found.is_null() => found = item,
            Value::Null => {}
            _ => return None,
        }
    }
    Some(found)
}

fn simple_steps(path: &JsonPath) -> Option<&[Step]> {
    match &path.parts[..] {
        [Part::Action(steps)] if path.is_simple => Some(steps),
        _ => None,
    }
}

/// A set of paths, as one bit each.
#[derive(Clone, Copy)]
struct Paths(u16);

impl Paths {
    fn iter(self) -> impl Iterator<Item = usize> {
        let rests = std::iter::successors(Some(self.0), |rest| Some(rest & rest.wrapping_sub(1)));
        let rests = rests.take_while(|rest| *rest != 0);
        rests.map(|rest| rest.trailing_zeros() as usize)
    }

    fn filter(self, keep: impl Fn(usize) -> bool) -> Self {
        let kept = self.iter().filter(|path| keep(*path));
        Self(kept.fold(0, |bits, path| bits | 1 << path))
    }

    const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// A value that the `active` paths reach after `depth` steps. Visiting it returns those whose filter
/// it passes.
struct Node<'s, 'a> {
    steps: &'s [&'s [Step]; MAX_SCANNED_PATHS],
    depth: usize,
    active: Paths,
    /// Whether the previous step was a filter.
    is_item: bool,
    results: &'s mut Results<'a>,
}

fn give_up<E: Error>() -> E {
    E::custom("not a simple case")
}

impl<'s, 'a> Node<'s, 'a> {
    fn step(&self, path: usize) -> Option<&'s Step> {
        self.steps[path].get(self.depth)
    }

    fn filter_of(&self, path: usize) -> Option<(&'s str, &'s str)> {
        equality(self.steps[path].get(self.depth.checked_sub(1)?)?)
    }

    fn scalar<E: Error>(self, value: Scalar<'a>) -> Result<Paths, E> {
        for path in self.active.iter() {
            match self.step(path) {
                None => self.results[path] = Some(value),
                Some(Step::Filter { .. }) if value != Scalar::Missing => return Err(give_up()),
                Some(_) => {}
            }
        }
        Ok(Paths(0))
    }
}

impl<'a> DeserializeSeed<'a> for Node<'_, 'a> {
    type Value = Paths;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Paths, D::Error> {
        if self.active.is_empty() {
            return deserializer
                .deserialize_ignored_any(IgnoredAny)
                .map(|_| Paths(0));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Node<'_, 'a> {
    type Value = Paths;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simple value")
    }

    fn visit_unit<E: Error>(self) -> Result<Paths, E> {
        self.scalar(Scalar::Missing)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Paths, E> {
        self.scalar(Scalar::Boolean(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Paths, E> {
        self.scalar(Scalar::Integer(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Paths, E> {
        self.visit_i64(value.try_into().map_err(|_| give_up::<E>())?)
    }

    fn visit_borrowed_str<E: Error>(self, value: &'a str) -> Result<Paths, E> {
        self.scalar(Scalar::Text(value))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Paths, A::Error> {
        // Most keys are of no interest, and most of those have another length than any that is.
        let length_bit = |name: &str| 1_u64 << (name.len() % 64);
        let filters = if self.is_item { self.active } else { Paths(0) };
        let mut lengths = 0;
        for path in self.active.iter() {
            let Some(Step::Field(name)) = self.step(path) else {
                return Err(give_up());
            };
            lengths |= length_bit(name);
        }
        for (name, _) in filters.iter().filter_map(|path| self.filter_of(path)) {
            lengths |= length_bit(name);
        }
        let (mut entered, mut passed) = (0, Paths(0));
        while let Some(key) = map.next_key::<&str>()? {
            if lengths & length_bit(key) == 0 {
                map.next_value::<IgnoredAny>()?;
                continue;
            }
            let is_next = |path| matches!(self.step(path), Some(Step::Field(name)) if name == key);
            let is_compared = |path| self.filter_of(path).is_some_and(|(name, _)| name == key);
            let below = self.active.filter(is_next);
            let compared = filters.filter(is_compared);
            // A repeated key, or one that is both compared and read.
            if entered & below.0 != 0 || !compared.is_empty() && !below.is_empty() {
                return Err(give_up());
            }
            entered |= below.0;
            if compared.is_empty() {
                map.next_value_seed(Node {
                    depth: self.depth + 1,
                    active: below,
                    is_item: false,
                    results: &mut *self.results,
                    ..self
                })?;
            } else {
                let value = map.next_value::<Option<&str>>()?;
                let equal = compared.filter(|path| self.filter_of(path).unzip().1 == value);
                passed.0 = passed.0 & !compared.0 | equal.0;
            }
        }
        Ok(passed)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<Paths, A::Error> {
        if self.active.iter().any(|path| self.step(path).is_none()) {
            return Err(give_up());
        }
        let is_filter = |path| matches!(self.step(path), Some(Step::Filter { .. }));
        let active = self.active.filter(is_filter);
        loop {
            let mut in_item = [None; MAX_SCANNED_PATHS];
            let item = Node {
                depth: self.depth + 1,
                active,
                is_item: true,
                results: &mut in_item,
                ..self
            };
            let Some(passed) = items.next_element_seed(item)? else {
                return Ok(Paths(0));
            };
            for path in passed.iter() {
                match (self.results[path], in_item[path]) {
                    (Some(_), Some(_)) => return Err(give_up()),
                    (earlier, found) => self.results[path] = earlier.or(found),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn scanned(json: &str, path: &str) -> Option<Value> {
        let path = JsonPath::parse(path).unwrap();
        let found = value_of(scan(json, [&path])?[0]);
        let object = serde_json::from_str(json).unwrap_or_default();
        let looked_up = Lookup::new(&object).find(&path, &mut 1_000).map(value_of);
        assert_eq!(looked_up.as_ref(), Some(&found));
        Some(found)
    }

    #[test]
    fn a_lookup_follows_each_path_from_its_own_first_field() {
        let object = json!({"a": {"x": 1}, "b": {"x": 2}});
        let mut lookup = Lookup::new(&object);
        let found = [".a.x", ".a.x", ".b.x", ".c.x", ".a.x"].map(|path| {
            let path = JsonPath::parse(path).unwrap();
            value_of(lookup.find(&path, &mut 10).unwrap())
        });
        assert_eq!(json!(found), json!([1, 1, 2, null, 1]));
    }

    fn value_of(scalar: Scalar<'_>) -> Value {
        match scalar {
            Scalar::Missing => Value::Null,
            Scalar::Boolean(value) => value.into(),
            Scalar::Integer(value) => value.into(),
            Scalar::Text(value) => value.into(),
        }
    }

    #[test]
    fn the_common_cases_are_scanned() {
        let json = r#"{"a": {"n": 3, "l": [{"s": "no", "t": "x"}, {"s": "yes", "t": "y"}]}}"#;
        assert_eq!(scanned(json, ".a.n"), Some(json!(3)));
        assert_eq!(scanned(json, ".a.other"), Some(Value::Null));
        assert_eq!(scanned(json, r#".a.l[?(@.t=="y")].s"#), Some(json!("yes")));
    }

    #[test]
    fn other_cases_are_left_to_the_evaluator() {
        for (json, path) in [
            (r#"{"a": [1]}"#, ".a[0]"),
            (r#"{"a": "\n"}"#, ".a"),
            (r#"{"a": 9223372036854775808}"#, ".a"),
            (r#"{"a": {"b": 1}, "a": {}}"#, ".a.b"),
        ] {
            assert_eq!(scanned(json, path), None, "{json}");
        }
        let path = JsonPath::parse(".a").unwrap();
        assert_eq!(scan("{}", [&path; MAX_SCANNED_PATHS + 1]), None);
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let leaves = json!([null, true, 1, -1, 0.5, "x", "x", "x", "y"]);
        let leaf = prop::sample::select(leaves.as_array().unwrap().clone());
        leaf.prop_recursive(3, 24, 3, |inner| {
            let object = prop::collection::btree_map("[ab]", inner.clone(), 0..3);
            let object = object.prop_map(Value::from_iter).boxed();
            prop_oneof![
                object.clone(),
                prop::collection::vec(prop_oneof![4 => object, 1 => inner], 0..3)
                    .prop_map(Value::from),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3000))]

        #[test]
        fn a_scan_agrees_with_the_evaluator(
            value in any_value(),
            paths in prop::collection::vec(r#"\.a(\[\?\(@\.[ab]=="[xy]"\)\])?(\.[ab]){1,2}"#, 1..3),
        ) {
            let object = json!({"a": value});
            let text = object.to_string();
            let paths: Vec<_> = paths.iter().map(|path| JsonPath::parse(path).unwrap()).collect();
            let scanned = paths.iter().zip(scan(&text, &paths).into_iter().flatten());
            let mut lookup = Lookup::new(&object);
            let looked_up = paths.iter().filter_map(|path| Some((path, lookup.find(path, &mut 1_000)?)));
            for (path, result) in scanned.chain(looked_up) {
                let found = path.eval(&object).unwrap();
                prop_assert!(found[0].len() <= 1);
                let expected = found[0].first().map_or(&Value::Null, |found| found.value());
                prop_assert_eq!(&value_of(result), expected);
            }
        }
    }
}
