//! Collects metrics, and passes them to the exporter when they are needed.
//!
//! Building the exporter spins for several milliseconds to calibrate a clock. That would be a
//! quarter of a hub's start, so it waits for the first scrape or upkeep.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Level, Metadata, Recorder, SharedString, Unit,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use metrics_util::registry::{AtomicStorage, Registry};
use muster_metrics::Metric;

/// The exporter ignores where a metric comes from.
const ORIGIN: Metadata<'_> = Metadata::new("muster", Level::INFO, None);

type Build = Box<dyn FnOnce() -> PrometheusRecorder + Send>;

/// The recorder of the process. Clones share their metrics.
#[derive(Clone)]
pub(super) struct BufferedRecorder {
    values: Arc<Registry<Key, AtomicStorage>>,
    exporter: Arc<LazyLock<PrometheusRecorder, Build>>,
}

impl BufferedRecorder {
    /// `catalog` provides the help texts.
    pub(super) fn new(builder: PrometheusBuilder, catalog: Vec<&'static Metric>) -> Self {
        let build = move || {
            let exporter = builder.build_recorder();
            metrics::with_local_recorder(&exporter, || {
                catalog.into_iter().for_each(Metric::describe);
            });
            exporter
        };
        Self {
            values: Arc::new(Registry::atomic()),
            exporter: Arc::new(LazyLock::new(Box::new(build))),
        }
    }

    /// Folds the samples so far into their histograms.
    pub(super) fn upkeep(&self) {
        self.values.visit_histograms(|key, samples| {
            let histogram = self.exporter.register_histogram(key, &ORIGIN);
            samples.clear_with(|block| block.iter().for_each(|sample| histogram.record(*sample)));
        });
        self.exporter.handle().run_upkeep();
    }

    /// Returns all metrics in the Prometheus text format.
    pub(super) fn render(&self) -> String {
        self.upkeep();
        self.values.visit_counters(|key, count| {
            let counter = self.exporter.register_counter(key, &ORIGIN);
            counter.absolute(count.load(Ordering::Acquire));
        });
        self.values.visit_gauges(|key, bits| {
            let gauge = self.exporter.register_gauge(key, &ORIGIN);
            gauge.set(f64::from_bits(bits.load(Ordering::Acquire)));
        });
        self.exporter.handle().render()
    }
}

impl Recorder for BufferedRecorder {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, help: SharedString) {
        self.exporter.describe_counter(key, unit, help);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, help: SharedString) {
        self.exporter.describe_gauge(key, unit, help);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, help: SharedString) {
        self.exporter.describe_histogram(key, unit, help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.values
            .get_or_create_counter(key, |count| count.clone().into())
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.values
            .get_or_create_gauge(key, |bits| bits.clone().into())
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.values
            .get_or_create_histogram(key, |samples| samples.clone().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scrape_shows_the_current_values_once() {
        let recorder = BufferedRecorder::new(PrometheusBuilder::new(), Vec::new());
        for round in 1..=3 {
            metrics::with_local_recorder(&recorder, || {
                metrics::counter!("up_total").increment(1);
                metrics::gauge!("down").decrement(1);
                metrics::histogram!("taken").record(1);
            });
            let text = recorder.render();
            for name in ["up_total ", "down -", "taken_count "] {
                assert!(text.contains(&format!("{name}{round}\n")), "{text}");
            }
        }
    }
}
