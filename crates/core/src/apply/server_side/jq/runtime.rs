//! The native functions available to an expression, and the step budget they charge.

use std::cell::Cell;

use jaq_core::box_iter::box_once;
use jaq_core::data::{DataT, HasLut};
use jaq_core::native::{Fun, bome, run, unary, v};
use jaq_core::{Error, Lut, Native, ValR, ValT as _};
use jaq_json::{Num, Val};
use jaq_std::ValT as _;

/// Steps of one evaluation: some tenths of a second, and several times what an expression over a
/// large object takes.
pub(super) const STEPS: u64 = 500_000;

/// Largest value that is put together: bytes of texts, and 16 for each value.
const MAX_SIZE: u64 = 2 << 20;

/// Deepest value that is put together. serde_json reads objects half as deep.
const MAX_DEPTH: usize = 256;

/// Bytes that are as much work as a step.
const BYTES_A_STEP: u64 = 64;

/// Bounds a compiled regular expression, in bytes.
const MAX_REGEX_BYTES: usize = 256 << 10;

/// Names that no user can write.
pub(super) const TICK: &str = "!tick";
pub(super) const MEASURE: &str = "!measure";
pub(super) const NO_LIST: &str = "!no_list";
pub(super) const COST: &str = "!cost";
pub(super) const COST_OF_LIST: &str = "!cost_of_list";
pub(super) const COST_TO_COMPARE: &str = "!cost_to_compare";

/// Native functions taken from the interpreter's libraries; `range`, `contains` and `indices` are
/// not among them, see above.
const FUNCTIONS: [&str; 30] = [
    "error_empty",
    "path",
    "path_value",
    "keys_unsorted",
    "key_values",
    "first",
    "last",
    "limit",
    "skip",
    "floor",
    "round",
    "ceil",
    "utf8bytelength",
    "ascii_downcase",
    "ascii_upcase",
    "reverse",
    "sort",
    "sort_by",
    "group_by",
    "min_by_or_empty",
    "max_by_or_empty",
    "startswith",
    "endswith",
    "ltrimstr",
    "rtrimstr",
    "trim",
    "ltrim",
    "rtrim",
    "tojson",
    "length",
];

/// What the interpreter works on: JSON values, and a budget.
pub(super) struct Paths;

#[derive(Clone, Copy)]
pub(super) struct Run<'a> {
    pub(super) lut: &'a Lut<Paths>,
    pub(super) budget: &'a Cell<u64>,
}

impl DataT for Paths {
    type V<'a> = Val;
    type Data<'a> = Run<'a>;
}

impl<'a> HasLut<'a, Paths> for Run<'a> {
    fn lut(&self) -> &'a Lut<Paths> {
        self.lut
    }
}

/// All functions that an expression can use.
pub(super) fn functions() -> impl Iterator<Item = Fun<Paths>> {
    let libraries = jaq_core::funs()
        .chain(jaq_std::base_funs())
        .chain(jaq_json::funs())
        .filter_map(|(name, args, function)| match name {
            "contains" => Some(("_contains", args, function)),
            "indices" => Some(("_indices", args, function)),
            "has" => Some((name, args, function)),
            _ => FUNCTIONS.contains(&name).then_some((name, args, function)),
        });
    libraries.chain(own_functions())
}

fn own_functions() -> Vec<Fun<Paths>> {
    let through = |name, check: Native<Paths>| (name, v(0), check);
    vec![
        through(
            TICK,
            Native::new(|cv| bome(spend(*cv.0.data(), 1).map(|()| cv.1)))
                .with_paths(|cv| {
                    let spent = spend(*cv.0.data(), 1);
                    box_once(spent.map(|()| cv.1).map_err(Into::into))
                })
                .with_update(|cv, update| match spend(*cv.0.data(), 1) {
                    Ok(()) => update(cv.1),
                    Err(error) => bome(Err(error)),
                }),
        ),
        through(
            COST_OF_LIST,
            Native::new(|cv| bome(spend(*cv.0.data(), cost_of_list(&cv.1)).map(|()| cv.1)))
                .with_paths(|cv| {
                    let spent = spend(*cv.0.data(), cost_of_list(&cv.1.0));
                    box_once(spent.map(|()| cv.1).map_err(Into::into))
                }),
        ),
        through(
            COST,
            Native::new(|cv| bome(spend(*cv.0.data(), cost(&cv.1)).map(|()| cv.1))),
        ),
        run((COST_TO_COMPARE, v(1), |cv| {
            let data = *cv.0.data();
            unary(cv, move |left, right| {
                spend(data, cost_to_compare(&left, &right))?;
                Ok(left)
            })
        })),
        through(
            MEASURE,
            Native::new(|cv| bome(measure(*cv.0.data(), &cv.1).map(|_| cv.1))),
        ),
        through(
            NO_LIST,
            Native::new(|cv| {
                bome(match cv.1 {
                    Val::Arr(_) => Err(fail("cannot use a list as an index")),
                    other => spend(*cv.0.data(), cost(&other)).map(|()| other),
                })
            }),
        ),
        run(("_both", v(1), |cv| {
            let data = *cv.0.data();
            unary(cv, move |left, right| {
                let (a, b) = (measure(data, &left)?, measure(data, &right)?);
                spend(data, (a / 16).saturating_mul(b / 16) / 8)?;
                Ok(left)
            })
        })),
        run(("tonumber", v(0), |cv| bome(to_number(cv.1)))),
        run(("test", v(2), |mut cv| {
            let flags = cv.0.pop_var();
            let pattern = cv.0.pop_var();
            let data = *cv.0.data();
            bome(matches(data, &cv.1, &pattern, &flags))
        })),
    ]
}

fn fail(text: &str) -> Error<Val> {
    Error::new(Val::from(text.to_owned()))
}

fn spend(run: Run<'_>, steps: u64) -> Result<(), Error<Val>> {
    if muster_watchdog::is_cancelled() {
        run.budget.set(0);
    }
    let left = run.budget.get().saturating_sub(steps);
    run.budget.set(left);
    if left == 0 {
        return Err(fail("too many steps"));
    }
    Ok(())
}

/// The size of a value. Stops where it is too large: shared parts may make it far larger than
/// the memory it takes.
fn measure(run: Run<'_>, value: &Val) -> Result<u64, Error<Val>> {
    let mut walk = Walk::of(value);
    while walk.step() {
        if walk.size > MAX_SIZE || walk.depth > MAX_DEPTH {
            return Err(fail("value is too large"));
        }
    }
    spend(run, walk.size / BYTES_A_STEP + 1)?;
    Ok(walk.size)
}

/// Steps to visit all of a value; one that is small costs nothing beside the step of its own.
fn cost(value: &Val) -> u64 {
    let mut walk = Walk::of(value);
    while walk.size / BYTES_A_STEP < STEPS && walk.step() {}
    walk.size / BYTES_A_STEP
}

/// Steps to visit both of two values side by side until one comes to its end.
fn cost_to_compare(left: &Val, right: &Val) -> u64 {
    let (mut left, mut right) = (Walk::of(left), Walk::of(right));
    while left.size / BYTES_A_STEP < STEPS && left.step() && right.step() {}
    left.size.min(right.size) / BYTES_A_STEP
}

/// Steps to copy a list or an object, which are lists of references.
fn cost_of_list(value: &Val) -> u64 {
    let length = match value {
        Val::Arr(items) => items.len(),
        Val::Obj(entries) => entries.len(),
        _ => 0,
    };
    length as u64 * 16 / BYTES_A_STEP
}

/// Goes through a value part by part.
struct Walk<'v> {
    open: Vec<(&'v Val, usize)>,
    size: u64,
    depth: usize,
}

impl<'v> Walk<'v> {
    fn of(value: &'v Val) -> Self {
        Self {
            open: vec![(value, 0)],
            size: 0,
            depth: 0,
        }
    }

    /// Visits the next part, if there is one.
    fn step(&mut self) -> bool {
        let Some((value, depth)) = self.open.pop() else {
            return false;
        };
        self.depth = depth;
        self.size += 16;
        match value {
            Val::TStr(text) | Val::BStr(text) => self.size += text.len() as u64,
            Val::Num(Num::BigInt(integer)) => self.size += integer.bits() / 8,
            Val::Num(Num::Dec(digits)) => self.size += digits.len() as u64,
            Val::Arr(items) => self.open.extend(items.iter().map(|item| (item, depth + 1))),
            Val::Obj(entries) => {
                for (key, item) in entries.iter() {
                    self.open.extend([(key, depth + 1), (item, depth + 1)]);
                }
            }
            Val::Null | Val::Bool(_) | Val::Num(_) => {}
        }
        true
    }
}

fn to_number(value: Val) -> ValR<Val> {
    match &value {
        Val::Num(_) => Ok(value),
        _ => match value.as_utf8_bytes().map(str::from_utf8) {
            Some(Ok(text)) if text.parse::<f64>().is_ok() => Val::from_num(text),
            _ => Err(fail("cannot parse as number")),
        },
    }
}

/// Whether a text matches a regular expression; it takes linear time.
fn matches(run: Run<'_>, text: &Val, pattern: &Val, flags: &Val) -> ValR<Val> {
    let string = |value: &'_ Val| match value.as_utf8_bytes().map(str::from_utf8) {
        Some(Ok(text)) => Ok(text.to_owned()),
        _ => Err(fail("test needs texts")),
    };
    let (text, pattern) = (string(text)?, string(pattern)?);
    let mut builder = regex::RegexBuilder::new(&pattern);
    builder.size_limit(MAX_REGEX_BYTES);
    for flag in string(flags)?.chars() {
        match flag {
            'i' => builder.case_insensitive(true),
            'x' => builder.ignore_whitespace(true),
            's' => builder.dot_matches_new_line(true),
            'g' => &mut builder,
            _ => return Err(fail("test knows the flags i, x, s and g")),
        };
    }
    // Compiling is the larger part; it stops at its size limit.
    spend(run, 500 + text.len() as u64)?;
    let regex = builder
        .build()
        .map_err(|error| fail(&format!("bad regular expression: {error}")))?;
    Ok(Val::from(regex.is_match(&text)))
}
