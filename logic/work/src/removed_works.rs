//! The works that agents have removed from a cluster, which a restored hub may [offer again](crate::lineage).
//!
//! They are the annotations of one `AppliedManifestWork` that belongs to no agent and owns nothing, like
//! [a kept object's](muster_contract::kept). Every agent may write that kind, and none evicts such a
//! record. Each work has an annotation of its own, so that a write needs no read and overwrites nothing.

use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_api::work::{AppliedManifestWork, AppliedManifestWorkSpec};
use muster_contract::kept::KEPT_KEY;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::lineage::Lineage;

/// The name of the record.
pub const RECORD_NAME: &str = "muster-removed-works";
/// The UID of a work follows this in its key.
const KEY_PREFIX: &str = "removed.muster.dev/";
/// Beyond this many, the oldest are forgotten.
const MAX_WORKS: usize = 300;
/// How many are left then. The gap spares most deletions a second write.
const WORKS_AFTER_TRIM: usize = 250;

#[derive(Serialize, Deserialize)]
struct Entry {
    at: Timestamp,
    work: Lineage,
}

/// Returns the annotations that note these works.
pub fn annotations(works: &[Lineage], at: Timestamp) -> BTreeMap<String, String> {
    let note = |it: &Lineage| {
        let work = Lineage {
            uid: it.uid.clone(),
            generation: it.generation,
            released: it.released,
            restore: it.restore.clone(),
            approval: it.approval.clone(),
            ..Lineage::default()
        };
        let key = format!("{KEY_PREFIX}{}", it.uid);
        (key, json!(Entry { at, work }).to_string())
    };
    works.iter().map(note).collect()
}

/// Returns a new record that is of no work.
pub fn record(name: &str, annotations: BTreeMap<String, String>) -> AppliedManifestWork {
    let spec = AppliedManifestWorkSpec {
        hub_hash: name.to_owned(),
        agent_id: name.to_owned(),
        manifest_work_name: name.to_owned(),
    };
    let mut record = AppliedManifestWork::new(name, spec);
    // The label marks the records that are of no work.
    record.metadata.labels = Some([(KEPT_KEY.to_owned(), "false".to_owned())].into());
    record.metadata.annotations = Some(annotations);
    record
}

/// Reads the record. The oldest work comes first.
pub fn read(record: &AppliedManifestWork) -> Vec<Lineage> {
    let all = record.metadata.annotations.iter().flatten();
    let mut entries: Vec<Entry> = all
        .filter(|it| it.0.starts_with(KEY_PREFIX))
        .filter_map(|it| serde_json::from_str(it.1).ok())
        .collect();
    entries.sort_by_key(|it| it.at);
    entries.into_iter().map(|it| it.work).collect()
}

/// Returns the merge patch of the annotations that forgets the oldest works, if there are too many.
pub fn trim(record: &AppliedManifestWork) -> Option<Value> {
    let works = read(record);
    (works.len() > MAX_WORKS).then(|| {
        let oldest = works.iter().take(works.len() - WORKS_AFTER_TRIM);
        let keys = oldest.map(|it| (format!("{KEY_PREFIX}{}", it.uid), Value::Null));
        Value::Object(keys.collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_removed_works_are_forgotten_first() {
        let (mut all, mut at) = (BTreeMap::new(), Timestamp::UNIX_EPOCH);
        for number in (0..=MAX_WORKS).rev() {
            assert_eq!(trim(&record(RECORD_NAME, all.clone())), None);
            let work = Lineage {
                uid: number.to_string(),
                ..Lineage::default()
            };
            at += jiff::SignedDuration::from_secs(1);
            all.extend(annotations(&[work], at));
        }
        let patch = trim(&record(RECORD_NAME, all.clone())).unwrap();
        all.retain(|key, _| patch.get(key).is_none());
        let left = read(&record(RECORD_NAME, all));
        assert_eq!(left.len(), WORKS_AFTER_TRIM);
        assert_eq!(left.last().unwrap().uid, "0");
    }
}
