//! The writes that a plan can ask for.

use serde::Serialize;
use serde_json::{Value, json};

use crate::apply::runs::without_finalizer;
use crate::protection::{is_of_a_work, writers};
use crate::removal::Permit;

/// A whole object to send.
#[derive(Debug, Clone, PartialEq)]
pub struct Write {
    /// The object.
    pub object: Value,
    /// The field manager of a server-side apply. Without one, the object is posted or replaced.
    pub manager: Option<String>,
    /// Whether that takes fields from other managers.
    pub force: bool,
}

impl Write {
    /// Sends an object without server-side apply.
    pub const fn plain(object: Value) -> Self {
        Self {
            object,
            manager: None,
            force: false,
        }
    }
}

/// One write to one object. Those without content are merge patches of the metadata.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Create the object.
    Create(Write),
    /// Change its content.
    Update(Write),
    /// Ask by a dry run whether the server would accept this object as the replacement.
    Try(Value),
    /// Set or remove [muster's annotations](crate::protection::AGENT_ANNOTATIONS).
    Annotate(Value),
    /// Correct its owner references, its managed fields or its finalizers.
    Own(Value),
    /// Remove the finalizer that holds a Job for its result.
    LetGo(Value),
    /// Take the work's fields out of it, by applying none.
    Withdraw(Write),
    /// Remove a record's owner reference, and other metadata that its work has added.
    Release {
        /// The patch.
        patch: Value,
        /// The UID of the record.
        record: String,
    },
    /// Delete it.
    Delete(Permit),
}

impl Step {
    /// Returns the step that sets these annotations.
    pub fn annotate(live: &Value, annotations: &Value) -> Self {
        Self::Annotate(
            json!({"metadata": {"uid": live["metadata"]["uid"], "annotations": annotations}}),
        )
    }

    /// Returns the step that removes muster's finalizer from a Job, if the Job has it.
    pub(super) fn let_go(live: &Value) -> Option<Self> {
        let others = without_finalizer(live)?;
        Some(Self::LetGo(metadata_patch(live, "finalizers", &others)))
    }

    /// Returns the step that removes the finalizers which manifests have put on an object.
    pub(super) fn without_shipped_finalizers(live: &Value) -> Option<Self> {
        let is_shipped = |name: &Value| {
            let mut works = writers(live).filter(|it| is_of_a_work(it));
            works.any(|it| {
                it["fieldsV1"]["f:metadata"]["f:finalizers"][format!("v:{name}")].is_object()
            })
        };
        let all = live["metadata"]["finalizers"].as_array()?;
        let others: Vec<_> = all.iter().filter(|it| !is_shipped(it)).collect();
        (others.len() < all.len()).then(|| Self::Own(metadata_patch(live, "finalizers", &others)))
    }
}

/// Returns a patch that replaces a whole list in the metadata, and therefore holds only for the
/// object as it was read.
pub fn metadata_patch(live: &Value, field: &str, list: &impl Serialize) -> Value {
    let metadata = &live["metadata"];
    json!({"metadata": {
        "uid": metadata["uid"],
        "resourceVersion": metadata["resourceVersion"],
        field: list,
    }})
}
