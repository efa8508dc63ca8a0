//! The functions that rules can call, and their costs.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};

use kube_cel::KubeCelExt;
use kube_cel::cel::common::ast::{CallExpr, Expr, IdedExpr};
use kube_cel::cel::{Context, Value};

use crate::environment::Environment;
use crate::failure::Failure;
use crate::meter::Meter;

/// Functions that the evaluator implements itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Builtin {
    Dyn,
    HasConditions,
    Size,
    Type,
    OptionalNone,
    OptionalOf,
    OptionalOfNonZero,
    OptionalHasValue,
    OptionalValue,
    /// `or`. Like `orValue`, it evaluates its argument lazily.
    OptionalOr,
    OptionalOrValue,
    Matches,
    Find,
    FindAll,
}

/// A function or method.
#[derive(Debug, Clone)]
pub(crate) enum Function {
    Builtin(Builtin),
    Library(Box<Call>),
}

/// A prepared call of a library function.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) name: String,
    expression: IdedExpr,
}

/// Name, and minimum and maximum number of arguments, including the receiver.
const BUILTINS: &[(&str, Builtin, usize, usize)] = &[
    ("dyn", Builtin::Dyn, 1, 1),
    ("find", Builtin::Find, 2, 2),
    ("findAll", Builtin::FindAll, 2, 3),
    ("hasConditions", Builtin::HasConditions, 1, 1),
    ("hasValue", Builtin::OptionalHasValue, 1, 1),
    ("matches", Builtin::Matches, 2, 2),
    ("optional.none", Builtin::OptionalNone, 0, 0),
    ("optional.of", Builtin::OptionalOf, 1, 1),
    ("optional.ofNonZeroValue", Builtin::OptionalOfNonZero, 1, 1),
    ("or", Builtin::OptionalOr, 2, 2),
    ("orValue", Builtin::OptionalOrValue, 2, 2),
    ("size", Builtin::Size, 1, 1),
    ("type", Builtin::Type, 1, 1),
    ("value", Builtin::OptionalValue, 1, 1),
];

/// The library functions that upstream also has: standard, strings, and Kubernetes' lists, URLs,
/// quantities, IP addresses, CIDR, named formats and semantic versions.
const LIBRARY: &[&str] = &[
    "add",
    "asApproximateFloat",
    "asInteger",
    "bytes",
    "charAt",
    "cidr",
    "compareTo",
    "contains",
    "containsCIDR",
    "containsIP",
    "double",
    "duration",
    "endsWith",
    "family",
    "format",
    "format.byte",
    "format.date",
    "format.datetime",
    "format.dns1035Label",
    "format.dns1035LabelPrefix",
    "format.dns1123Label",
    "format.dns1123LabelPrefix",
    "format.dns1123Subdomain",
    "format.dns1123SubdomainPrefix",
    "format.labelValue",
    "format.named",
    "format.qualifiedName",
    "format.uri",
    "format.uuid",
    "getDate",
    "getDayOfMonth",
    "getDayOfWeek",
    "getDayOfYear",
    "getEscapedPath",
    "getFullYear",
    "getHost",
    "getHostname",
    "getHours",
    "getMilliseconds",
    "getMinutes",
    "getMonth",
    "getPort",
    "getQuery",
    "getScheme",
    "getSeconds",
    "indexOf",
    "int",
    "ip",
    "ip.isCanonical",
    "isCIDR",
    "isGlobalUnicast",
    "isGreaterThan",
    "isIP",
    "isInteger",
    "isLessThan",
    "isLinkLocalMulticast",
    "isLinkLocalUnicast",
    "isLoopback",
    "isQuantity",
    "isSemver",
    "isSorted",
    "isURL",
    "isUnspecified",
    "join",
    "lastIndexOf",
    "lowerAscii",
    "major",
    "masked",
    "max",
    "min",
    "minor",
    "patch",
    "prefixLength",
    "quantity",
    "replace",
    "reverse",
    "semver",
    "sign",
    "split",
    "startsWith",
    "string",
    "strings.quote",
    "sub",
    "substring",
    "sum",
    "timestamp",
    "trim",
    "uint",
    "upperAscii",
    "url",
    "validate",
];

/// The library's functions. Cached, because building this is slower than most rules.
pub(crate) static CONTEXT: LazyLock<Context<'static>> =
    LazyLock::new(|| Context::default().with_all());

impl Function {
    /// Looks up a function by name and number of arguments, including the receiver.
    pub(crate) fn find(
        environment: &Environment,
        name: &str,
        on_target: bool,
        count: usize,
    ) -> Result<Option<Self>, Failure> {
        let own = BUILTINS.iter().find(|(known, ..)| *known == name);
        let own = own.filter(|(_, own, ..)| {
            *own != Builtin::HasConditions || environment.functions.contains(&name)
        });
        if let Some((_, own, least, most)) = own {
            // Upstream declares these two as functions only.
            let misplaced = on_target && matches!(own, Builtin::HasConditions | Builtin::Type);
            if misplaced || count < *least || count > *most {
                return Err(Failure::Error(format!(
                    "ERROR: <input>: found no matching overload for '{name}'"
                )));
            }
            return Ok(Some(Self::Builtin(*own)));
        }
        if !environment.functions.contains(&name) && !LIBRARY.contains(&name) {
            return Ok(None);
        }
        let mut call = Call::of(name, count);
        if on_target {
            call.on_target();
        }
        Ok(Some(Self::Library(Box::new(call))))
    }
}

/// Returns a variable name that no expression can contain.
fn argument(at: usize) -> String {
    format!("@{at}")
}

impl Call {
    /// Prepares a call with `count` arguments.
    pub(crate) fn of(name: &str, count: usize) -> Self {
        let ident = |at| IdedExpr {
            id: 0,
            expr: Expr::Ident(argument(at)),
        };
        let expr = Expr::Call(CallExpr {
            func_name: name.into(),
            target: None,
            args: (0..count).map(ident).collect(),
        });
        Self {
            name: name.into(),
            expression: IdedExpr { id: 0, expr },
        }
    }

    /// Makes the first argument the receiver.
    fn on_target(&mut self) {
        if let Expr::Call(call) = &mut self.expression.expr
            && !call.args.is_empty()
        {
            call.target = Some(Box::new(call.args.remove(0)));
        }
    }

    /// Runs the call. Work beyond the size of the arguments is charged in advance. Arguments and
    /// result are copied.
    pub(crate) fn run(&self, arguments: Vec<Value>, meter: &mut Meter) -> Result<Value, Failure> {
        meter.charge(1)?;
        for argument in &arguments {
            meter.charge_copy(argument)?;
        }
        meter.charge_bytes(self.growth(&arguments))?;
        let mut scope = CONTEXT.new_inner_scope();
        for (at, value) in arguments.into_iter().enumerate() {
            scope.add_variable_from_value(argument(at), value);
        }
        // Huge quantities overflow inside the library.
        let result = catch_unwind(AssertUnwindSafe(|| {
            Value::resolve(&self.expression, &scope)
        }))
        .map_err(|_| Failure::Broken(self.name.clone()))??;
        meter.charge_copy(&result)?;
        Ok(result)
    }

    /// Returns the bytes that a call creates or visits beyond the size of its arguments.
    fn growth(&self, arguments: &[Value]) -> usize {
        let text = |at: usize| match arguments.get(at) {
            Some(Value::String(text)) => text.as_str(),
            _ => "",
        };
        match (self.name.as_str(), arguments) {
            ("replace", _) => {
                let found = text(0).matches(text(1)).count();
                found.saturating_mul(text(2).len())
            }
            ("join", [Value::List(items), ..]) => items.len().saturating_mul(text(1).len()),
            // Each part is a value of its own, and is copied.
            ("split", _) => {
                let parts = match text(1) {
                    "" => text(0).len(),
                    separator => text(0).matches(separator).count(),
                };
                parts.saturating_mul(6 * crate::meter::BYTES_PER_UNIT)
            }
            // Compares at every position.
            ("indexOf" | "lastIndexOf", _) => text(0).len().saturating_mul(text(1).len()) / 10,
            ("format", _) => precision(text(0)),
            // Each item of one list is compared with each of the other one.
            ("sets.contains" | "sets.equivalent" | "sets.intersects", [a, b]) => {
                let size = |list: &Value| match list {
                    Value::List(items) => items.len(),
                    _ => 0,
                };
                let pairs = size(a).saturating_mul(size(b));
                pairs.saturating_mul(2 * crate::meter::BYTES_PER_UNIT)
            }
            _ => 0,
        }
    }
}

/// The sum of all precisions (`%.6f`) of a format.
fn precision(format: &str) -> usize {
    let digits = |part: &str| {
        let end = part.find(|c: char| !c.is_ascii_digit());
        match &part[..end.unwrap_or(part.len())] {
            "" => 0,
            digits => digits.parse().unwrap_or(usize::MAX),
        }
    };
    let parts = format.split("%.").skip(1);
    parts.map(digits).fold(0, usize::saturating_add)
}

/// Rewrites `\d`, `\s`, `\w` and their negations to the ASCII classes that they are in Go.
///
/// In the `regex` crate they cover all of Unicode, and a single `\w` compiles to about 50 KB.
pub fn with_ascii_classes(pattern: &str) -> String {
    let mut rewritten = String::with_capacity(pattern.len());
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            rewritten.push(character);
            continue;
        }
        match characters.next() {
            Some('d') => rewritten.push_str("[0-9]"),
            Some('D') => rewritten.push_str("[^0-9]"),
            Some('s') => rewritten.push_str(r"[\t\n\f\r ]"),
            Some('S') => rewritten.push_str(r"[^\t\n\f\r ]"),
            Some('w') => rewritten.push_str("[0-9A-Za-z_]"),
            Some('W') => rewritten.push_str("[^0-9A-Za-z_]"),
            other => {
                rewritten.push(character);
                rewritten.extend(other);
            }
        }
    }
    rewritten
}

/// A cache of compiled regular expressions. Only its first compilation is free.
#[derive(Debug, Default)]
pub struct Patterns {
    known: Vec<(Arc<String>, regex::Regex, usize)>,
    /// Whether a compilation has been attempted.
    tried: bool,
}

/// Size classes of compiled patterns in bytes, each with its cost per ten bytes searched.
///
/// At worst a search visits each state of the pattern for each byte of the text.
const PATTERN_SIZES: [(usize, usize); 3] = [(4 << 10, 2), (16 << 10, 16), (64 << 10, 256)];
/// Cost of compiling the smallest; others cost more by the same factor.
const COMPILE: usize = 500;
/// Bounds the memory of a cache and the time of a lookup.
const MAX_CACHED_PATTERNS: usize = 64;

impl Patterns {
    /// Returns the compiled pattern and charges for searching `text`.
    pub(crate) fn get(
        &mut self,
        pattern: &Arc<String>,
        text: &str,
        meter: &mut Meter,
    ) -> Result<&regex::Regex, Failure> {
        let at = match self.known.iter().position(|(known, ..)| known == pattern) {
            Some(at) => at,
            None => self.compile(pattern, meter)?,
        };
        let (_, regex, price) = &self.known[at];
        meter.charge(1 + (text.len() / crate::meter::BYTES_PER_UNIT).saturating_mul(*price))?;
        Ok(regex)
    }

    fn compile(&mut self, pattern: &Arc<String>, meter: &mut Meter) -> Result<usize, Failure> {
        // The first compilation is free, because most rules have one constant pattern.
        let free = !std::mem::replace(&mut self.tried, true);
        for (size, price) in PATTERN_SIZES {
            if !free {
                meter.charge(COMPILE * price)?;
            }
            meter.charge_bytes(pattern.len())?;
            match regex::RegexBuilder::new(&with_ascii_classes(pattern))
                .size_limit(size)
                .build()
            {
                Ok(regex) => {
                    // A full cache replaces its newest entry, so a loop still finds the others.
                    self.known.truncate(MAX_CACHED_PATTERNS - 1);
                    self.known.push((Arc::clone(pattern), regex, price));
                    return Ok(self.known.len() - 1);
                }
                Err(regex::Error::CompiledTooBig(_)) => {}
                Err(error) => {
                    let text = error.to_string();
                    let why = text.lines().last().unwrap_or_default();
                    let why = why.strip_prefix("error: ").unwrap_or(why);
                    return Err(Failure::Error(format!(
                        "error parsing regexp: {why}: `{pattern}`"
                    )));
                }
            }
        }
        Err(Failure::Error(format!(
            "error parsing regexp: expression is too large: `{pattern}`"
        )))
    }
}
