//! P4, P6, P7, P8: allocations per status event, per decoded spec, per evaluation of feedback and per state of a watched
//! object, and the bytes that a watched object takes.
//!
//! This is a separate program, because the counting allocator would distort other benches.

mod support;

use std::alloc::System;
use std::hint::black_box;
use std::sync::Arc;

use anyhow::Result;
use muster_cloudevents::{Action, Agent, Source};
use muster_informers::WatchedObject;
use muster_work::feedback::{FeedbackLimits, FeedbackPlan};
use muster_work::manifest::Gvk;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

use support::event_side::Index;
use support::events::{CODEC, SOURCE, dialect};
use support::figure::{Figure, Report};
use support::fixtures;
use support::replica_set::Subject;
use support::size::sized;
use support::subscribed::Subscribed;
use support::{servers, slow};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const TIMES: usize = sized(1_000, 100);
const CLUSTERS: usize = sized(10_000, 500);
/// The goal for feedback from bytes.
const MAX_FROM_BYTES: f64 = 6.0;
/// And for decoding a spec.
const MAX_OF_SPEC: f64 = 8.0;
/// Watched objects, in namespaces of this many.
const OBJECTS: usize = sized(10_000, 1_000);
const IN_NAMESPACE: usize = 200;
/// The goal for the bytes of one, beyond its name.
const MAX_OBJECT_BYTES: f64 = 400.0;

/// Allocations, reallocations included, that `work` takes for each of `TIMES`.
#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
fn each(mut work: impl FnMut()) -> f64 {
    let region = Region::new(ALLOCATOR);
    for _ in 0..TIMES {
        if slow::injected() {
            for size in 1..100 {
                black_box(vec![0_u8; size]);
            }
        }
        work();
    }
    let change = region.change();
    (change.allocations + change.reallocations) as f64 / TIMES as f64
}

/// Bytes that `make` allocates and does not free, for each of `count`.
#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
async fn kept<T>(count: usize, make: impl Future<Output = Result<T>>) -> Result<f64> {
    let region = Region::new(ALLOCATOR);
    let result = make.await?;
    let change = region.change();
    drop(result);
    let kept = change
        .bytes_allocated
        .saturating_sub(change.bytes_deallocated);
    Ok(kept as f64 / count as f64)
}

/// Unlike resident memory, this is exact even for a few works, so it can have a gate.
async fn indexed(report: &mut Report) -> Result<()> {
    let mut index = Index::start().await?;
    // The first works also pay for the server's caches and the client's buffers.
    index.add(OBJECTS).await?;
    let bytes = kept(OBJECTS, index.add(OBJECTS)).await?;
    report.add(
        Figure::new("P9", "bytes of a work in the hub's index", bytes, "B")
            .below(
                4_400.0,
                "OCM's informer store on the hub, Go heap, recorded",
            )
            .params(json!({"works": OBJECTS})),
    );
    Ok(())
}

async fn watched(report: &mut Report) -> Result<()> {
    let rules = fixtures::feedback_rules();
    let names: Vec<_> = (0..OBJECTS)
        .map(|number| format!("web-{number:04}"))
        .collect();
    let subscribed = Subscribed::start()?;
    let all = kept(OBJECTS, async {
        let mut informers = Vec::new();
        for (namespace, names) in names.chunks(IN_NAMESPACE).enumerate() {
            let namespace = format!("n{namespace}");
            let objects = names
                .iter()
                .map(|name| fixtures::deployment_meta(name, &namespace));
            informers.push(subscribed.add(objects).await?);
        }
        Subscribed::settle().await;
        let slowdown = slow::injected().then(|| vec![1_u8; OBJECTS << 10]);
        Ok((informers, slowdown))
    })
    .await?;
    #[allow(clippy::cast_precision_loss, reason = "a few bytes")]
    let beyond_name = all - names[0].len() as f64;
    let plan = kept(1, async { Ok(FeedbackPlan::compile(&rules)) }).await?;
    report.add(
        Figure::new("P8", "bytes of a watched object in the agent", all, "B")
            .below(39_000.0, "OCM agent, informer and registration, recorded")
            .met(beyond_name <= MAX_OBJECT_BYTES)
            .params(
                json!({"objects": OBJECTS, "objects_in_namespace": IN_NAMESPACE,
                "bytes_of_compiled_rules": plan, "name_bytes": names[0].len()}),
            ),
    );

    let meta = fixtures::deployment_meta("web", "default");
    let mut informer = subscribed.add([meta]).await?;
    let mut object = fixtures::deployment();
    let mut version = 0;
    let mut state = || {
        version += 1;
        object["metadata"]["resourceVersion"] = json!(version.to_string());
        object["status"]["collisionCount"] = json!(version);
        object.to_string()
    };
    let states: Vec<_> = (0..TIMES).map(|_| state()).collect();
    let mut show = |text: &String| {
        if let Ok(object) = serde_json::from_str::<WatchedObject>(text) {
            informer.applied(&Arc::new(object));
        }
    };
    show(&states[0]);
    let mut next = states.iter();
    let shown = each(|| next.next().into_iter().for_each(&mut show));
    let mut next = states.iter();
    let decoded = each(|| {
        let value = next.next().map(|text| serde_json::from_str::<Value>(text));
        drop(black_box(value));
    });
    informer.flush();
    subscribed.expect_one_report().await?;
    report.add(
        Figure::new(
            "P8",
            "allocations of a state of which nobody reports anything new",
            shown,
            "allocations",
        )
        .below(decoded, "serde_json decoding it into a Value, same run")
        .params(json!({"object_bytes": states[0].len(), "states": TIMES})),
    );
    Ok(())
}

fn codec(report: &mut Report) -> Result<()> {
    let work = fixtures::event_work("uid", "web", "edge")?;
    let sent = Source::new(SOURCE, dialect(), CODEC)?.send(Action::UpdateRequest, &work)?;
    let agent = Agent::new("agent", "edge", dialect(), CODEC)?;
    let mut messages = vec![sent.message; TIMES];
    let decoded = each(|| {
        drop(black_box(
            messages
                .pop()
                .map(|message| agent.receive(&sent.topic, message)),
        ));
    });
    let result = each(|| drop(black_box((work.metadata.clone(), work.spec.clone()))));
    report.add(
        Figure::new(
            "P6",
            "allocations of decoding a spec",
            decoded,
            "allocations",
        )
        .below(266.0, "sdk-go's codec, recorded")
        .met(decoded <= MAX_OF_SPEC)
        .floor(
            MAX_OF_SPEC,
            result,
            "copying the typed work that the codec returns",
        ),
    );
    Ok(())
}

fn main() -> Result<()> {
    let mut report = Report::start();
    let mut subject = Subject::new(CLUSTERS);
    let mut events = subject.events(TIMES).into_iter();
    let event = each(|| {
        if let Some(event) = events.next() {
            subject.take(event);
        }
    });
    report.add(
        Figure::new(
            "P4",
            "allocations of one status event",
            event,
            "allocations",
        )
        .below(64e6, "OCM controller at 10,000 clusters, recorded")
        .params(json!({"clusters": CLUSTERS, "events": TIMES})),
    );

    let object = fixtures::deployment();
    let text = object.to_string();
    let plan = FeedbackPlan::compile(&fixtures::feedback_rules());
    let evaluate =
        |object: &Value| drop(black_box(plan.evaluate(object, FeedbackLimits::default())));
    let decoded = each(|| evaluate(&object));
    let values = plan.evaluate(&object, FeedbackLimits::default());
    let result = each(|| {
        let skipped = serde_json::from_str::<IgnoredAny>(&text);
        drop(black_box((skipped, values.clone())));
    });
    let from_bytes = each(|| drop(black_box(plan.scan(&text, Gvk::of(&object)))));
    let params = json!({"object_bytes": text.len(), "evaluations": TIMES});
    report.add(
        Figure::new(
            "P7",
            "allocations of feedback from an object's bytes",
            from_bytes,
            "allocations",
        )
        .below(399.0, "OCM statusfeedback, recorded")
        .met(from_bytes <= MAX_FROM_BYTES)
        .floor(
            MAX_FROM_BYTES,
            result,
            "serde_json skipping over the object, and copying the result",
        )
        .params(params.clone()),
    );
    report.add(
        Figure::new(
            "P7",
            "allocations of feedback from a decoded object",
            decoded,
            "allocations",
        )
        .below(245.0, "OCM statusfeedback, recorded")
        .params(params),
    );
    codec(&mut report)?;
    servers::block_on(async {
        watched(&mut report).await?;
        indexed(&mut report).await
    })
}
