//! P8: what it costs to watch 10,000 objects over 50 watches, compared with kube's reflector.
//!
//! muster's watches and the reflector have a process each and watch the same cluster over HTTPS, so
//! that only they count. Objects are taken on in five steps, namespace by namespace. After each step
//! both processes tell their memory, and then values of objects change, which both see.
//!
//! Each watch has its own connection, which costs more than a hundred objects. So two more
//! processes run as many watches with few objects, and the two slopes separate the costs.
//!
//! There are no works. This measures the informers and an agent's per-object state, up to the
//! status write. `irrelevant_changes` measures a whole agent.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::core::ApiResource;
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::support::agent::KUBECONFIGS;
use crate::support::figure::{Figure, Report};
use crate::support::fixtures;
use crate::support::process::Usage;
use crate::support::rounds::{Ratio, exponent, median, slope};
use crate::support::servers;
use crate::support::size::{SMOKE_RUN, lasting, sized};
use crate::support::watcher::{Kind, Watcher, object_name};

/// Namespaces after each step; each has a watch.
const STEPS: [usize; 6] = if SMOKE_RUN {
    [0, 1, 2, 3, 4, 5]
} else {
    [0, 2, 5, 10, 25, 50]
};
/// Objects in each of them.
const EACH: usize = sized(200, 20);
/// Objects in each of the namespaces that have few: fewer would be watched one by one.
const FEW: usize = 2;
/// Rounds of changes after each step, and objects that change in each.
const ROUNDS: usize = sized(5, 2);
const CHANGES: usize = 1_000;
/// From the last event to the reading of memory.
const SETTLE: Duration = lasting(500, 50);
/// Requests of the bench at a time.
const CONCURRENCY: usize = 16;

/// The goals, for each object: bytes, also compared with the reflector; and µs to take it on and for a
/// change. The exponent of what a change costs over the objects is that of P4's.
const MAX_BYTES: f64 = 400.0;
const MIN_BYTES_RATIO: f64 = 10.0;
const MAX_START_MICROS: f64 = 5.0;
const MAX_START_EXPONENT: f64 = 1.05;
const MAX_CHANGE_MICROS: f64 = 10.0;
const MAX_CHANGE_EXPONENT: f64 = 0.05;

const FLOOR: &str = "bare watches over HTTPS that skip the objects";

pub(crate) fn run() -> Result<()> {
    servers::block_on(async {
        let mut report = Report::start();
        let spoke = servers::spoke_api().await?;
        let client = spoke.client();
        for namespace in 0..STEPS[STEPS.len() - 1] {
            create(&client, &name(namespace), EACH).await?;
            create(&client, &small(namespace), FEW).await?;
        }
        let serving = servers::serve(&spoke).await?;
        let dir = tempfile::tempdir()?;
        let [_, kubeconfig] = KUBECONFIGS.map(|name| dir.path().join(name));
        std::fs::write(kubeconfig, serde_json::to_string(&serving.kubeconfig())?)?;
        let measured = measure(&client, dir.path()).await?;
        let deployments: Api<DynamicObject> =
            Api::namespaced_with(client, &name(0), &ApiResource::erase::<Deployment>(&()));
        let object = deployments.get(&object_name(0)).await?;
        let object = serde_json::to_value(&object)?;
        command(&mut report, &measured, object.to_string().len());
        Ok(())
    })
}

fn name(namespace: usize) -> String {
    format!("n{namespace}")
}

/// A namespace with few objects.
fn small(namespace: usize) -> String {
    format!("few{namespace}")
}

async fn create(client: &Client, namespace: &str, count: usize) -> Result<()> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let object = serde_json::from_value(json!({"metadata": {"name": namespace}}))?;
    namespaces.create(&PostParams::default(), &object).await?;
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), namespace);
    let create = async |number| {
        let name = object_name(number);
        let mut object = fixtures::small_deployment(&name, namespace);
        let status = json!({"status": object["status"].take()});
        let object = serde_json::from_value(object)?;
        deployments.create(&PostParams::default(), &object).await?;
        let params = PatchParams::default();
        deployments
            .patch_status(&name, &params, &Patch::Merge(status))
            .await?;
        anyhow::Ok(())
    };
    stream::iter(0..count)
        .map(Ok)
        .try_for_each_concurrent(CONCURRENCY, create)
        .await
}

/// Of one process.
#[derive(Default)]
struct Cost {
    /// Resident bytes by objects.
    resident: Vec<(f64, f64)>,
    /// And of a watch with few objects.
    watch: f64,
    /// CPU nanoseconds to take on an object, of each step.
    start: Vec<f64>,
    /// And all of it so far, by objects.
    started: Vec<(f64, f64)>,
    /// CPU nanoseconds for a change, by objects, of each round.
    changes: Vec<(f64, Vec<f64>)>,
}

/// A measured process.
struct Subject {
    watcher: Watcher,
    begin: Usage,
    cost: Cost,
}

impl Subject {
    async fn start(kind: Kind, dir: &Path) -> Result<Self> {
        let mut watcher = Watcher::start(kind, dir)?;
        watcher.usage().await?;
        sleep(SETTLE).await;
        let begin = watcher.usage().await?;
        Ok(Self {
            watcher,
            begin,
            cost: Cost::default(),
        })
    }

    /// Adds namespaces one by one, because concurrent lists would inflate resident memory. Returns
    /// the usage.
    #[allow(
        clippy::cast_precision_loss,
        reason = "bytes of memory are far below 2^52"
    )]
    async fn take_on(&mut self, from: usize, to: usize) -> Result<f64> {
        let before = self.watcher.usage().await?;
        for namespace in from..to {
            self.watcher.watch(EACH, &name(namespace)).await?;
            self.watcher.sees(EACH).await?;
        }
        sleep(SETTLE).await;
        let after = self.watcher.usage().await?;
        let resident = (after.resident_kib * 1024) as f64;
        self.cost.resident.push((objects(to), resident));
        Ok(after.nanos_since(&before))
    }
}

#[allow(clippy::cast_precision_loss, reason = "a few thousand")]
fn objects(namespaces: usize) -> f64 {
    (namespaces * EACH) as f64
}

/// Resident bytes that one more watch takes, with its few objects.
#[allow(
    clippy::cast_precision_loss,
    reason = "bytes of memory are far below 2^52"
)]
async fn each_watch(kind: Kind, dir: &Path) -> Result<f64> {
    let mut watcher = Watcher::start(kind, dir)?;
    let mut points = Vec::new();
    let mut namespaces = 0;
    for step in STEPS {
        for namespace in namespaces..step {
            watcher.watch(FEW, &small(namespace)).await?;
            watcher.sees(FEW).await?;
        }
        namespaces = step;
        sleep(SETTLE).await;
        let resident = watcher.usage().await?.resident_kib * 1024;
        points.push((step as f64, resident as f64));
    }
    Ok(slope(&points))
}

/// Solves the two measurements for the cost of an object and of a watch.
#[allow(clippy::cast_precision_loss, reason = "a few hundred")]
fn apart(watch: f64, object: f64) -> (f64, f64) {
    let (few, each) = (FEW as f64, EACH as f64);
    let object = (object - watch / each) / (1.0 - few / each);
    (object, watch - few * object)
}

/// muster, the reflector, and the floor: bare watches that skip the objects.
async fn measure(client: &Client, dir: &Path) -> Result<[Cost; 3]> {
    let mut subjects = [
        Subject::start(Kind::Muster, dir).await?,
        Subject::start(Kind::Reflector, dir).await?,
        Subject::start(Kind::Receive, dir).await?,
    ];
    let mut namespaces = 0;
    let mut ready = 3;
    for step in STEPS {
        for subject in &mut subjects {
            let used = subject.take_on(namespaces, step).await?;
            if step == 0 {
                continue;
            }
            let cost = &mut subject.cost;
            let taken_on = objects(step) - objects(namespaces);
            cost.start.push(used / taken_on);
            let before = cost.started.last().map_or(0.0, |(_, used)| *used);
            cost.started.push((objects(step), before + used));
        }
        namespaces = step;
        if step == 0 {
            continue;
        }
        for subject in &mut subjects {
            subject.cost.changes.push((objects(step), Vec::new()));
        }
        for _ in 0..ROUNDS {
            ready += 1;
            round(client, &mut subjects, step, ready).await?;
        }
    }
    let [mut muster, mut reflector, mut bare] = subjects.map(|subject| subject.cost);
    muster.watch = each_watch(Kind::Muster, dir).await?;
    reflector.watch = each_watch(Kind::Reflector, dir).await?;
    bare.watch = each_watch(Kind::Receive, dir).await?;
    Ok([muster, reflector, bare])
}

/// Changes as many objects as there are, but not more than [`CHANGES`], in all namespaces.
async fn round(
    client: &Client,
    subjects: &mut [Subject; 3],
    namespaces: usize,
    ready: u64,
) -> Result<()> {
    let each = (CHANGES / namespaces).min(EACH);
    for subject in &mut *subjects {
        subject.begin = subject.watcher.usage().await?;
    }
    let patch = Patch::Merge(json!({"status": {"readyReplicas": ready}}));
    let change = async |(namespace, number)| {
        let deployments: Api<Deployment> = Api::namespaced(client.clone(), &name(namespace));
        let params = PatchParams::default();
        deployments
            .patch_status(&object_name(number), &params, &patch)
            .await
    };
    let of_all = (0..each).flat_map(|number| (0..namespaces).map(move |place| (place, number)));
    stream::iter(of_all)
        .map(Ok)
        .try_for_each_concurrent(CONCURRENCY, async |place| change(place).await.map(drop))
        .await?;
    for subject in &mut *subjects {
        let after = subject.watcher.sees(each * namespaces).await?;
        let used = after.nanos_since(&subject.begin);
        if let Some((_, changes)) = subject.cost.changes.last_mut() {
            #[allow(clippy::cast_precision_loss, reason = "a thousand")]
            changes.push(used / (each * namespaces) as f64);
        }
    }
    Ok(())
}

fn command(report: &mut Report, [muster, reflector, bare]: &[Cost; 3], object_bytes: usize) {
    let baseline = "kube reflector, DynamicObject, the same objects in a process of its own";
    let params = json!({"objects": objects(STEPS[STEPS.len() - 1]), "watches": STEPS[STEPS.len() - 1],
        "object_bytes": object_bytes, "steps": STEPS.map(objects)});

    let [(ours, our_watch), (theirs, their_watch), (floor, _)] =
        [muster, reflector, bare].map(|cost| apart(cost.watch, slope(&cost.resident)));
    let alone = |cost: &Cost| cost.resident.first().map_or(f64::NAN, |(_, bytes)| *bytes);
    report.add(
        Figure::new("P8", "memory of a watched object, slopes", ours, "B")
            .below(theirs, baseline)
            .met_in_full(ours <= MAX_BYTES && theirs / ours >= MIN_BYTES_RATIO)
            .floor(MAX_BYTES, floor, FLOOR)
            .params(params.clone())
            .params(json!({"allocator": "mimalloc",
                "resident_without_objects": alone(muster),
                "resident_by_objects": muster.resident,
                "baseline_resident_by_objects": reflector.resident,
                "ocm_informer_store_recorded": 10_500, "ocm_agent_recorded": 39_000})),
    );
    report.add(
        Figure::new("P8", "memory of a watch, slopes", our_watch / 1e3, "KB")
            .below(their_watch / 1e3, baseline)
            .params(json!({"allocator": "mimalloc", "objects_in_each": [FEW, EACH]})),
    );

    let [ours, theirs] = [muster, reflector].map(|cost| slope(&cost.started) / 1e3);
    let ratio = Ratio::of(&reflector.start, &muster.start);
    report.add(
        Figure::new("P8", "CPU to take on an object, slope", ours, "µs")
            .in_rounds(theirs, baseline, ratio)
            .met(ours <= MAX_START_MICROS)
            .floor(MAX_START_MICROS, slope(&bare.started) / 1e3, FLOOR)
            .params(params.clone())
            .params(json!({"ocm_recorded_ms_for_3000": 26_700})),
    );
    let [ours, theirs] = [muster, reflector].map(|cost| exponent(&cost.started));
    report.add(
        Figure::new("P8", "exponent of that over the objects", ours, "")
            .control(theirs, baseline)
            .met_in_full(ours <= MAX_START_EXPONENT)
            .params(params.clone())
            .params(json!({"ocm_recorded": 2.2})),
    );
    report_changes(report, [muster, reflector, bare], baseline, &params);
}

fn report_changes(report: &mut Report, costs: [&Cost; 3], baseline: &str, params: &Value) {
    let [muster, reflector, bare] = costs;
    let baseline = format!("{baseline}, the same changes");
    let steps = muster
        .changes
        .iter()
        .zip(&reflector.changes)
        .zip(&bare.changes);
    for (((objects, ours), (_, theirs)), (_, floor)) in steps {
        let value = median(ours) / 1e3;
        let name = format!("CPU of a change of a value, {objects} objects watched");
        report.add(
            Figure::new("P8", name, value, "µs")
                .in_rounds(
                    median(theirs) / 1e3,
                    baseline.clone(),
                    Ratio::of(theirs, ours),
                )
                .met(value <= MAX_CHANGE_MICROS)
                .floor(MAX_CHANGE_MICROS, median(floor) / 1e3, FLOOR)
                .params(params.clone())
                .params(json!({"changes": CHANGES, "ocm_recorded_us_at_3000": 13_200})),
        );
    }
    let [ours, theirs, floor] = costs.map(|cost| {
        let medians = cost.changes.iter();
        exponent(
            &medians
                .map(|(objects, rounds)| (*objects, median(rounds)))
                .collect::<Vec<_>>(),
        )
    });
    report.add(
        Figure::new("P8", "exponent of that over the objects watched", ours, "")
            .control(theirs, baseline)
            .met_in_full(ours <= MAX_CHANGE_EXPONENT)
            .floor(MAX_CHANGE_EXPONENT, floor, FLOOR)
            .params(params.clone()),
    );
}
