//! The health of custom resources: the rule for the kind, if it has one, and then the conventions.

mod conditions;
mod conventions;
mod fields;
mod operators;
mod routine;
mod rule;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod timelines;
mod words;

pub(super) use self::routine::{is_repeating, is_suspended};
use super::object::Object;
use super::state::Health;
use muster_contract::manifest::Gvk;

pub(super) fn judge(gvk: Gvk<'_>, object: Object<'_>) -> Health {
    match operators::RULES.iter().find(|rule| rule.covers(gvk)) {
        // A rule lists every state of its kind that the operator does not retry.
        Some(rule) => rule
            .verdict(object)
            .unwrap_or_else(|| conventions::judge(object).tolerated()),
        None => conventions::judge(object),
    }
}

/// Returns whether the verdict rests on anything.
pub(super) fn is_readable(gvk: Gvk<'_>, object: Object<'_>) -> bool {
    conventions::is_readable(object) || has_rule(gvk)
}

/// Returns whether the status names a generation, and does so only once it describes that one.
pub(super) fn names_generation(object: Object<'_>) -> bool {
    let gvk = Gvk::of(object.0);
    let is_early = rule::has_group(operators::EARLY_GENERATION, gvk.group) && has_rule(gvk);
    !is_early && conventions::names_generation(object)
}

fn has_rule(gvk: Gvk<'_>) -> bool {
    operators::RULES.iter().any(|rule| rule.covers(gvk))
}
