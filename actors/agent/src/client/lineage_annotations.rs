//! The lineage in the annotations of a record. Only this module knows the annotations of version 0.5: it
//! converts them when a record is read, and the first write removes them.

use std::collections::BTreeMap;

use muster_contract::restore::Restore;
use muster_work::lineage::{LINEAGE_ANNOTATION, Lineage};
use serde_json::{Map, Value, json};

/// The generation, a digest, the UID and the restore of a work, when that was created, and since when the
/// cluster has had objects that the hub has lost.
const FORMER: [&str; 3] = [
    "muster.dev/work-state",
    "muster.dev/work-created",
    "muster.dev/lost-since",
];

/// The former annotations go first, because an agent that was downgraded has updated only those.
pub(super) fn read(annotations: &BTreeMap<String, String>) -> Option<Lineage> {
    let [state, created, lost] = FORMER.map(|key| annotations.get(key));
    let Some(state) = state else {
        return serde_json::from_str(annotations.get(LINEAGE_ANNOTATION)?).ok();
    };
    let mut fields = state.splitn(4, ' ');
    Some(Lineage {
        generation: fields.next()?.parse().ok()?,
        uid: fields.nth(1)?.to_owned(),
        restore: fields.next().map(|it| Restore(it.to_owned())),
        created: created.and_then(|it| it.parse().ok()),
        is_ahead: lost.is_some(),
        ..Lineage::default()
    })
}

/// Returns the merge patch for the annotations that notes a lineage.
pub(crate) fn patch(lineage: &Lineage) -> Map<String, Value> {
    let mut patch = Map::new();
    patch.insert(LINEAGE_ANNOTATION.into(), json!(lineage).to_string().into());
    patch.extend(FORMER.map(|key| (key.to_owned(), Value::Null)));
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_record_is_converted_and_keeps_only_the_lineage() {
        let mut annotations = BTreeMap::from([
            (FORMER[0].to_owned(), "3 digest uid 2".to_owned()),
            (FORMER[1].to_owned(), "1970-01-01T00:00:00Z".to_owned()),
        ]);
        let expected = Lineage {
            generation: 3,
            uid: "uid".to_owned(),
            restore: Some(Restore("2".to_owned())),
            created: Some(jiff::Timestamp::UNIX_EPOCH),
            ..Lineage::default()
        };
        assert_eq!(read(&annotations).as_ref(), Some(&expected));
        for (key, value) in patch(&expected) {
            match value {
                Value::String(text) => annotations.insert(key, text),
                _ => annotations.remove(&key),
            };
        }
        assert_eq!(annotations.keys().collect::<Vec<_>>(), [LINEAGE_ANNOTATION]);
        assert_eq!(read(&annotations), Some(expected));
    }
}
