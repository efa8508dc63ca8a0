//! Describes repaired drift, and backs off from a fight with another writer.

use std::fmt;
use std::time::Duration;

use muster_apimachinery::fieldpath::FieldSet;
use serde_json::Value;

use muster_contract::diff::Diff;

/// The most fields that a description names.
const MAX_FIELDS: usize = 5;
/// This many repairs of one object in a row are a fight.
const FIGHT_REPAIRS: u32 = 5;
/// The longest pause between two repairs in a fight.
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// A fight is over after this long without a repair.
pub const FIGHT_TIMEOUT: Duration = Duration::from_secs(600);

/// What a write has repaired. It names fields, never values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Drift {
    /// The object was missing.
    Deleted,
    /// Fields were changed.
    Changed {
        /// Their paths.
        fields: Vec<String>,
        /// The field manager that changed them, if that is known.
        manager: Option<String>,
    },
}

impl Drift {
    /// Compares an object before and after a write. Returns `None` if its content is the same.
    pub fn between(before: Option<&Value>, after: &Value) -> Option<Self> {
        let Some(before) = before else {
            return Some(Self::Deleted);
        };
        let fields = Diff::between(before, after).into_fields();
        let fields: Vec<_> = fields.into_iter().map(|it| it.path).collect();
        (!fields.is_empty()).then(|| Self::Changed {
            fields,
            manager: loser(before, after),
        })
    }
}

impl fmt::Display for Drift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Changed { fields, manager } = self else {
            return f.write_str("the object, which was deleted");
        };
        let (named, rest) = fields.split_at(fields.len().min(MAX_FIELDS));
        let rest = if rest.is_empty() { "" } else { " and more" };
        write!(f, "{}{rest}, ", named.join(", "))?;
        match manager {
            Some(manager) => write!(f, "changed by {manager}"),
            // Kubernetes does not record who removes a field.
            None => f.write_str("changed or removed by an unknown manager"),
        }
    }
}

/// Returns the manager from which a write has taken fields.
fn loser(before: &Value, after: &Value) -> Option<String> {
    fn entries(object: &Value) -> impl Iterator<Item = &Value> {
        let all = object["metadata"]["managedFields"].as_array();
        all.into_iter().flatten()
    }
    let fields = |entry: &Value| FieldSet::from_json(&entry["fieldsV1"]).unwrap_or_default();
    let has_lost = |old: &&Value| {
        let identity = ["manager", "operation", "subresource"];
        let same = entries(after).filter(|new| identity.iter().all(|key| new[key] == old[key]));
        let lost = same.fold(fields(old), |lost, new| lost.difference(&fields(new)));
        !lost.is_empty()
    };
    let manager = entries(before).find(has_lost)?["manager"].as_str()?;
    Some(manager.to_owned())
}

/// Returns how long the next repair waits after so many in a row, or `None` if they are no fight.
pub fn pause_after(repairs: u32) -> Option<Duration> {
    let seconds = 2_u64.saturating_pow(repairs.checked_sub(FIGHT_REPAIRS)?);
    Some(Duration::from_secs(seconds).min(MAX_PAUSE))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn drift_names_fields_and_manager_but_no_value() {
        let entry = |manager: &str, key: &str| json!({"manager": manager, "fieldsV1": {"f:data": {key: {}}}});
        let secret = |a: &str, entries: Value| json!({"kind": "Secret", "metadata": {"managedFields": entries}, "data": {"a": a}});
        let before = secret(
            "old",
            json!([entry("other", "f:b"), entry("kubectl", "f:a")]),
        );
        let after = secret(
            "new",
            json!([entry("other", "f:b"), entry("work-agent", "f:a")]),
        );
        let drift = Drift::between(Some(&before), &after).unwrap();
        assert_eq!(drift.to_string(), "data.a, changed by kubectl");
        assert_eq!(
            Drift::between(Some(&secret("new", json!([]))), &after),
            None
        );
        assert_eq!(Drift::between(None, &after), Some(Drift::Deleted));
    }

    #[test]
    fn the_pause_of_a_fight_doubles_up_to_its_limit() {
        let seconds = |repairs| pause_after(repairs).map(|it| it.as_secs());
        let pauses = [4, 5, 6, u32::MAX].map(seconds);
        assert_eq!(pauses, [None, Some(1), Some(2), Some(300)]);
        assert!(MAX_PAUSE < FIGHT_TIMEOUT);
    }
}
