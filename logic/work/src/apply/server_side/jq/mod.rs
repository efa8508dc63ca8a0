//! Selects fields of an object with jq path expressions.
//!
//! Expressions come from works, so they must finish quickly and read nothing but the object.
//! [`guard`] enforces both. The interpreter is `jaq`.
//!
//! Differs from upstream: upstream has jq compute the object without the fields, and stops waiting
//! after a second while the computation keeps running. Here the expression only yields paths, so
//! the object's numbers are unchanged, and step and size limits abort it. Definitions, assignments,
//! multiplication and functions that are not needed to select fields (input, dates, encodings, …)
//! are rejected.

mod error;
mod guard;
mod runtime;

use std::cell::Cell;
use std::fmt;

use jaq_core::load::lex::{StrPart, Tok, Token};
use jaq_core::load::parse::{Def, Term};
use jaq_core::load::{Arena, File, Lexer, Loader, Parser};
use jaq_core::{Compiler, Ctx, Filter, Vars, unwrap_valr};
use jaq_json::Val;
use muster_apimachinery::go_format::prefix;
use serde_json::{Number, Value};

pub use error::JqError;
use guard::Guard;
use runtime::{Paths, Run};

use super::removal::{FieldPath, Step, TooManySteps, remove_paths};

/// Maximum length of an expression.
pub(super) const MAX_JQ_BYTES: usize = 1024;

/// Maximum number of tokens in an expression. Together with [`MAX_JQ_NESTING`], this bounds the
/// stack depth of the parser and the interpreter.
pub(super) const MAX_JQ_TOKENS: usize = 100;

/// Maximum nesting depth of brackets.
pub(super) const MAX_JQ_NESTING: usize = 32;

/// Maximum length of an interpreter error, which may quote whole values.
const MAX_QUOTED_BYTES: usize = 512;

/// Name of the definition that wraps the expression. Users cannot spell it.
const ENTRY: &str = "!fields";

/// A compiled path expression.
pub(super) struct JqPath {
    /// The expression as written. Used for manifests.
    strict: Filter<Paths>,
    /// A variant for live objects, which other clients modify. For example, `.containers[].env[]`
    /// skips a container without `env`.
    lenient: Filter<Paths>,
}

impl fmt::Debug for JqPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JqPath")
    }
}

impl JqPath {
    pub(super) fn compile(expression: &str) -> Result<Self, JqError> {
        if expression.len() > MAX_JQ_BYTES || nesting(expression) > MAX_JQ_NESTING {
            return Err(JqError::TooLong);
        }
        let term = parse(expression)?;
        guard::check(&term)?;
        Ok(Self {
            strict: compile_filter(term.clone(), Guard { lenient: false })?,
            lenient: compile_filter(term, Guard { lenient: true })?,
        })
    }

    /// Removes the fields from a manifest.
    pub(super) fn remove(&self, manifest: &mut Value) -> Result<(), JqError> {
        remove(&self.strict, manifest, runtime::MAX_STEPS)
    }

    /// Removes the fields from a live object.
    pub(super) fn remove_from_live(&self, live: &mut Value) -> Result<(), JqError> {
        remove(&self.lenient, live, runtime::MAX_STEPS)
    }
}

fn compile_filter<'s>(term: Term<&'s str>, guard: Guard) -> Result<Filter<Paths>, JqError> {
    let entry = Def {
        name: ENTRY,
        args: Vec::new(),
        body: Term::Call("path", vec![guard.term(term)]),
    };
    let arena = Arena::default();
    let program = File {
        code: ENTRY_CALL,
        path: (),
    };
    let modules = Loader::new(guard::definitions::<'s>().chain([entry, entry_alias()]))
        .load(&arena, program)
        .map_err(|_| JqError::Syntax("unexpected end".to_owned()))?;
    let filter = Compiler::default()
        .with_funs(runtime::functions())
        .compile(modules)
        .map_err(|errors| {
            let name = errors.first().and_then(|(_, errors)| errors.first());
            JqError::Undefined(name.map_or_else(String::new, |(name, kind)| {
                format!("{} {name}", kind.as_str())
            }))
        })?;
    Ok(filter)
}

fn remove(filter: &Filter<Paths>, object: &mut Value, steps: u64) -> Result<(), JqError> {
    let selected_paths = selected_paths(filter, object, steps)?;
    if selected_paths.iter().any(Vec::is_empty) {
        return Err(JqError::NotAnObject);
    }
    remove_paths(object, &selected_paths).map_err(|TooManySteps| JqError::TimedOut)
}

fn selected_paths(
    filter: &Filter<Paths>,
    object: &Value,
    steps: u64,
) -> Result<Vec<FieldPath>, JqError> {
    let budget = Cell::new(steps);
    let run = Run {
        lut: &filter.lut,
        budget: &budget,
    };
    let ctx = Ctx::<Paths>::new(run, Vars::new([]));
    let mut selected_paths = Vec::new();
    for found in filter.id.run((ctx, to_val(object))).map(unwrap_valr) {
        let field_path = found.map(|path| field_path(&path)).map_err(|error| {
            let text = error.to_string();
            JqError::Failed(prefix(&text, MAX_QUOTED_BYTES).to_owned())
        });
        // Charge for the length: a path need not exist, so only the budget bounds it.
        let length = field_path.as_ref().map_or(0, Vec::len) as u64;
        budget.set(budget.get().saturating_sub(length));
        if budget.get() == 0 {
            return Err(JqError::TimedOut);
        }
        selected_paths.push(field_path?);
    }
    if budget.get() == 0 {
        return Err(JqError::TimedOut);
    }
    Ok(selected_paths)
}

/// The main program. It only calls the expression, which is parsed and instrumented separately.
const ENTRY_CALL: &str = "fields_of_the_expression";

fn entry_alias() -> Def<&'static str> {
    Def {
        name: ENTRY_CALL,
        args: Vec::new(),
        body: Term::Call(ENTRY, Vec::new()),
    }
}

fn parse(expression: &str) -> Result<Term<&str>, JqError> {
    let syntax = |expected: &str, found: Option<&str>| {
        let found = found.filter(|found| !found.is_empty());
        let found = found.map_or("the end".to_owned(), |found| {
            format!("{:?}", prefix(found, 32))
        });
        JqError::Syntax(format!("expected {expected}, found {found}"))
    };
    let tokens = Lexer::new(expression).lex().map_err(|errors| {
        errors.first().map_or_else(
            || syntax("jq", None),
            |(expected, rest)| syntax(expected.as_str(), Some(rest)),
        )
    })?;
    if count_tokens(&tokens) > MAX_JQ_TOKENS {
        return Err(JqError::TooLong);
    }
    Parser::new(&tokens).parse(Parser::term).map_err(|errors| {
        errors.first().map_or_else(
            || syntax("jq", None),
            |(expected, found)| syntax(expected.as_str(), found.map(|token| token.0)),
        )
    })
}

/// Returns the nesting depth of brackets, including those in strings, which may be interpolations.
fn nesting(expression: &str) -> usize {
    let mut open = 0_usize;
    let mut deepest = 0;
    for byte in expression.bytes() {
        match byte {
            b'(' | b'[' | b'{' => open += 1,
            b')' | b']' | b'}' => open = open.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(open);
    }
    deepest
}

/// Counts all tokens, including those inside brackets and strings.
fn count_tokens(tokens: &[Token<&str>]) -> usize {
    let nested = |token: &Token<&str>| match &token.1 {
        Tok::Block(tokens) => count_tokens(tokens),
        Tok::Str(parts) => parts
            .iter()
            .map(|part| match part {
                StrPart::Term(token) => count_tokens(std::slice::from_ref(token)),
                _ => 1,
            })
            .sum(),
        _ => 0,
    };
    tokens.iter().map(|token| 1 + nested(token)).sum()
}

fn to_val(value: &Value) -> Val {
    match value {
        Value::Null => Val::Null,
        Value::Bool(flag) => Val::from(*flag),
        Value::Number(number) => number_val(number),
        Value::String(text) => Val::from(text.clone()),
        Value::Array(items) => items.iter().map(to_val).collect(),
        Value::Object(entries) => {
            let entries = entries
                .iter()
                .map(|(key, value)| (Val::from(key.clone()), to_val(value)));
            Val::obj(entries.collect())
        }
    }
}

fn number_val(number: &Number) -> Val {
    match number
        .as_i64()
        .and_then(|integer| isize::try_from(integer).ok())
    {
        Some(integer) => Val::from(integer),
        None => Val::from(number.as_f64().unwrap_or(f64::NAN)),
    }
}

/// Converts an interpreter path of keys, indexes and ranges.
fn field_path(path: &Val) -> FieldPath {
    let Val::Arr(steps) = path else {
        return FieldPath::new();
    };
    let integer = |value: Option<&Val>| match value {
        Some(Val::Num(number)) => number.as_isize(),
        _ => None,
    };
    let step = |step: &Val| match step {
        Val::TStr(key) | Val::BStr(key) => Step::Key(String::from_utf8_lossy(key).into_owned()),
        Val::Obj(range) => Step::Range(
            integer(range.get(&Val::utf8_str("start"))),
            integer(range.get(&Val::utf8_str("end"))),
        ),
        other => Step::Index(integer(Some(other)).unwrap_or(isize::MAX)),
    };
    steps.iter().map(step).collect()
}

#[cfg(test)]
mod tests;
