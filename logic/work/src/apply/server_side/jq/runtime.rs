//! The native functions available to an expression, and the step budget they charge.

use std::cell::Cell;

use jaq_core::box_iter::box_once;
use jaq_core::data::{DataT, HasLut};
use jaq_core::native::{Fun, bome, run, unary, v};
use jaq_core::{Error, Lut, Native, ValR, ValT as _};
use jaq_json::{Num, Val};
use jaq_std::ValT as _;

/// Step budget of one evaluation. It lasts a few tenths of a second, and is several times what an
/// expression needs on a large object.
pub(super) const MAX_STEPS: u64 = 500_000;

/// Maximum size of a constructed value: the bytes of its strings plus 16 per value.
const MAX_SIZE: u64 = 2 << 20;

/// Maximum depth of a constructed value, twice the limit of serde_json.
const MAX_DEPTH: usize = 256;

/// Number of bytes that cost one step.
const BYTES_PER_STEP: u64 = 64;

/// Maximum size of a compiled regular expression.
const MAX_REGEX_BYTES: usize = 256 << 10;

/// Names of the instrumentation functions. Users cannot spell them.
pub(super) const TICK: &str = "!tick";
pub(super) const MEASURE: &str = "!measure";
pub(super) const NO_LIST: &str = "!no_list";
pub(super) const COST: &str = "!cost";
pub(super) const COST_OF_LIST: &str = "!cost_of_list";
pub(super) const COST_TO_COMPARE: &str = "!cost_to_compare";

/// Native functions taken from the interpreter's libraries. `range`, `contains` and `indices` are
/// excluded, because the guard defines metered versions of them.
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

/// The interpreter's data types: JSON values and a step budget.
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

/// Returns all functions that an expression can use.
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
    let passthrough = |name, check: Native<Paths>| (name, v(0), check);
    vec![
        passthrough(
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
        passthrough(
            COST_OF_LIST,
            Native::new(|cv| bome(spend(*cv.0.data(), cost_of_list(&cv.1)).map(|()| cv.1)))
                .with_paths(|cv| {
                    let spent = spend(*cv.0.data(), cost_of_list(&cv.1.0));
                    box_once(spent.map(|()| cv.1).map_err(Into::into))
                }),
        ),
        passthrough(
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
        passthrough(
            MEASURE,
            Native::new(|cv| bome(measure(*cv.0.data(), &cv.1).map(|_| cv.1))),
        ),
        passthrough(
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

/// Returns the size of a value and charges for it. Stops at the limit, because sharing can make a
/// value far larger than the memory it occupies.
fn measure(run: Run<'_>, value: &Val) -> Result<u64, Error<Val>> {
    let mut walk = Walk::new(value);
    while walk.step() {
        if walk.size > MAX_SIZE || walk.depth > MAX_DEPTH {
            return Err(fail("value is too large"));
        }
    }
    spend(run, walk.size / BYTES_PER_STEP + 1)?;
    Ok(walk.size)
}

/// Returns the steps needed to visit a whole value. Small values cost nothing extra.
fn cost(value: &Val) -> u64 {
    let mut walk = Walk::new(value);
    while walk.size / BYTES_PER_STEP < MAX_STEPS && walk.step() {}
    walk.size / BYTES_PER_STEP
}

/// Returns the steps needed to walk two values in lockstep until one ends.
fn cost_to_compare(left: &Val, right: &Val) -> u64 {
    let (mut left, mut right) = (Walk::new(left), Walk::new(right));
    while left.size / BYTES_PER_STEP < MAX_STEPS && left.step() && right.step() {}
    left.size.min(right.size) / BYTES_PER_STEP
}

/// Returns the steps needed for a shallow copy of a list or an object.
fn cost_of_list(value: &Val) -> u64 {
    let length = match value {
        Val::Arr(items) => items.len(),
        Val::Obj(entries) => entries.len(),
        _ => 0,
    };
    length as u64 * 16 / BYTES_PER_STEP
}

/// An incremental traversal of a value.
struct Walk<'v> {
    pending: Vec<(&'v Val, usize)>,
    size: u64,
    depth: usize,
}

impl<'v> Walk<'v> {
    fn new(value: &'v Val) -> Self {
        Self {
            pending: vec![(value, 0)],
            size: 0,
            depth: 0,
        }
    }

    /// Visits the next part, if there is one.
    fn step(&mut self) -> bool {
        let Some((value, depth)) = self.pending.pop() else {
            return false;
        };
        self.depth = depth;
        self.size += 16;
        match value {
            Val::TStr(text) | Val::BStr(text) => self.size += text.len() as u64,
            Val::Num(Num::BigInt(integer)) => self.size += integer.bits() / 8,
            Val::Num(Num::Dec(digits)) => self.size += digits.len() as u64,
            Val::Arr(items) => self
                .pending
                .extend(items.iter().map(|item| (item, depth + 1))),
            Val::Obj(entries) => {
                for (key, item) in entries.iter() {
                    self.pending.extend([(key, depth + 1), (item, depth + 1)]);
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

/// Returns whether a string matches a regular expression. Runs in linear time.
fn matches(run: Run<'_>, text: &Val, pattern: &Val, flags: &Val) -> ValR<Val> {
    let string = |value: &'_ Val| match value.as_utf8_bytes().map(str::from_utf8) {
        Some(Ok(text)) => Ok(text.to_owned()),
        _ => Err(fail("test requires strings")),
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
            _ => return Err(fail("test supports only the flags i, x, s and g")),
        };
    }
    // Compilation dominates the cost and is bounded by the size limit.
    spend(run, 500 + text.len() as u64)?;
    let regex = builder
        .build()
        .map_err(|error| fail(&format!("bad regular expression: {error}")))?;
    Ok(Val::from(regex.is_match(&text)))
}
