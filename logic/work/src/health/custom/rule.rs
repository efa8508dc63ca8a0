//! The form of a rule for a kind, and its evaluation.

use serde_json::Value;

use super::conditions::{self, Condition};
use super::fields;
use crate::health::object::Object;
use crate::health::state::Health;
use muster_contract::manifest::Gvk;

/// What the conventions cannot know about some kinds.
#[derive(Debug)]
pub(super) struct Rule {
    /// An entry that starts with a dot covers all groups that end with it.
    pub(super) groups: &'static [&'static str],
    /// Empty for all kinds of the groups.
    pub(super) kinds: &'static [&'static str],
    /// The first step whose test matches decides.
    pub(super) steps: &'static [Step],
}

/// A verdict, and when it applies.
#[derive(Debug)]
pub(super) enum Step {
    Healthy(Test),
    Progressing(Test),
    Failed(Test),
}

/// A statement about an object. Fields are named by JSON pointers. Conditions include those of
/// parents and listeners.
#[derive(Debug)]
pub(super) enum Test {
    /// The field has one of these values.
    Is(&'static str, &'static [&'static str]),
    /// In an entry of this map, `state` has one of these values.
    AnyState(&'static str, &'static [&'static str]),
    /// The field is absent, or has none of these values.
    IsNot(&'static str, &'static [&'static str]),
    /// The field is present, and not an empty list.
    Has(&'static str),
    /// Both fields are present, and differ.
    Differ(&'static str, &'static str),
    /// The first number is below the second. An absent one is 0, and `/*` adds up a list.
    Below(&'static str, &'static str),
    /// A current condition of this type is true, for one of these reasons if there are any.
    True(&'static str, &'static [&'static str]),
    /// A current condition of this type is false, for one of these reasons if there are any.
    False(&'static str, &'static [&'static str]),
    /// There is no condition of this type, or one that is not true or not current.
    Lacks(&'static str),
    /// The status is absent or empty.
    NoStatus,
    /// All of these match. The last gives the cause.
    All(&'static [Self]),
}

impl Rule {
    pub(super) fn covers(&self, gvk: Gvk<'_>) -> bool {
        has_group(self.groups, gvk.group)
            && (self.kinds.is_empty() || self.kinds.contains(&gvk.kind))
    }

    /// Returns the verdict of the first step that applies.
    pub(super) fn verdict(&self, object: Object<'_>) -> Option<Health> {
        let mut all = conditions::own(object);
        all.extend(conditions::nested(object).flatten());
        self.steps.iter().find_map(|step| match step {
            Step::Healthy(test) => test.cause(object, &all).map(|_| Health::Succeeded),
            Step::Progressing(test) => test.cause(object, &all),
            Step::Failed(test) => test.cause(object, &all).map(Health::into_failure),
        })
    }
}

impl Test {
    /// Returns what matches, as the cause of a wait.
    fn cause(&self, object: Object<'_>, all: &[Condition<'_>]) -> Option<Health> {
        let field = |pointer: &str| object.0.pointer(pointer).unwrap_or(&Value::Null);
        let text = |pointer: &str| fields::scalar(field(pointer));
        let quote = |pointer: &str| {
            let (parent, name) = pointer.rsplit_once('/').unwrap_or_default();
            fields::progressing(Object(field(parent)), name)
        };
        match *self {
            Self::Is(at, values) => values.contains(&&*text(at)).then(|| quote(at)),
            Self::AnyState(at, values) => {
                let mut entries = field(at).as_object()?.values();
                let found = entries.find(|it| values.contains(&&*fields::scalar(&it["state"])))?;
                Some(fields::progressing(Object(found), "state"))
            }
            Self::IsNot(at, values) => (!values.contains(&&*text(at))).then(|| quote(at)),
            Self::Has(at) => {
                let is_empty_list = field(at).as_array().is_some_and(Vec::is_empty);
                (object.has(at) && !is_empty_list).then(|| quote(at))
            }
            Self::Differ(at, other) => {
                let (have, wanted) = (text(at), text(other));
                (!have.is_empty() && !wanted.is_empty() && have != wanted)
                    .then(|| mismatch(at, &have, &wanted))
            }
            Self::Below(at, other) => {
                let (have, wanted) = (sum(object, at), sum(object, other));
                (have < wanted).then(|| mismatch(at, &have.to_string(), &wanted.to_string()))
            }
            Self::True(type_, reasons) => current(all, type_, true, reasons),
            Self::False(type_, reasons) => current(all, type_, false, reasons),
            Self::Lacks(type_) => lacking(all, type_),
            Self::NoStatus => Object(field("/status"))
                .is_empty()
                .then(|| Health::progressing("", "its controller has not written a status")),
            Self::All(tests) => {
                let (last, others) = tests.split_last()?;
                let others_match = others.iter().all(|it| it.cause(object, all).is_some());
                last.cause(object, all).filter(|_| others_match)
            }
        }
    }
}

/// Returns whether a list in the form of [`Rule::groups`] covers a group.
pub(super) fn has_group(groups: &[&str], group: &str) -> bool {
    let covers = |it: &&str| *it == group || it.starts_with('.') && group.ends_with(it);
    groups.iter().any(covers)
}

fn current(all: &[Condition<'_>], type_: &str, status: bool, reasons: &[&str]) -> Option<Health> {
    let found = all.iter().find(|it| {
        it.type_ == type_
            && it.status == Some(status)
            && it.is_stale != Some(true)
            && (reasons.is_empty() || reasons.contains(&it.reason))
    });
    found.map(|it| it.progressing())
}

fn lacking(all: &[Condition<'_>], type_: &str) -> Option<Health> {
    let mut of_type = all.iter().filter(|it| it.type_ == type_).peekable();
    if of_type.peek().is_none() {
        let text = format!("its controller has not reported {type_}");
        return Some(Health::progressing("", text));
    }
    of_type.find_map(|it| match (it.is_stale, it.status) {
        (Some(true), _) => Some(it.outdated()),
        (_, Some(true)) => None,
        _ => Some(it.progressing()),
    })
}

fn sum(object: Object<'_>, pointer: &str) -> i64 {
    let Some((list, field)) = pointer.split_once("/*") else {
        return object.integer(pointer).unwrap_or_default();
    };
    let numbers = object.items(list).filter_map(|it| it.integer(field));
    numbers.fold(0, i64::saturating_add)
}

fn mismatch(pointer: &str, have: &str, wanted: &str) -> Health {
    let name = pointer.rsplit('/').next().unwrap_or_default();
    Health::progressing("", format_args!("{name} is {have}, not {wanted}"))
}
