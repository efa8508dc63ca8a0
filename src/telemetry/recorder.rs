//! A metrics recorder that is built while the process starts.
//!
//! The exporter calibrates its clock for several milliseconds, a quarter of the CPU time of a start.

use std::sync::{Arc, LazyLock};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use muster_metrics::Metric;

type Build = Box<dyn FnOnce() -> PrometheusRecorder + Send>;

/// Its first use waits until it is built, so no sample is lost.
#[derive(Clone)]
pub(super) struct LazyRecorder(Arc<LazyLock<PrometheusRecorder, Build>>);

impl LazyRecorder {
    pub(super) fn start(builder: PrometheusBuilder, catalog: Vec<&'static Metric>) -> Self {
        let this = Self(Arc::new(LazyLock::new(Box::new(move || {
            let recorder = builder.build_recorder();
            metrics::with_local_recorder(&recorder, || {
                catalog.into_iter().for_each(Metric::describe);
            });
            recorder
        }))));
        let shared = this.clone();
        // Without a thread, the first use builds it.
        let _ = std::thread::Builder::new().spawn(move || drop(shared.handle()));
        this
    }

    pub(super) fn handle(&self) -> PrometheusHandle {
        self.0.handle()
    }
}

impl Recorder for LazyRecorder {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_counter(key, unit, help);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_gauge(key, unit, help);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_histogram(key, unit, help);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.0.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.0.register_histogram(key, metadata)
    }
}
