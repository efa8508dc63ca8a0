//! What a carrier asks an agent about its [kept objects](crate::kept), and the entries of the answer.

use std::fmt::Display;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::carrier::{API_VERSION, MAX_ANSWER_BYTES, MAX_SPEC_BYTES};
use super::{Answer, Content, State, UnpackError};
use crate::kept::Kept;

/// The most objects that one request deletes or forgets.
pub const MAX_UIDS: usize = 1000;
const KIND: &str = "KeptQuery";

/// What to do with kept objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// List them.
    List,
    /// Find out what the deletion of some would do.
    Inspect {
        /// Their UIDs.
        uids: Vec<String>,
    },
    /// Delete some.
    Delete {
        /// Their UIDs.
        uids: Vec<String>,
        /// When they were inspected. One that has got new contents since stays.
        time: Timestamp,
    },
    /// Drop some from the list, and leave them as they are.
    Forget {
        /// Their UIDs.
        uids: Vec<String>,
    },
}

/// What an agent is asked. It refuses a field that it does not know, since that may narrow it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// The hub's namespace whose sets count. `None` for all.
    pub namespace: Option<String>,
    /// The owner label of the one set that counts.
    pub set: Option<String>,
    /// What to do.
    pub action: Action,
}

/// A kept object, as its agent reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The object.
    #[serde(flatten)]
    pub kept: Kept,
    /// What would go with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub contents: Vec<String>,
    /// Why it cannot be deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocker: Option<String>,
}

impl Entry {
    /// Creates the entry of an object that was not inspected.
    pub const fn new(kept: Kept) -> Self {
        Self {
            kept,
            contents: Vec::new(),
            blocker: None,
        }
    }

    /// Creates the entry of an object that cannot be deleted.
    pub fn blocked(kept: Kept, why: impl Display) -> Self {
        Self {
            blocker: Some(why.to_string()),
            ..Self::new(kept)
        }
    }

    /// Returns the answer that carries some entries.
    pub fn pack(entries: &[Self]) -> Answer {
        if entries.is_empty() {
            return Answer::empty(State::Answered, "");
        }
        let rows = entries.iter().flat_map(serde_json::value::to_raw_value);
        let content = Content {
            rows: rows.collect(),
            ..Content::default()
        };
        Answer::pack(content, None, MAX_ANSWER_BYTES)
    }

    /// Returns the entries of an answer.
    pub fn unpack(answer: &Answer) -> Result<Vec<Self>, UnpackError> {
        let rows = answer.unpack()?.rows;
        let entries = rows.iter().flat_map(|it| serde_json::from_str(it.get()));
        Ok(entries.collect())
    }
}

impl Request {
    /// Returns whether an entry of a cluster's list is meant.
    pub fn is_about(&self, kept: &Kept) -> bool {
        let is_named = match &self.action {
            Action::Inspect { uids } | Action::Delete { uids, .. } | Action::Forget { uids } => {
                uids.contains(&kept.object.uid)
            }
            Action::List => true,
        };
        is_named && self.is_about_set(&kept.set)
    }

    /// Returns whether the entries of the set with this owner label can be meant.
    pub fn is_about_set(&self, label: &str) -> bool {
        // The label is `namespace.name`, and a namespace has no dot.
        let namespace = label.split_once('.').map(|it| it.0);
        (self.namespace.as_deref()).is_none_or(|it| Some(it) == namespace)
            && self.set.as_ref().is_none_or(|it| it == label)
    }

    /// Returns the spec of its carriers.
    pub fn spec(&self, executor: Option<&Value>) -> Value {
        let mut spec = json!({"workload": {"manifests": [{
            "apiVersion": API_VERSION, "kind": KIND, "metadata": {"name": "kept"}, "request": self}]}});
        if let Some(executor) = executor {
            spec["executor"] = executor.clone();
        }
        spec
    }

    /// Returns `None` unless this is the spec of such a carrier.
    pub fn of(spec: &str) -> Option<Self> {
        if spec.len() > MAX_SPEC_BYTES || !spec.contains(KIND) {
            return None;
        }
        let spec: Value = spec.parse().ok()?;
        let [only] = &spec["workload"]["manifests"].as_array()?[..] else {
            return None;
        };
        let request = Self::deserialize(&only["request"]).ok();
        request.filter(|_| only["apiVersion"] == API_VERSION && only["kind"] == KIND)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(set: &str) -> Kept {
        let object = json!({"version": "v1", "resource": "persistentvolumeclaims",
            "namespace": "shop", "name": "data", "uid": "u"});
        let kept = json!({"set": set, "kind": "PersistentVolumeClaim", "object": object,
            "cause": "SetDeleted", "reason": "", "since": "2026-01-01T00:00:00Z", "adopted": false});
        serde_json::from_value(kept).unwrap()
    }

    #[test]
    fn a_request_of_a_namespace_reaches_only_its_sets_and_the_largest_fits_a_carrier() {
        let mut uids = vec!["0".repeat(36); MAX_UIDS - 1];
        uids.push("u".to_owned());
        let request = Request {
            namespace: Some("shop".to_owned()),
            set: None,
            action: Action::Forget { uids },
        };
        let request = Request::of(&request.spec(None).to_string()).unwrap();
        assert!(request.is_about(&kept("shop.web")));
        for other in ["shop-2.web", "other.shop", "shop", ""] {
            assert!(!request.is_about(&kept(other)), "{other}");
        }
    }

    #[test]
    fn entries_survive_their_answer() {
        for entries in [vec![], vec![Entry::blocked(kept("a.b"), "why")]] {
            assert_eq!(Entry::unpack(&Entry::pack(&entries)).unwrap(), entries);
        }
    }
}
