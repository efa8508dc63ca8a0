//! Small text formats.

use muster::settings::{Settings, Sources};
use muster_apimachinery::go_duration;
use muster_apimachinery::labels::Selector;
use muster_apimachinery::quantity::Quantity;
use muster_cloudevents::bus::mqtt::DriverConfig;
use muster_fuzz::Corpus;
use muster_grpc::client::GrpcOptions;

use crate::corpora::files;

#[test]
fn fuzz_quantities() {
    Corpus::text(["100m", "1.5Gi", "-12e6", "0.000000001", "8Ei", "+.5k"]).fuzz_text(|text| {
        if let Ok(quantity) = Quantity::parse(text) {
            let canonical = quantity.to_string();
            assert_eq!(Quantity::parse(&canonical).unwrap().to_string(), canonical);
            let _ = (
                quantity.checked_add(quantity),
                quantity.round_up(-3).approximate(),
            );
        }
    });
}

#[test]
fn fuzz_durations() {
    Corpus::text(["1h30m", "1.5s", "300µs", "0", "2562047h47m16.854775807s"]).fuzz_text(|text| {
        assert!(go_duration::parse(text).is_err() || go_duration::is_well_formed(text));
    });
}

#[test]
fn fuzz_label_selectors() {
    let selectors = [
        "a=b,c!=d",
        "example.com/tier in (a, b),!x",
        "a notin (),b",
        "n>1,m<2,k==v",
    ];
    Corpus::text(selectors).fuzz_text(|text| {
        let _ = Selector::parse(text).map(|selector| selector.matches_with(|_| Some("1")));
    });
}

#[test]
fn fuzz_settings() {
    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    // The defaults' examples are valid keys too, so each group of lines is an input.
    let examples = files("config", "toml").concat().replace("\n# ", "\n");
    let keys = examples
        .lines()
        .filter(|line| line.starts_with('[') || line.contains(" = "));
    let keys = keys.collect::<Vec<_>>().join("\n");
    let sections = keys.split("\n[").map(|section| format!("[{section}"));
    Corpus::text(sections).short_run(300).fuzz(|input| {
        std::fs::write(file.path(), input).unwrap();
        let _ =
            Settings::load(&Sources::default().with_file(file.path())).map_err(|it| it.to_string());
    });
}

#[test]
fn fuzz_driver_files() {
    Corpus::text([
        "url: hub:8090\ncaData: YQ==\ntoken: t\nkeepAliveConfig: {enable: true, time: 30s}\n",
        "brokerHost: b:1\ndialTimeout: 1m\npubQoS: 1\ntopics: &t\n  sourceEvents: a/b/c/+/sourceevents\n  \
         agentEvents: $share/g/a/b/c/+/agentevents\nother: *t\n",
    ])
    .short_run(1_000)
    .fuzz_text(|yaml| drop((GrpcOptions::read(yaml), DriverConfig::read(yaml))));
}
