//! A freeze: for a limited time, the hub writes no work of a set, and agents repair no drift.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;

/// Annotation on a set: its frozen clusters, as a comma-separated list of `CLUSTER=END`.
pub const FROZEN_ANNOTATION: &str = "muster.dev/frozen";
/// On a work: the time until which its agent writes no object, and in brackets the seconds that were left.
pub const FROZEN_UNTIL_ANNOTATION: &str = "muster.dev/frozen-until";
/// Stands for all clusters.
pub const ALL: &str = "*";
/// The longest freeze.
pub const MAX_DURATION: Duration = Duration::from_secs(30 * 24 * 3600);

/// The freeze of one work, written as `2027-01-02T15:00:00Z[left=7200]` (RFC 9557).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkFreeze {
    /// Its end, by the hub's clock.
    pub until: Timestamp,
    /// How long it had yet to last when the hub wrote it. An agent measures that by its own clock.
    pub left: Option<Duration>,
}

impl WorkFreeze {
    /// Returns the freeze that ends `until`, as of `now`.
    pub fn new(until: Timestamp, now: Timestamp) -> Self {
        let left = Some(now.duration_until(until).try_into().unwrap_or_default());
        Self { until, left }
    }

    /// Reads the annotation of a work.
    pub fn parse(text: &str) -> Option<Self> {
        let seconds = text
            .split_once("[left=")
            .and_then(|it| it.1.strip_suffix(']'));
        let left = seconds
            .and_then(|it| it.parse().ok())
            .map(Duration::from_secs);
        Some(Self {
            until: text.parse().ok()?,
            left: left.map(|it| it.min(MAX_DURATION)),
        })
    }
}

impl fmt::Display for WorkFreeze {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.until)?;
        let seconds = self.left.map(|it| it.as_millis().div_ceil(1000));
        seconds.map_or(Ok(()), |it| write!(f, "[left={it}]"))
    }
}

/// When the freeze of each cluster ends, written as `edge-1=2027-01-02T15:00:00Z,*=…`.
///
/// The hub removes an entry that has ended once the works know that. So ending a freeze early means
/// setting its time to the past.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Freeze(pub BTreeMap<String, Timestamp>);

impl Freeze {
    /// Reads the annotation of a set. An entry without a valid time freezes nothing.
    pub fn read(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let text = annotations.and_then(|all| all.get(FROZEN_ANNOTATION));
        let entries = text.into_iter().flat_map(|it| it.split(','));
        let entries = entries.filter_map(|entry| {
            let (cluster, end) = entry.split_once('=')?;
            Some((cluster.trim().to_owned(), end.trim().parse().ok()?))
        });
        Self(entries.collect())
    }

    /// Returns the entries that have not ended.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Self {
        let mut left = self.clone();
        left.0.retain(|_, end| *end > now);
        left
    }

    /// Returns when the freeze of a cluster ends.
    pub fn until(&self, cluster: &str) -> Option<Timestamp> {
        self.0.get(cluster).max(self.0.get(ALL)).copied()
    }

    /// Says where the set is frozen, and until when, unless that has ended.
    pub fn describe(&self, now: Timestamp) -> Option<String> {
        let left = self.at(now).0;
        let (first, end) = left.first_key_value()?;
        let place = if first == ALL { "all clusters" } else { first };
        let others = match left.len() - 1 {
            0 => String::new(),
            count => format!(", and in {count} more"),
        };
        Some(format!("frozen in {place} until {end:.0}{others}"))
    }

    /// Returns the value of the annotation, or `None` if there should be none.
    pub fn annotation(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| self.to_string())
    }
}

impl fmt::Display for Freeze {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self
            .0
            .iter()
            .map(|(cluster, end)| format!("{cluster}={end}"));
        f.write_str(&entries.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_freeze_of_a_work_is_a_time_with_its_length() {
        let until = Timestamp::from_second(7200).unwrap();
        let text = WorkFreeze::new(until, Timestamp::UNIX_EPOCH).to_string();
        assert_eq!(text, "1970-01-01T02:00:00Z[left=7200]");
        assert_eq!(text.parse::<Timestamp>().unwrap(), until);
        let left = Some(Duration::from_secs(7200));
        assert_eq!(WorkFreeze::parse(&text), Some(WorkFreeze { until, left }));
    }

    #[test]
    fn the_later_of_two_freezes_counts_until_it_ends() {
        let text = "a=1970-01-01T00:00:09Z, * = 1970-01-01T00:00:05Z,b=soon,c";
        let freeze = Freeze::read(Some(&[(FROZEN_ANNOTATION.into(), text.into())].into()));
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(
            ["a", "b"].map(|it| freeze.until(it)),
            [Some(at(9)), Some(at(5))]
        );
        assert_eq!(
            freeze.at(at(5)).annotation().unwrap(),
            "a=1970-01-01T00:00:09Z"
        );
        assert_eq!(freeze.at(at(9)).annotation(), None);
    }
}
