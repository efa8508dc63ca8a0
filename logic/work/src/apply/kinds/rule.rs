//! The trait that per-kind rules implement, and the comparisons they share.

use std::fmt::Debug;

use super::fields::Object;
use crate::apply::ApplyError;
use crate::apply::contains::contains;
use crate::apply::same::same;

/// Top-level fields that do not count as content.
const NON_CONTENT_FIELDS: [&str; 4] = ["apiVersion", "kind", "metadata", "status"];

/// The rule for comparing and updating objects of one kind. The default methods implement the
/// general rule.
pub(in crate::apply) trait Rule: Debug + Sync {
    /// Normalizes a manifest before it is compared and sent.
    fn prepare(&self, _manifest: &mut Object) -> Result<(), ApplyError> {
        Ok(())
    }

    /// Copies fields that the cluster owns from the live object.
    fn preserve(&self, _desired: &mut Object, _live: &Object) {}

    /// Returns whether [`Self::preserve`] replaces values that only hold a place in the manifest.
    fn has_placeholders(&self) -> bool {
        false
    }

    /// Returns the fields that must match the manifest exactly. Additions to them are drift.
    /// Additions to other fields are ignored.
    fn owned(&self) -> &'static [&'static str] {
        &[]
    }

    /// Fills server defaults into the owned fields, for comparison only. A default missing here
    /// costs one no-op write each time the agent starts.
    fn fill_defaults(&self, _object: &mut Object) {}

    /// Returns whether this manifest was applied before, in which case extra fields are not left
    /// over from an earlier one. `known` is the answer from the agent's history, if any.
    fn is_applied(&self, _live: &Object, _desired: &Object, known: Option<bool>) -> bool {
        known.unwrap_or(false)
    }

    /// Returns whether the live object has all the desired content. Unless the manifest was
    /// `applied` before, it must also have nothing else.
    fn is_current(&self, live: &Object, desired: &Object, applied: bool) -> bool {
        let owned = self.owned();
        owned_fields_match(self, live, desired)
            && if applied {
                contains_desired_fields(live, desired, owned)
            } else {
                other_fields_match(live, desired, owned)
            }
    }

    /// Returns whether an outdated object must be deleted and recreated. This is the case if the
    /// server would reject the update and users of the kind expect recreation.
    fn must_recreate(&self, _live: &Object, _desired: &Object) -> bool {
        false
    }
}

pub(super) fn owned_fields_match(
    rule: &(impl Rule + ?Sized),
    live: &Object,
    desired: &Object,
) -> bool {
    let owned = rule.owned();
    let filled = |object: &Object| {
        let fields = owned
            .iter()
            .filter_map(|field| object.get_key_value(*field));
        let mut fields = fields
            .map(|(field, value)| (field.clone(), value.clone()))
            .collect();
        rule.fill_defaults(&mut fields);
        fields
    };
    if owned.is_empty() {
        return true;
    }
    let (live, desired) = (filled(live), filled(desired));
    owned
        .iter()
        .all(|field| same(field, live.get(*field), desired.get(*field)))
}

fn is_content(field: &str, except: &[&str]) -> bool {
    !NON_CONTENT_FIELDS.contains(&field) && !except.contains(&field)
}

pub(super) fn contains_desired_fields(live: &Object, desired: &Object, except: &[&str]) -> bool {
    desired
        .iter()
        .filter(|(field, _)| is_content(field, except))
        .all(|(field, value)| contains(live.get(field), value))
}

pub(super) fn other_fields_match(live: &Object, desired: &Object, except: &[&str]) -> bool {
    live.keys()
        .chain(desired.keys())
        .filter(|field| is_content(field, except))
        .all(|field| live.get(field) == desired.get(field))
}
