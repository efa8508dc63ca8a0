//! Gauges whose series end with their subject. The recorder keeps a series until the process ends.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The samples of each owner, oldest owner first.
static ALL: Mutex<BTreeMap<u64, Vec<Sample>>> = Mutex::new(BTreeMap::new());
static NEXT_OWNER: AtomicU64 = AtomicU64::new(0);

fn all() -> MutexGuard<'static, BTreeMap<u64, Vec<Sample>>> {
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The value of one series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    name: &'static str,
    help: &'static str,
    /// As in the text format, with their braces.
    labels: String,
    value: i64,
}

impl Sample {
    pub(crate) fn new<'a>(
        name: &'static str,
        help: &'static str,
        labels: impl Iterator<Item = (&'a str, &'a str)>,
        value: i64,
    ) -> Self {
        let pair = |(name, value): (&str, &str)| {
            format!("{name}=\"{}\"", escape(value).replace('"', "\\\""))
        };
        let pairs: Vec<_> = labels.map(pair).collect();
        Self {
            name,
            help,
            labels: if pairs.is_empty() {
                String::new()
            } else {
                format!("{{{}}}", pairs.join(","))
            },
            value,
        }
    }
}

fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\n', "\\n")
}

/// Owns some series, which end when it is dropped.
#[derive(Debug)]
pub struct TransientGauges(u64);

impl Default for TransientGauges {
    fn default() -> Self {
        Self(NEXT_OWNER.fetch_add(1, Ordering::Relaxed))
    }
}

impl TransientGauges {
    /// Replaces all its series.
    pub fn set(&self, samples: Vec<Sample>) {
        all().insert(self.0, samples);
    }
}

impl Drop for TransientGauges {
    fn drop(&mut self) {
        all().remove(&self.0);
    }
}

/// Renders the series of all [`TransientGauges`] in the Prometheus text format. If two own the same
/// series, the younger one counts.
pub fn render_transient_gauges() -> String {
    let samples: Vec<Sample> = all().values().flatten().cloned().collect();
    let mut families = BTreeMap::<_, BTreeMap<_, _>>::new();
    for sample in samples {
        let family = families.entry((sample.name, sample.help)).or_default();
        family.insert(sample.labels, sample.value);
    }
    let mut text = String::new();
    for ((name, help), series) in families {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "# HELP {name} {}\n# TYPE {name} gauge", escape(help));
        for (labels, value) in series {
            let _ = writeln!(text, "{name}{labels} {value}");
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Label, Metric};

    #[test]
    fn a_series_appears_once_and_ends_with_its_owner() {
        const SIZE: Metric = Metric::gauge("size", "Size.").labels(&[Label::CLUSTER]);
        let (old, new) = (TransientGauges::default(), TransientGauges::default());
        old.set(vec![SIZE.sample(&["a"], 1), SIZE.sample(&["\"b\\\n"], 2)]);
        new.set(vec![SIZE.sample(&["a"], 3)]);
        let head = "# HELP size Size.\n# TYPE size gauge\n";
        let (a, b) = (r#"size{cluster="a"} 3"#, r#"size{cluster="\"b\\\n"} 2"#);
        assert_eq!(render_transient_gauges(), format!("{head}{b}\n{a}\n\n"));
        drop(old);
        assert_eq!(render_transient_gauges(), format!("{head}{a}\n\n"));
        drop(new);
        assert_eq!(render_transient_gauges(), "");
    }
}
