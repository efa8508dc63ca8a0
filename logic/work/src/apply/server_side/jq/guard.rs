//! Validates and instruments jq expressions to bound their cost.
//!
//! 1. Only allowlisted functions exist, and users cannot define more. The only recursion is in the
//!    built-in loops, which use constant stack space.
//! 2. Every call, and every value that a subexpression yields, costs one step. Once the budget is
//!    exhausted every further step fails, so `try` and `?` terminate too.
//! 3. Every constructed value (sum, string, list, object) is charged by size, and rejected above
//!    `MAX_SIZE` or `MAX_DEPTH`.
//! 4. Operations that visit, copy or compare a whole value (`sort`, `.[]`, `==`, …) are charged by
//!    the size of that value.
//!
//! Run time is therefore linear in the number of steps. The only exception is the work between the
//! last two steps, which is linear in the size of one value.

use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Def, Pattern, Term};
use jaq_core::ops::Math;
use jaq_core::path::{Opt, Part, Path};

use super::error::JqError;
use super::runtime::{COST, COST_OF_LIST, COST_TO_COMPARE, MEASURE, NO_LIST, TICK};

/// Variable that holds the right operand of a comparison. Users cannot spell it.
const COMPARED: &str = "$!compared";

/// Functions that visit all of their input.
const VISIT_INPUT: [&str; 13] = [
    "ascii_downcase",
    "ascii_upcase",
    "group_by",
    "length",
    "ltrim",
    "max_by_or_empty",
    "min_by_or_empty",
    "reverse",
    "rtrim",
    "sort",
    "sort_by",
    "tonumber",
    "trim",
];

/// Functions that visit all of their argument.
const VISIT_ARGUMENT: [&str; 5] = ["endswith", "has", "ltrimstr", "rtrimstr", "startswith"];

/// Functions that construct a new value.
const CONSTRUCT_VALUE: [&str; 5] = [
    "key_values",
    "keys_unsorted",
    "path",
    "path_value",
    "tojson",
];

/// Definitions taken from the interpreter's libraries, by name and number of arguments.
const DEFINITIONS: [(&str, usize); 59] = [
    ("empty", 0),
    ("error", 0),
    ("error", 1),
    ("true", 0),
    ("false", 0),
    ("not", 0),
    ("select", 1),
    ("tostring", 0),
    ("repeat", 1),
    ("recurse", 0),
    ("recurse", 1),
    ("recurse", 2),
    ("while", 2),
    ("until", 2),
    ("paths", 0),
    ("paths", 1),
    ("getpath", 1),
    ("map", 1),
    ("first", 0),
    ("last", 0),
    ("nth", 1),
    ("nth", 2),
    ("to_entries", 0),
    ("from_entries", 0),
    ("with_entries", 1),
    ("isempty", 1),
    ("all", 0),
    ("all", 1),
    ("all", 2),
    ("any", 0),
    ("any", 1),
    ("any", 2),
    ("null", 0),
    ("isboolean", 0),
    ("isnumber", 0),
    ("isstring", 0),
    ("isarray", 0),
    ("isobject", 0),
    ("type", 0),
    ("values", 0),
    ("nulls", 0),
    ("booleans", 0),
    ("numbers", 0),
    ("strings", 0),
    ("arrays", 0),
    ("objects", 0),
    ("iterables", 0),
    ("scalars", 0),
    ("add", 0),
    ("add", 1),
    ("min_by", 1),
    ("max_by", 1),
    ("min", 0),
    ("max", 0),
    ("unique", 0),
    ("unique_by", 1),
    ("keys", 0),
    ("flatten", 0),
    ("split", 1),
];

/// Our own definitions, for functions that the libraries lack or implement without counting steps.
const OWN_DEFINITIONS: &str = r#"
def range($from; $to; $by): $from |
    if $by > 0 then while(. < $to; . + $by)
    elif $by < 0 then while(. > $to; . + $by)
    else while(. != $to; . + $by) end;
def range(from; to): range(from; to; 1);
def range(to): range(0; to; 1);
def contains($x): _both($x) | _contains($x);
def indices($x): _both($x) | _indices($x);
def in(xs): . as $x | xs | has($x);
def inside(xs): . as $x | xs | contains($x);
def index($i): indices($i)[0];
def rindex($i): indices($i)[-1];
def IN(xs): any(xs == .; .);
def IN(source; xs): any(source == xs; .);
def join($s): reduce .[] as $x (null;
    (if . == null then "" else . + $s end)
    + ($x | if . == null then "" elif isstring then . else tojson end)) // "";
def test($re): test($re; "");
"#;

/// Rejects constructs that are not allowed in a path expression.
pub(super) fn check(term: &Term<&str>) -> Result<(), JqError> {
    match term {
        Term::Def(..) => return Err(JqError::Refused("a definition")),
        Term::BinOp(_, operator, _) => match operator {
            BinaryOp::Assign | BinaryOp::Update | BinaryOp::UpdateMath(_) | BinaryOp::UpdateAlt => {
                return Err(JqError::Refused("an assignment"));
            }
            BinaryOp::Math(Math::Mul) => return Err(JqError::Refused("a multiplication")),
            _ => {}
        },
        // These are internal helpers of `OWN_DEFINITIONS`.
        Term::Call(name, _) if name.starts_with('_') => {
            return Err(JqError::Undefined(format!("filter {name}")));
        }
        _ => {}
    }
    let mut result = Ok(());
    each_child(term, &mut |child| {
        if result.is_ok() {
            result = check(child);
        }
    });
    result
}

fn each_child<'t>(term: &'t Term<&'t str>, visit: &mut dyn FnMut(&'t Term<&'t str>)) {
    match term {
        Term::Id | Term::Recurse | Term::Num(_) | Term::Break(_) | Term::Var(_) => {}
        Term::Str(_, parts) => {
            for part in parts {
                if let StrPart::Term(term) = part {
                    visit(term);
                }
            }
        }
        Term::Arr(inner) => inner.iter().for_each(|inner| visit(inner)),
        Term::Obj(entries) => {
            for (key, value) in entries {
                visit(key);
                value.iter().for_each(&mut *visit);
            }
        }
        Term::Neg(inner) | Term::Label(_, inner) => visit(inner),
        Term::BinOp(left, operator, right) => {
            visit(left);
            if let BinaryOp::Pipe(Some(pattern)) = operator {
                each_key(pattern, visit);
            }
            visit(right);
        }
        Term::Fold(_, source, pattern, rest) => {
            visit(source);
            each_key(pattern, visit);
            rest.iter().for_each(visit);
        }
        Term::TryCatch(body, catch) => {
            visit(body);
            if let Some(catch) = catch {
                visit(catch);
            }
        }
        Term::IfThenElse(branches, otherwise) => {
            for (condition, then) in branches {
                visit(condition);
                visit(then);
            }
            if let Some(otherwise) = otherwise {
                visit(otherwise);
            }
        }
        Term::Def(definitions, body) => {
            for definition in definitions {
                visit(&definition.body);
            }
            visit(body);
        }
        Term::Call(_, args) => args.iter().for_each(visit),
        Term::Path(head, path) => {
            visit(head);
            for (part, _) in &path.0 {
                match part {
                    Part::Index(index) => visit(index),
                    Part::Range(from, to) => from.iter().chain(to).for_each(&mut *visit),
                }
            }
        }
    }
}

fn each_key<'t>(pattern: &'t Pattern<&'t str>, visit: &mut dyn FnMut(&'t Term<&'t str>)) {
    match pattern {
        Pattern::Var(_) => {}
        Pattern::Arr(items) => items.iter().for_each(|item| each_key(item, visit)),
        Pattern::Obj(entries) => {
            for (key, pattern) in entries {
                visit(key);
                each_key(pattern, visit);
            }
        }
    }
}

/// Instruments an expression to count steps and measure sizes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Guard {
    /// Whether to skip missing or mistyped values instead of failing.
    pub(super) lenient: bool,
}

impl Guard {
    /// Returns the instrumented term.
    ///
    /// A term that only forwards its children's values is not charged, since the children are.
    /// Calls are charged up front, so that loops remain tail calls.
    pub(super) fn term(self, term: Term<&str>) -> Term<&str> {
        match term {
            Term::Var("$ENV") => Term::Obj(Vec::new()),
            Term::Id | Term::Recurse | Term::Num(_) | Term::Var(_) => then(term, TICK),
            Term::Break(_) => term,
            Term::Str(format, parts) => self.text(format, parts),
            Term::Arr(inner) => then(Term::Arr(inner.map(|term| self.boxed(term))), MEASURE),
            Term::Obj(entries) => {
                let entries = entries
                    .into_iter()
                    .map(|(key, value)| (self.key(key), value.map(|term| self.term(term))));
                then(Term::Obj(entries.collect()), MEASURE)
            }
            Term::Neg(inner) => then(Term::Neg(self.boxed(inner)), TICK),
            Term::BinOp(left, operator, right) => {
                let visits_both = matches!(operator, BinaryOp::Cmp(_) | BinaryOp::Math(Math::Sub));
                let after = match operator {
                    BinaryOp::Math(_) => Some(MEASURE),
                    BinaryOp::Cmp(_) | BinaryOp::And | BinaryOp::Or => Some(TICK),
                    _ => None,
                };
                let operator = match operator {
                    BinaryOp::Pipe(pattern) => {
                        BinaryOp::Pipe(pattern.map(|pattern| self.pattern(pattern)))
                    }
                    other => other,
                };
                let right = self.boxed(right);
                let term = if visits_both {
                    metered_comparison(self.term(*left), operator, right)
                } else {
                    Term::BinOp(self.boxed(left), operator, right)
                };
                match after {
                    Some(after) => then(term, after),
                    None => term,
                }
            }
            Term::Label(name, inner) => Term::Label(name, self.boxed(inner)),
            Term::Fold(name, source, pattern, rest) => {
                let rest = rest.into_iter().map(|term| self.term(term)).collect();
                then(
                    Term::Fold(name, self.boxed(source), self.pattern(pattern), rest),
                    TICK,
                )
            }
            Term::TryCatch(body, catch) => {
                Term::TryCatch(self.boxed(body), catch.map(|term| self.boxed(term)))
            }
            Term::IfThenElse(branches, otherwise) => {
                let branches = branches
                    .into_iter()
                    .map(|(condition, then)| (self.term(condition), self.term(then)));
                Term::IfThenElse(branches.collect(), otherwise.map(|term| self.boxed(term)))
            }
            Term::Def(definitions, body) => Term::Def(
                definitions
                    .into_iter()
                    .map(|def| self.definition(def))
                    .collect(),
                self.boxed(body),
            ),
            Term::Call("env", args) if args.is_empty() => Term::Obj(Vec::new()),
            Term::Call(name, args) => {
                let args = args.into_iter().map(|arg| match name {
                    // A value whose predicate fails with an error is not selected.
                    "select" if self.lenient => self.term(Term::TryCatch(arg.into(), None)),
                    _ if VISIT_ARGUMENT.contains(&name) => then(self.term(arg), COST),
                    _ => self.term(arg),
                });
                let mut call = Term::Call(name, args.collect());
                if CONSTRUCT_VALUE.contains(&name) {
                    call = then(call, MEASURE);
                }
                if VISIT_INPUT.contains(&name) {
                    call = pipe(Term::Call(COST, Vec::new()), call);
                }
                pipe(Term::Call(TICK, Vec::new()), call)
            }
            Term::Path(head, path) => {
                let head = match *head {
                    Term::Id => Term::Id,
                    other => self.term(other),
                };
                then(self.path(head, path), TICK)
            }
        }
    }

    /// Instruments a path. Iteration is charged up front, because it copies the whole collection.
    fn path<'s>(self, head: Term<&'s str>, path: Path<Term<&'s str>>) -> Term<&'s str> {
        let opt = |opt| if self.lenient { Opt::Optional } else { opt };
        let mut head = head;
        let mut parts = Vec::new();
        for (part, optionality) in path.0 {
            let part = match part {
                Part::Index(index) => Part::Index(then(self.term(index), NO_LIST)),
                Part::Range(from, to) => {
                    if !parts.is_empty() {
                        head = Term::Path(head.into(), Path(std::mem::take(&mut parts)));
                    }
                    head = then(head, COST_OF_LIST);
                    Part::Range(
                        from.map(|term| self.term(term)),
                        to.map(|term| self.term(term)),
                    )
                }
            };
            parts.push((part, opt(optionality)));
        }
        Term::Path(head.into(), Path(parts))
    }

    #[allow(clippy::boxed_local, reason = "the syntax tree stores terms in boxes")]
    fn boxed(self, term: Box<Term<&str>>) -> Box<Term<&str>> {
        self.term(*term).into()
    }

    /// Instruments an object key. Literal keys are left alone, because the compiler treats them
    /// specially.
    fn key(self, key: Term<&str>) -> Term<&str> {
        match key {
            // An interpolation can contain any expression.
            Term::Str(format, parts)
                if parts.iter().any(|part| matches!(part, StrPart::Term(_))) =>
            {
                self.text(format, parts)
            }
            Term::Str(..) | Term::Var(_) | Term::Num(_) => key,
            other => self.term(other),
        }
    }

    fn pattern(self, pattern: Pattern<&str>) -> Pattern<&str> {
        match pattern {
            Pattern::Var(_) => pattern,
            Pattern::Arr(items) => Pattern::Arr(
                items
                    .into_iter()
                    .map(|pattern| self.pattern(pattern))
                    .collect(),
            ),
            Pattern::Obj(entries) => Pattern::Obj(
                entries
                    .into_iter()
                    .map(|(key, pattern)| (self.key(key), self.pattern(pattern)))
                    .collect(),
            ),
        }
    }

    fn definition(self, definition: Def<&str>) -> Def<&str> {
        Def {
            body: self.term(definition.body),
            ..definition
        }
    }

    /// Instruments a string. An interpolated string is built and measured piece by piece.
    fn text<'s>(
        self,
        format: Option<&'s str>,
        parts: Vec<StrPart<&'s str, Term<&'s str>>>,
    ) -> Term<&'s str> {
        if parts.iter().all(|part| !matches!(part, StrPart::Term(_))) {
            return then(Term::Str(format, parts), TICK);
        }
        let empty = Term::Str(None, Vec::new());
        parts.into_iter().fold(empty, |sum, part| {
            let part = match part {
                StrPart::Term(term) => StrPart::Term(self.term(term)),
                plain => plain,
            };
            let piece = then(Term::Str(format, vec![part]), MEASURE);
            let sum = Term::BinOp(sum.into(), BinaryOp::Math(Math::Add), piece.into());
            then(sum, MEASURE)
        })
    }
}

fn pipe<'s>(left: Term<&'s str>, right: Term<&'s str>) -> Term<&'s str> {
    Term::BinOp(left.into(), BinaryOp::Pipe(None), right.into())
}

fn then<'s>(term: Term<&'s str>, name: &'static str) -> Term<&'s str> {
    pipe(term, Term::Call(name, Vec::new()))
}

/// Instruments an operator that visits both operands. The cost is the size of the smaller one.
fn metered_comparison<'s>(
    left: Term<&'s str>,
    operator: BinaryOp<&'s str>,
    right: Box<Term<&'s str>>,
) -> Term<&'s str> {
    let compared = Term::Var(COMPARED);
    let left = pipe(left, Term::Call(COST_TO_COMPARE, vec![compared.clone()]));
    let term = Term::BinOp(left.into(), operator, compared.into());
    let bind = BinaryOp::Pipe(Some(Pattern::Var(COMPARED)));
    Term::BinOp(right, bind, term.into())
}

/// Returns the instrumented definitions that an expression can use.
pub(super) fn definitions<'s>() -> impl Iterator<Item = Def<&'s str>> {
    let libraries = jaq_core::defs()
        .chain(jaq_std::defs())
        .filter(|def| DEFINITIONS.contains(&(def.name, def.args.len())));
    let own = jaq_core::load::parse(OWN_DEFINITIONS, |parser| parser.defs()).unwrap_or_default();
    let guard = Guard { lenient: false };
    libraries
        .chain(own)
        .map(move |definition| -> Def<&'s str> { guard.definition(definition) })
}
