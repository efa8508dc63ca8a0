//! Metric descriptors: name, kind, unit, labels and help text.
//!
//! Each module declares its metrics as constants and lists them in `METRICS`. The recorder's
//! descriptions and the metrics reference are generated from these lists.
//!
//! ```
//! use muster_metrics::{Label, Metric};
//!
//! const WRITES: Metric = Metric::counter("muster_example_writes_total", "Writes, by result.")
//!     .labels(&[Label::one_of("result", &[("ok", "it was taken"), ("error", "it was not")])]);
//! /// What this module records.
//! pub const METRICS: &[Metric] = &[WRITES];
//!
//! metrics::counter!(WRITES.name, "result" => "ok").increment(1);
//! assert!(WRITES.accepts([("result", "ok")]));
//! assert!(!WRITES.accepts([("result", "good")]));
//! ```

mod transient;

use std::fmt;

use metrics::{describe_counter, describe_gauge, describe_histogram};

pub use self::transient::{Sample, TransientGauges, render_transient_gauges};

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Starts at 0 and only increases.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Counts values in buckets.
    Histogram,
}

impl fmt::Display for Kind {
    /// Formats the kind as in a Prometheus `# TYPE` line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        })
    }
}

/// The unit of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A number of things, which the help text names.
    Count,
    /// Seconds.
    Seconds,
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Count => "count",
            Self::Seconds => "seconds",
        })
    }
}

impl From<Unit> for metrics::Unit {
    fn from(unit: Unit) -> Self {
        match unit {
            Unit::Count => Self::Count,
            Unit::Seconds => Self::Seconds,
        }
    }
}

/// A label of a metric. Every series has exactly the labels of its metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Label {
    /// Name of the label.
    pub name: &'static str,
    /// Allowed values.
    pub values: Values,
}

/// The allowed values of a label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Values {
    /// A fixed set of values, each with its meaning.
    OneOf(&'static [(&'static str, &'static str)]),
    /// Names from the settings or the code, with a description.
    Names(&'static str),
}

impl Label {
    /// The name of one of the clusters that this process is configured for.
    pub const CLUSTER: Self = Self::names("cluster", "name of the managed cluster");

    /// Creates a label with a fixed set of values and their meanings.
    pub const fn one_of(
        name: &'static str,
        values: &'static [(&'static str, &'static str)],
    ) -> Self {
        Self {
            name,
            values: Values::OneOf(values),
        }
    }

    /// Creates a label whose values are names, described by `what`.
    pub const fn names(name: &'static str, what: &'static str) -> Self {
        Self {
            name,
            values: Values::Names(what),
        }
    }

    fn accepts(&self, name: &str, value: &str) -> bool {
        let fits = match self.values {
            Values::OneOf(values) => values.iter().any(|(one, _)| *one == value),
            Values::Names(_) => true,
        };
        self.name == name && fits
    }
}

/// The descriptor of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    /// `muster_<area>_<thing>`, with unit and `_total` suffixes by Prometheus' conventions.
    pub name: &'static str,
    /// Counter, gauge or histogram.
    pub kind: Kind,
    /// Unit of the value.
    pub unit: Unit,
    /// Labels of each series.
    pub labels: &'static [Label],
    /// Help text, in full sentences.
    pub help: &'static str,
}

impl Metric {
    const fn new(name: &'static str, kind: Kind, help: &'static str) -> Self {
        Self {
            name,
            kind,
            unit: Unit::Count,
            labels: &[],
            help,
        }
    }

    /// Creates a counter without labels.
    pub const fn counter(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Kind::Counter, help)
    }

    /// Creates a gauge without labels.
    pub const fn gauge(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Kind::Gauge, help)
    }

    /// Creates a histogram of durations in seconds, without labels.
    pub const fn durations(name: &'static str, help: &'static str) -> Self {
        Self::new(name, Kind::Histogram, help).in_seconds()
    }

    /// Sets the unit to seconds.
    #[must_use]
    pub const fn in_seconds(mut self) -> Self {
        self.unit = Unit::Seconds;
        self
    }

    /// Sets the labels.
    #[must_use]
    pub const fn labels(mut self, labels: &'static [Label]) -> Self {
        self.labels = labels;
        self
    }

    /// Registers the help text with the global recorder.
    pub fn describe(&self) {
        let (name, unit, help) = (self.name, self.unit.into(), self.help);
        match self.kind {
            Kind::Counter => describe_counter!(name, unit, help),
            Kind::Gauge => describe_gauge!(name, unit, help),
            Kind::Histogram => describe_histogram!(name, unit, help),
        }
    }

    /// Returns a sample for [`TransientGauges`], with the values of the labels in their order.
    pub fn sample(&self, labels: &[&str], value: impl TryInto<i64>) -> Sample {
        let names = self.labels.iter().map(|label| label.name);
        let value = value.try_into().unwrap_or(i64::MAX);
        Sample::new(
            self.name,
            self.help,
            names.zip(labels.iter().copied()),
            value,
        )
    }

    /// Returns whether `labels` are exactly the declared labels, in any order, with allowed values.
    pub fn accepts<'a>(&self, labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> bool {
        let mut left: Vec<&Label> = self.labels.iter().collect();
        for (name, value) in labels {
            let Some(at) = left.iter().position(|label| label.accepts(name, value)) else {
                return false;
            };
            left.swap_remove(at);
        }
        left.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVENTS: Metric = Metric::counter("muster_test_events_total", "Events.").labels(&[
        Label::CLUSTER,
        Label::one_of("result", &[("ok", "taken"), ("error", "not taken")]),
    ]);

    #[test]
    fn series_have_the_declared_labels_and_values_and_no_other() {
        assert!(EVENTS.accepts([("cluster", "any"), ("result", "ok")]));
        assert!(EVENTS.accepts([("result", "error"), ("cluster", "")]));
        for labels in [
            &[("cluster", "any")][..],
            &[("cluster", "any"), ("result", "fine")],
            &[("cluster", "any"), ("cluster", "any")],
            &[("cluster", "any"), ("result", "ok"), ("sink", "log")],
            &[],
        ] {
            assert!(!EVENTS.accepts(labels.iter().copied()), "{labels:?}");
        }
    }

    #[test]
    fn kinds_and_units_are_those_that_prometheus_knows() {
        let time = Metric::durations("muster_test_duration_seconds", "Time.");
        assert_eq!((time.kind, time.unit), (Kind::Histogram, Unit::Seconds));
        let age = Metric::gauge("muster_test_age_seconds", "Age.").in_seconds();
        assert_eq!(format!("{} in {}", age.kind, age.unit), "gauge in seconds");
        assert_eq!(
            format!("{} in {}", EVENTS.kind, EVENTS.unit),
            "counter in count"
        );
    }
}
