//! The trait that per-kind rules implement, and the comparisons they share.

use std::fmt::Debug;

use super::fields::Object;
use crate::apply::ApplyError;
use crate::apply::contains::contains;
use crate::apply::same::same;

/// Fields outside the content.
const HEADER: [&str; 4] = ["apiVersion", "kind", "metadata", "status"];

/// How objects of a kind are compared and replaced. Kinds with needs of their own overrule parts
/// of the general rule.
pub(in crate::apply) trait Rule: Debug + Sync {
    /// Brings a manifest into the form in which it is compared and sent.
    fn prepare(&self, _manifest: &mut Object) -> Result<(), ApplyError> {
        Ok(())
    }

    /// Takes over from the live object what is not the manifest's to say.
    fn keep(&self, _wanted: &mut Object, _live: &Object) {}

    /// The fields that are as the manifest says and nothing else: what is added there is drift.
    /// In all other fields, what the manifest does not mention may be anything.
    fn owned(&self) -> &'static [&'static str] {
        &[]
    }

    /// Fills in the owned fields what a server fills in, so that the manifest and the object
    /// compare. It is not sent: a default that a server has and this does not know costs one write
    /// that changes nothing each time that an agent starts.
    fn fill_defaults(&self, _object: &mut Object) {}

    /// Whether what is wanted was applied before, so that what the manifest does not mention is
    /// not left from an earlier manifest. `known` is what the agent knows, if anything.
    fn is_applied(&self, _live: &Object, _wanted: &Object, known: Option<bool>) -> bool {
        known.unwrap_or(false)
    }

    /// Whether the live object has the content that is wanted: all of it, and if it was not
    /// `applied` before, nothing else.
    fn is_current(&self, live: &Object, wanted: &Object, applied: bool) -> bool {
        let owned = self.owned();
        owned_fields_are_same(self, live, wanted)
            && if applied {
                has_what_is_asked_for(live, wanted, owned)
            } else {
                rest_is_equal(live, wanted, owned)
            }
    }

    /// Whether the server would refuse to change the live object, whose content is not current,
    /// and deleting and creating it is what users of the kind expect.
    fn must_recreate(&self, _live: &Object, _wanted: &Object) -> bool {
        false
    }
}

pub(super) fn owned_fields_are_same(
    rule: &(impl Rule + ?Sized),
    live: &Object,
    wanted: &Object,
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
    let (live, wanted) = (filled(live), filled(wanted));
    owned
        .iter()
        .all(|field| same(field, live.get(*field), wanted.get(*field)))
}

fn is_content(field: &str, except: &[&str]) -> bool {
    !HEADER.contains(&field) && !except.contains(&field)
}

pub(super) fn has_what_is_asked_for(live: &Object, wanted: &Object, except: &[&str]) -> bool {
    wanted
        .iter()
        .filter(|(field, _)| is_content(field, except))
        .all(|(field, value)| contains(live.get(field), value))
}

pub(super) fn rest_is_equal(live: &Object, wanted: &Object, except: &[&str]) -> bool {
    live.keys()
        .chain(wanted.keys())
        .filter(|field| is_content(field, except))
        .all(|field| live.get(field) == wanted.get(field))
}
