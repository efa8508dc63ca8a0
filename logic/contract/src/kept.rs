//! The list of what protected sets have left on a cluster.
//!
//! Each entry is an `AppliedManifestWork` of its own that belongs to no agent and owns nothing. So
//! the list outlives the set and the hub's store, and needs no further CRD or right.

use jiff::Timestamp;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork, AppliedManifestWorkSpec};
use serde::{Deserialize, Serialize};

/// Label on a record that lists kept objects. The annotation with this key has the list as JSON.
pub const KEPT_KEY: &str = "muster.dev/kept";
/// Annotation on such a record: the ID of the agent that has kept the object.
const KEEPER_ANNOTATION: &str = "muster.dev/kept-by";
const AGENT_ID: &str = "muster-kept";

/// An object that was released instead of deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Kept {
    /// The owner label of its set.
    pub set: String,
    /// Its kind.
    pub kind: String,
    /// The object.
    pub object: AppliedManifestResourceMeta,
    /// What would have deleted it, such as `SetDeleted`.
    pub cause: String,
    /// Why it stayed.
    pub reason: String,
    /// Since when.
    pub since: Timestamp,
    /// Whether someone else has created it.
    pub adopted: bool,
}

impl Kept {
    /// Returns the name of its record.
    pub fn record_name(&self) -> String {
        format!("{AGENT_ID}-{}", self.object.uid)
    }

    /// Returns its record, as the agent with this ID writes it.
    pub fn record(&self, agent_id: &str) -> AppliedManifestWork {
        let spec = AppliedManifestWorkSpec {
            hub_hash: AGENT_ID.to_owned(),
            agent_id: AGENT_ID.to_owned(),
            manifest_work_name: self.record_name(),
        };
        let mut record = AppliedManifestWork::new(&self.record_name(), spec);
        let entry = serde_json::json!(self).to_string();
        record.metadata.labels = Some([(KEPT_KEY.to_owned(), "true".to_owned())].into());
        record.metadata.annotations = Some(
            [
                (KEPT_KEY.to_owned(), entry),
                (KEEPER_ANNOTATION.to_owned(), agent_id.to_owned()),
            ]
            .into(),
        );
        record
    }

    /// Reads a record, if it is one of these.
    pub fn read(record: &AppliedManifestWork) -> Option<Self> {
        let entry = record.metadata.annotations.as_ref()?.get(KEPT_KEY)?;
        serde_json::from_str(entry).ok()
    }

    /// Reads a record for the users of one agent's hub. Another hub may have a set of the same name, so
    /// what another agent has kept is listed as `SET.by-AGENT`.
    pub fn read_for(record: &AppliedManifestWork, agent_id: &str) -> Option<Self> {
        let mut kept = Self::read(record)?;
        let keeper = record.metadata.annotations.as_ref()?.get(KEEPER_ANNOTATION);
        if let Some(other) = keeper.filter(|it| *it != agent_id) {
            let short = other.chars().filter(char::is_ascii_alphanumeric).take(6);
            kept.set = format!(
                "{}.by-{}",
                kept.set,
                short.collect::<String>().to_lowercase()
            );
        }
        Some(kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_another_agent_has_kept_has_another_name() {
        let kept = Kept {
            set: "default.web".to_owned(),
            kind: "PersistentVolumeClaim".to_owned(),
            object: AppliedManifestResourceMeta::default(),
            cause: "SetDeleted".to_owned(),
            reason: String::new(),
            since: Timestamp::UNIX_EPOCH,
            adopted: false,
        };
        let set = |agent| {
            Kept::read_for(&kept.record("0123456789"), agent)
                .unwrap()
                .set
        };
        assert_eq!(set("0123456789"), "default.web");
        assert_eq!(set("other"), "default.web.by-012345");
    }
}
