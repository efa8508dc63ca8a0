//! Keeps a protected set from replacing the values of a [key](crate::keys) unasked.

use serde_json::{Map, Value, json};

use super::state::{Failure, Next, ObjectPlan};
use crate::adoption::Refusal;
use crate::apply::Digest;
use crate::apply::runs::asks_for_recreation;
use crate::keys::{
    Claims, Replacement, SUPERSEDED_ANNOTATION, may_always_change, may_be_key, request,
    request_number, source_of, value_in,
};
use crate::plan::goal::{Content, SeenKey, Want};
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
    let is_lost = |name: &str, old: &Value| match value_in(&write.object, name) {
        Some(new) => new != *old,
        None => write.manager.is_none() || is_only_ours(name),
    };
    let values = live["data"].as_object().into_iter().flatten();
    let lost = values.filter(|(name, old)| *old != "" && is_lost(name, old));
    lost.map(|it| &**it.0).collect()
}

/// Names the values of a Secret that a manifest would not bring back.
fn other_values<'a>(new: &Value, live: &'a Value) -> Vec<&'a str> {
    let values = live["data"].as_object().into_iter().flatten();
    let other =
        values.filter(|(name, old)| *old != "" && value_in(new, name).as_ref() != Some(*old));
    other.map(|it| &**it.0).collect()
}

/// Identifies one replacement of a value. A new request makes it another one. The digest has both
/// values or neither, so that a reader of the metadata cannot test guesses of one.
fn replacement_of(new: &Value, live: &Value, name: &str) -> Value {
    let values = value_in(new, name).map(|it| (it, &live["data"][name]));
    json!(Digest::of(&(name, request(new), values)))
}

/// Reads the [`SUPERSEDED_ANNOTATION`].
fn superseded(live: &Value) -> Vec<Value> {
    let text = live["metadata"]["annotations"][SUPERSEDED_ANNOTATION].as_str();
    text.and_then(|it| serde_json::from_str(it).ok())
        .unwrap_or_default()
}

/// Returns the object that creates a deleted key again, unless its manifest has the same values.
fn restored(new: &Value, seen: &Value) -> Option<Value> {
    let names = other_values(new, seen);
    if names.is_empty() {
        return None;
    }
    // The agent becomes the writer of every value, and must not take those of others for drift.
    let mut noted = superseded(seen);
    for name in names.into_iter().filter(|it| is_of_the_cluster(seen, it)) {
        let digest = replacement_of(new, seen, name);
        if !noted.contains(&digest) {
            noted.push(digest);
        }
    }
    let mut copy = seen.clone();
    let fields = [
        "name",
        "namespace",
        "labels",
        "annotations",
        "ownerReferences",
    ];
    let metadata = copy["metadata"].as_object_mut()?;
    metadata.retain(|field, _| fields.contains(&field.as_str()));
    if !noted.is_empty() {
        let note = Value::from(noted).to_string();
        copy["metadata"]["annotations"][SUPERSEDED_ANNOTATION] = note.into();
    }
    Some(copy)
}

/// Makes a write keep these values. Returns whether it still adds an entry.
fn keep_in(write: &mut Write, live: &Value, names: &[&str]) -> bool {
    if !write.object["data"].is_object() {
        write.object["data"] = json!({});
    }
    for name in names {
        if let Some(Value::Object(texts)) = write.object.get_mut("stringData") {
            texts.remove(*name);
        }
        write.object["data"][*name] = live["data"][*name].clone();
    }
    // In a key that the agent has created again, an apply would remove the note.
    if let Some(note) = live["metadata"]["annotations"].get(SUPERSEDED_ANNOTATION) {
        write.object["metadata"]["annotations"][SUPERSEDED_ANNOTATION] = note.clone();
    }
    let fields = ["data", "stringData"].map(|it| write.object[it].as_object());
    let mut entries = fields.into_iter().flatten().flat_map(Map::keys);
    entries.any(|it| live["data"].get(it).is_none())
}

/// What becomes of a write to a Secret.
pub(super) enum KeyRuling {
    /// It goes ahead.
    Write,
    /// Something else comes first.
    First(Next),
    /// The Secret stays as it is, for this reason.
    Leave(String),
}

impl ObjectPlan {
    /// Fails if a step would take a value from a Secret that data needs. First asks which claims need it.
    ///
    /// A cluster that goes back keeps such values instead, because the way back must work. So do the
    /// later releases of the same manifest.
    pub(super) fn spare_key(
        &self,
        content: &Content,
        step: &mut Step,
        live: &Value,
    ) -> Result<KeyRuling, Failure> {
        let may_be_recreated = matches!(step, Step::Create(_))
            || self.goal.disposal.to_recreate
            || asks_for_recreation(live);
        let (Step::Create(write) | Step::Update(write)) = step else {
            return Ok(KeyRuling::Write);
        };
        if !is_secret(self.goal.id()) || !Policy::of(&self.goal.labels).is_on() {
            return Ok(KeyRuling::Write);
        }
        // The write of an update also has the annotations of earlier manifests.
        let (new, noted) = (content.manifest(), superseded(live));
        let is_noted = |name: &str| noted.contains(&replacement_of(&new, live, name));
        let mut lost = lost_values(write, live);
        lost.retain(|name| !self.may_replace(&new, live, name, is_noted(name)));
        if lost.is_empty() {
            return Ok(KeyRuling::Write);
        }
        let Some(claims) = &self.answers.locked else {
            return Ok(KeyRuling::First(Next::Locked));
        };
        let Some(claim) = claims.first() else {
            return Ok(KeyRuling::Write);
        };
        let secret = format!("{}/{}", self.goal.meta.namespace, self.goal.meta.name);
        let values = lost.join(", ");
        if !lost.iter().all(|name| is_noted(name)) {
            if !self.goes_back(live, &lost) {
                return Err(Failure::Adoption(Refusal::Key {
                    secret,
                    values,
                    claim: claim.clone(),
                }));
            }
            let digests = lost.iter().map(|name| replacement_of(&new, live, name));
            let note = json!({SUPERSEDED_ANNOTATION: digests.collect::<Value>().to_string()});
            if let Some(first) = self.patch(Step::annotate(live, &note)) {
                return Ok(KeyRuling::First(Next::Step(first)));
            }
        }
        // The earlier pods may need an entry that the later manifest has dropped.
        if !may_be_recreated && keep_in(write, live, &lost) {
            return Ok(KeyRuling::Write);
        }
        Ok(KeyRuling::Leave(format!(
            "Secret {secret} is the key to claim {claim}, and keeps its present values for {values}; \
             --replace-secret {secret} replaces them"
        )))
    }

    /// Returns what to remember of a Secret. The pods of any set may use it, so whether data needs it is
    /// only asked once it is gone.
    pub fn seen_key(&self) -> Option<SeenKey> {
        let (Want::Content(content), Some(live)) = (&self.goal.want, &self.live) else {
            return None;
        };
        // The cluster gives each new Secret of that type a new token.
        if !is_secret(self.goal.id())
            || !Policy::of(&self.goal.labels).is_on()
            || !self.is_ours(live)
            || live["type"] == "kubernetes.io/service-account-token"
        {
            return None;
        }
        let (new, noted) = (content.manifest(), superseded(live));
        let names = other_values(&new, live);
        let is_key = !self.goal.key.claims.is_empty()
            || !Claims::annotated(live).is_empty()
            || self.answers.locked.iter().any(|it| !it.is_empty());
        let is_withheld =
            (names.iter()).any(|name| noted.contains(&replacement_of(&new, live, name)));
        let spent = request(if is_withheld { &new } else { live });
        (is_key || may_be_key(&new)).then(|| SeenKey {
            request: Digest::of(&spent),
            // An entry that someone has added to an ordinary Secret is not worth a write of the record.
            is_superseded: (names.iter()).any(|it| is_key || value_in(&new, it).is_some()),
            claims: Some(Claims::annotated(live))
                .filter(|it| *it != self.goal.key.claims)
                .unwrap_or_default(),
            copy: Some(live.clone()),
        })
    }

    /// Returns whether a Secret has other values than those that the agent remembers.
    pub fn has_unseen_values(&self) -> bool {
        let values = |seen: Option<&SeenKey>| seen?.copy.as_ref().map(|it| it["data"].clone());
        values(self.seen_key().as_ref()) != values(self.past.key.as_ref())
    }

    /// Brings a key back as it was when someone deleted it, so that only [`Self::spare_key`] decides about
    /// its values. Fails if those are unknown, because the data would not open with those of the manifest.
    pub(super) fn restore_key(&self, content: &Content) -> Result<Option<Next>, Failure> {
        let (Some(seen), None) = (&self.past.key, &self.answers.deleted) else {
            return Ok(None);
        };
        let (new, key) = (content.manifest(), &self.goal.key);
        let goes_back = key.is_undone || key.is_from_backup || self.goal.disposal.to_restore;
        let is_requested =
            request(&new).is_some() && Digest::of(&request(&new)) != seen.request && !goes_back;
        if is_requested || may_always_change(&new) || !Policy::of(&self.goal.labels).is_on() {
            return Ok(None);
        }
        let copy = seen.copy.as_ref().and_then(|it| restored(&new, it));
        if seen.copy.is_some() && copy.is_none() {
            return Ok(None);
        }
        let Some(claims) = &self.answers.locked else {
            return Ok(Some(Next::Locked));
        };
        match (claims.first(), copy) {
            (None, _) => Ok(None),
            (Some(_), Some(copy)) => Ok(Some(Next::Step(Step::Create(Write::plain(copy))))),
            (Some(claim), None) => Err(Failure::Adoption(Refusal::DeletedKey {
                secret: format!("{}/{}", self.goal.meta.namespace, self.goal.meta.name),
                claim: claim.clone(),
            })),
        }
    }

    /// Returns whether a write is the one of [`Self::restore_key`].
    pub(super) fn restores_key(&self, write: &Write) -> bool {
        let Want::Content(content) = &self.goal.want else {
            return false;
        };
        matches!(self.restore_key(content), Ok(Some(Next::Step(Step::Create(own)))) if own.object == write.object)
    }

    fn is_ours(&self, live: &Value) -> bool {
        self.goal.record().owns(live) || self.past.was_ours || self.goal.key.is_known
    }

    /// A rollback goes on reporting a value that someone has changed in the cluster.
    fn goes_back(&self, live: &Value, lost: &[&str]) -> bool {
        let is_rollback =
            self.goal.disposal.to_restore && !lost.iter().any(|name| is_of_the_cluster(live, name));
        (self.goal.key.is_undone || is_rollback)
            && self.is_ours(live)
            && !self.goal.key.is_from_backup
    }

    fn may_replace(&self, new: &Value, live: &Value, name: &str, is_superseded: bool) -> bool {
        if has_kept_values(new) && !is_superseded || may_always_change(new) {
            return true;
        }
        if self.goal.key.is_from_backup || is_superseded {
            return false;
        }
        let (to_restore, is_undone) = (self.goal.disposal.to_restore, self.goal.key.is_undone);
        // A request counts once, and going back to its release does not renew it.
        let is_followed = request(new).is_some() && request(new) == request(live);
        let has_number = request(new).and_then(request_number).is_some();
        let is_void = is_undone || is_followed && has_number;
        if request(new).is_some() && !is_void {
            let is_spent = is_followed || to_restore;
            return !is_spent || !is_of_the_cluster(live, name);
        }
        // Kept values may never have been in a manifest, so nothing could restore them.
        if !self.is_ours(live) || has_kept_values(live) || is_of_the_cluster(live, name) {
            return false;
        }
        // A hub of 0.5 has not named the source of the present values.
        let is_rotation = source_of(new).is_some_and(|it| source_of(live).unwrap_or(it) == it)
            && !self.goal.key.is_source_doubtful;
        let is_meant = is_rotation || self.goal.may_overwrite && !is_undone;
        // The values that are there came without a request, so before the Secret was a key.
        let is_from_before = to_restore && Replacement::of(live) == Replacement::Nothing;
        if is_meant && !is_from_before && Replacement::of(new) != Replacement::Nothing {
            return true;
        }
        // A repair and the rollback of a failed replacement restore values that have worked. An undo
        // does not, because the data has moved on since.
        let is_rollback = to_restore && Replacement::of(live) == Replacement::Any;
        !is_undone && (is_rollback || self.past.is_repeat(&self.goal.want))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_keeps_values_is_needed_only_for_a_missing_entry() {
        let live = json!({"data": {"password": "Yg==", "added": "Yg=="}});
        for (texts, is_needed) in [
            (json!({"password": "a"}), false),
            (json!({"password": "a", "user": "a"}), true),
        ] {
            let mut write = Write::plain(json!({"stringData": texts}));
            let lost = lost_values(&write, &live);
            assert_eq!(keep_in(&mut write, &live, &lost), is_needed);
            assert_eq!(lost_values(&write, &live).join(","), "");
        }
    }

    #[test]
    fn a_key_is_restored_with_a_note_of_the_values_that_others_have_written() {
        let manager =
            |name: &str, field: &str| json!({"manager": name, "fieldsV1": {"f:data": {field: {}}}});
        let seen = json!({"data": {"ours": "YQ==", "theirs": "Yg=="}, "metadata": {"uid": "1",
            "managedFields": [manager("work-agent", "f:ours"), manager("app", "f:theirs")]}});
        let same = json!({"stringData": {"ours": "a", "theirs": "b", "new": "c"}});
        assert_eq!(restored(&same, &seen), None);

        let new = json!({"stringData": {"ours": "c", "new": "c"}});
        let copy = restored(&new, &seen).unwrap();
        assert_eq!(copy["data"], seen["data"]);
        assert!(copy["metadata"]["uid"].is_null());
        assert_eq!(superseded(&copy), [replacement_of(&new, &copy, "theirs")]);

        let mut write = Write::plain(new);
        assert!(keep_in(&mut write, &copy, &["ours", "theirs"]));
        assert_eq!(superseded(&write.object), superseded(&copy));
    }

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
