//! How many clusters a set has had in the last hour, so that small removals add up.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

/// Annotation on a set: for each period with a removal, its end and the most clusters in it.
const ANNOTATION: &str = "muster.dev/peak-clusters";
const MEMORY_SECONDS: i64 = 3600;
/// The length of a period. A set that keeps shrinking writes the annotation once in each.
const PERIOD_SECONDS: i64 = 300;

/// The sizes of a set before its recent removals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peaks(BTreeMap<Timestamp, usize>);

impl Peaks {
    pub(crate) const NONE: Self = Self(BTreeMap::new());

    /// Reads a set's annotation. An invalid one counts as absent.
    pub fn read(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let text = annotations.and_then(|all| all.get(ANNOTATION));
        let read = text.and_then(|text| serde_json::from_str(text).ok());
        Self(read.unwrap_or_default())
    }

    /// Returns the `annotations` of a merge patch.
    pub fn patch(&self) -> Value {
        json!({ANNOTATION: (!self.0.is_empty()).then(|| json!(self.0).to_string())})
    }

    /// Returns the most clusters within the hour before `now`.
    pub(crate) fn most(&self, now: Timestamp) -> usize {
        let recent = self.0.iter().filter(|(end, _)| is_recent(**end, now));
        recent.map(|(_, clusters)| *clusters).max().unwrap_or(0)
    }

    pub(crate) fn record(&mut self, clusters: usize, now: Timestamp) {
        let end = (now.as_second().div_euclid(PERIOD_SECONDS) + 1) * PERIOD_SECONDS;
        self.0.retain(|end, _| is_recent(*end, now));
        let most = self.0.entry(Timestamp::from_second(end).unwrap_or(now));
        let most = most.or_default();
        *most = clusters.max(*most);
    }
}

fn is_recent(end: Timestamp, now: Timestamp) -> bool {
    now.as_second() - end.as_second() < MEMORY_SECONDS
}
