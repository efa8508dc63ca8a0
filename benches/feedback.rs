//! P7: what it costs to read the feedback values of an object.
//!
//! Subject: `muster_work::feedback` reads the three well-known values of a Deployment and one path
//! with a filter, from the object's bytes and from the decoded object. Floors, in the same rounds:
//! code that is written for just these values, and a copy of the result. Peer: upstream's
//! evaluation, as recorded.
//!
//! Each rule is then measured alone, from the decoded object and from bytes. The floors are a
//! direct field lookup and `serde_json` alone.

use std::hint::black_box;

use anyhow::{Result, ensure};
use muster_api::work::FeedbackRule;
use muster_work::feedback::{FeedbackLimits, FeedbackPlan};
use muster_work::manifest::Gvk;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::support::figure::{Figure, Report};
use crate::support::fixtures;
use crate::support::machine::{Calibration, cpu_each};
use crate::support::rounds::{Ratio, median};
use crate::support::size::sized;
use crate::support::slow;

const ROUNDS: usize = sized(15, 2);
const EVALUATIONS: usize = sized(2_000, 200);
const NS_PER_US: f64 = 1_000.0;

/// The goals in µs and as a ratio to upstream's CPU time, which follows, in µs.
const FROM_BYTES: (f64, f64, f64) = (1.5, 25.0, 38.8);
const DECODED: (f64, f64, f64) = (0.4, 50.0, 19.6);

const FLOOR: &str = "serde_json skipping over the object, and copying the result";

pub(crate) fn run() -> Result<()> {
    let mut report = Report::start();
    let calibration = Calibration::measure();
    let object = fixtures::deployment();
    let text = object.to_string();
    let rules = fixtures::feedback_rules();
    let plan = FeedbackPlan::compile(&rules);
    let limits = FeedbackLimits::default();
    let values = plan.evaluate(&object, limits);
    ensure!(
        values.values.len() == 4 && values.errors.is_empty(),
        "odd feedback: {values:?}"
    );

    let gvk = Gvk::of(&object);
    ensure!(
        plan.scan(&text, gvk).as_ref() == Some(&values),
        "the scan differs"
    );
    ensure!(typed_by_hand(&text) == 4, "the floor finds other values");
    let slow_down = || {
        if slow::injected() {
            // What upstream does, many times over: paths are parsed again for each object.
            for _ in 0..50 {
                black_box(FeedbackPlan::compile(&rules));
            }
        }
    };
    let evaluate = |object: &Value| {
        slow_down();
        drop(black_box(plan.evaluate(black_box(object), limits)));
    };
    let skip = || serde_json::from_str::<IgnoredAny>(black_box(&text));
    let (mut floors, mut from_bytes, mut decoded) = (Vec::new(), Vec::new(), Vec::new());
    let (mut results, mut typed) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        floors.push(cpu_each(EVALUATIONS, || {
            drop(black_box((skip(), values.clone())));
        }));
        results.push(cpu_each(EVALUATIONS, || {
            let object = black_box(&object);
            let found = well_known_by_hand(object) + filter_by_hand(object);
            drop(black_box((Gvk::of(object), found, values.clone())));
        }));
        typed.push(cpu_each(EVALUATIONS, || {
            drop(black_box((typed_by_hand(black_box(&text)), values.clone())));
        }));
        from_bytes.push(cpu_each(EVALUATIONS, || {
            slow_down();
            drop(black_box(plan.scan(black_box(&text), gvk)));
        }));
        decoded.push(cpu_each(EVALUATIONS, || evaluate(&object)));
    }

    let params = json!({"object_bytes": text.len(), "values": 4, "rounds": ROUNDS,
        "evaluations": EVALUATIONS});
    for (figure, measured, (most, wanted_ratio, recorded), (floor, is)) in [
        (
            "CPU of feedback from an object's bytes",
            &from_bytes,
            FROM_BYTES,
            (
                &typed,
                "serde_json decoding a struct of just these fields, and copying the result",
            ),
        ),
        (
            "CPU of feedback from a decoded object",
            &decoded,
            DECODED,
            (
                &results,
                "looking up its type and the fields by hand, and copying the result",
            ),
        ),
    ] {
        let value = median(measured);
        let peer = calibration.scaled(recorded);
        let most = most.min(peer / wanted_ratio);
        report.add(
            Figure::new("P7", figure, value, "µs")
                .below(peer, "OCM statusfeedback, recorded, scaled by calibration")
                .met(value <= most)
                .floor(most, median(floor), is)
                .params(calibration.params())
                .params(params.clone()),
        );
    }
    let ratio = Ratio::of(&floors, &from_bytes);
    report.add(
        Figure::new(
            "P7",
            "feedback from bytes beside its floor",
            median(&from_bytes),
            "µs",
        )
        .in_rounds(median(&floors), FLOOR, ratio)
        .params(params),
    );
    single_rules(&mut report, &object, &rules, calibration)
}

/// A rule on its own.
struct Single {
    name: &'static str,
    /// Looks up the same fields directly and returns their number.
    by_hand: fn(&Value) -> usize,
    by_hand_is: &'static str,
    /// Upstream's CPU time from the decoded object, in µs.
    recorded: f64,
}

const SINGLES: [Single; 2] = [
    Single {
        name: "well-known values of a Deployment",
        by_hand: well_known_by_hand,
        by_hand_is: "three lookups in the status, same rounds",
        recorded: 6.8,
    },
    Single {
        name: "one path with a filter",
        by_hand: filter_by_hand,
        by_hand_is: "a loop over the list, same rounds",
        recorded: 15.1,
    },
];

fn single_rules(
    report: &mut Report,
    object: &Value,
    rules: &[FeedbackRule],
    calibration: Calibration,
) -> Result<()> {
    let limits = FeedbackLimits::default();
    let text = object.to_string();
    let decode = || serde_json::from_str::<IgnoredAny>(black_box(&text));
    for (single, rule) in SINGLES.iter().zip(rules) {
        let Single { name, by_hand, .. } = single;
        let plan = FeedbackPlan::compile(std::slice::from_ref(rule));
        let found = plan.evaluate(object, limits).values.len();
        ensure!(
            found == by_hand(object),
            "{name}: the rule finds {found} values"
        );
        let evaluate = |object: &Value| {
            if slow::injected() {
                black_box(FeedbackPlan::compile(rules));
            }
            drop(black_box(plan.evaluate(black_box(object), limits)));
        };
        let (mut hands, mut decoded) = (Vec::new(), Vec::new());
        let (mut decoding, mut from_bytes) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            hands.push(cpu_each(EVALUATIONS, || {
                black_box(by_hand(black_box(object)));
            }));
            decoded.push(cpu_each(EVALUATIONS, || evaluate(object)));
            decoding.push(cpu_each(EVALUATIONS, || drop(black_box(decode()))));
            from_bytes.push(cpu_each(EVALUATIONS, || {
                drop(black_box(plan.scan(black_box(&text), Gvk::of(object))));
            }));
        }
        let params = json!({"values": found, "evaluations": EVALUATIONS,
            "object_bytes": text.len()});
        let nanos = |rounds: &[f64]| median(rounds) * NS_PER_US;
        let figure = |what: &str, rounds: &[f64]| {
            Figure::new("P7", format!("CPU of {name}, {what}"), nanos(rounds), "ns")
                .params(params.clone())
        };
        report.add(
            figure("decoded", &decoded)
                .below(
                    calibration.scaled(single.recorded) * NS_PER_US,
                    "OCM statusfeedback, recorded, scaled by calibration",
                )
                .params(calibration.params()),
        );
        report.add(figure("decoded, beside its floor", &decoded).in_rounds(
            nanos(&hands),
            single.by_hand_is,
            Ratio::of(&hands, &decoded),
        ));
        report.add(
            figure("from bytes, beside its floor", &from_bytes).in_rounds(
                nanos(&decoding),
                "serde_json skipping over the object, same rounds",
                Ratio::of(&decoding, &from_bytes),
            ),
        );
    }
    Ok(())
}

fn well_known_by_hand(object: &Value) -> usize {
    let status = &object["status"];
    ["readyReplicas", "replicas", "availableReplicas"]
        .iter()
        .filter_map(|field| status[field].as_i64())
        .count()
}

fn filter_by_hand(object: &Value) -> usize {
    let conditions = object["status"]["conditions"].as_array();
    conditions
        .into_iter()
        .flatten()
        .filter(|condition| condition["type"] == "Available")
        .filter_map(|condition| condition["status"].as_str())
        .count()
}

/// Decodes only the fields of a Deployment that the fixture's rules name, and counts them.
pub(crate) fn typed_by_hand(text: &str) -> usize {
    #[derive(Deserialize)]
    struct Object<'a> {
        #[serde(borrow)]
        status: Status<'a>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Status<'a> {
        ready_replicas: Option<i64>,
        replicas: Option<i64>,
        available_replicas: Option<i64>,
        #[serde(borrow)]
        conditions: [Condition<'a>; 2],
    }
    #[derive(Deserialize)]
    struct Condition<'a> {
        r#type: &'a str,
        status: &'a str,
    }
    serde_json::from_str(text).map_or(0, |Object { status }| {
        let numbers = [
            status.ready_replicas,
            status.replicas,
            status.available_replicas,
        ];
        let available = status.conditions.iter().find(|it| it.r#type == "Available");
        numbers.iter().flatten().count()
            + usize::from(available.is_some_and(|it| !it.status.is_empty()))
    })
}
