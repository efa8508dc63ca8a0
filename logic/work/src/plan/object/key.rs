//! Keeps a protected set from replacing the values of a [key](crate::keys) unasked.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::state::{Failure, Next, ObjectPlan};
use crate::adoption::Refusal;
use crate::keys::{Replacement, may_always_change, request};
use crate::plan::step::{Step, Write};
use crate::protection::{Policy, has_kept_values, is_of_a_work, is_secret, writers};
use crate::survey::is_of_any_agent;

/// Returns the field managers of one value of a Secret.
fn writers_of<'a>(live: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    let field = format!("f:{name}");
    writers(live).filter(move |it| it["fieldsV1"]["f:data"][&field].is_object())
}

/// Returns whether someone has written a value in the cluster, so that no manifest could restore it.
fn is_of_the_cluster(live: &Value, name: &str) -> bool {
    let managers = writers_of(live, name).filter_map(|it| it["manager"].as_str());
    let mut managers = managers.peekable();
    managers.peek().is_some() && !managers.any(is_of_any_agent)
}

/// Names the values of a Secret that a write would replace or remove.
fn lost_values<'a>(write: &Write, live: &'a Value) -> Vec<&'a str> {
    // A server-side apply removes only the fields that no other manager has.
    let is_only_ours = |name: &str| {
        let mut managers = writers_of(live, name).peekable();
        managers.peek().is_some() && managers.all(is_of_a_work)
    };
    let is_lost = |name: &str, old: &Value| {
        let text = write.object["stringData"][name].as_str();
        let new = text.map(|it| Value::from(STANDARD.encode(it)));
        match new.as_ref().or_else(|| write.object["data"].get(name)) {
            Some(new) => new != old,
            None => write.manager.is_none() || is_only_ours(name),
        }
    };
    let values = live["data"].as_object().into_iter().flatten();
    let lost = values.filter(|(name, old)| *old != "" && is_lost(name, old));
    lost.map(|it| &**it.0).collect()
}

impl ObjectPlan {
    /// Fails if a step would take a value from a Secret that data needs. First asks which claims need it.
    pub(super) fn spare_key(&self, step: &Step, live: &Value) -> Result<Option<Next>, Failure> {
        let (Step::Create(write) | Step::Update(write)) = step else {
            return Ok(None);
        };
        if !is_secret(self.goal.id()) || !Policy::of(&self.goal.labels).is_on() {
            return Ok(None);
        }
        let mut lost = lost_values(write, live);
        lost.retain(|name| !self.may_replace(&write.object, live, name));
        match &self.answers.locked {
            _ if lost.is_empty() => Ok(None),
            None => Ok(Some(Next::Locked)),
            Some(claims) => claims.first().map_or(Ok(None), |claim| {
                Err(Failure::Adoption(Refusal::Key {
                    secret: format!("{}/{}", self.goal.meta.namespace, self.goal.meta.name),
                    values: lost.join(", "),
                    claim: claim.clone(),
                }))
            }),
        }
    }

    fn may_replace(&self, new: &Value, live: &Value, name: &str) -> bool {
        let is_ours = self.goal.record().owns(live) || self.past.was_ours || self.goal.key.is_known;
        // A repair and the undo of a replacement only restore values that the set had before.
        let is_return = self.past.is_repeat(&self.goal.want)
            || self.goal.disposal.to_restore && Replacement::of(live) == Replacement::Any;
        // A request counts once, and going back to its release does not renew it.
        let is_spent = request(new)
            .is_some_and(|it| request(live) == Some(it) || self.goal.disposal.to_restore);
        match Replacement::of(new) {
            _ if has_kept_values(new) => true,
            _ if self.goal.key.is_from_backup && !may_always_change(new) => false,
            Replacement::Any => !is_spent || !is_of_the_cluster(live, name),
            // Kept values may never have been in a manifest, so nothing could restore them.
            _ if !is_ours || has_kept_values(live) || is_of_the_cluster(live, name) => false,
            // The values that are there came without a request, so before the Secret was a key.
            Replacement::Own => {
                !self.goal.disposal.to_restore || Replacement::of(live) != Replacement::Nothing
            }
            Replacement::Nothing => is_return,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_is_lost_if_it_changes_or_the_write_removes_it() {
        let manager =
            |name: &str, field: &str| json!({"manager": name, "fieldsV1": {"f:data": {field: {}}}});
        let live = json!({"data": {"empty": "", "ours": "YQ==", "theirs": "Yg=="},
            "metadata": {"managedFields": [manager("work-agent", "f:ours"), manager("app", "f:theirs")]}});
        for (object, is_applied, expected) in [
            (
                json!({"stringData": {"ours": "a", "empty": "c", "new": "d"}}),
                true,
                "",
            ),
            (json!({"stringData": {"ours": "a"}}), false, "theirs"),
            (
                json!({"data": {"ours": "YQ==", "theirs": "YQ=="}}),
                true,
                "theirs",
            ),
            (json!({}), true, "ours"),
        ] {
            let write = Write {
                manager: is_applied.then(|| "work-agent".to_owned()),
                ..Write::plain(object)
            };
            assert_eq!(lost_values(&write, &live).join(","), expected, "{write:?}");
        }
    }
}
