//! Stalls are counted for the whole process, so this test needs a binary of its own.

use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use muster_runtime::supervision::Health;
use muster_watchdog::Task;

#[test]
fn the_gauge_counts_threads_blocked_beyond_the_limit() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let assert_stalled = |limit: Duration, expected: usize| {
        metrics::with_local_recorder(&recorder, || Health::new().measure(limit));
        let page = recorder.handle().render();
        let line = format!("muster_threads_stalled {expected}\n");
        assert!(page.contains(&line), "{page}");
    };

    let first = Task::new("Test", "first").enter();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _second = Task::new("Test", "second").enter();
            assert_stalled(Duration::ZERO, 2);
            assert_stalled(Duration::MAX, 0);
        });
    });
    assert_stalled(Duration::ZERO, 1);
    drop(first);
    assert_stalled(Duration::ZERO, 0);
}
