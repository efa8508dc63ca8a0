//! One controller per kind of workload: a watch, and a task per object that steps its status.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use muster_apimachinery::go_duration;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::failing_pod::FailingPod;
use crate::failure::{self, Failure};
use crate::options::SimulatorOptions;

/// Pause before a failed status write is tried again.
const RETRY: Duration = Duration::from_millis(500);

/// Annotation on a workload or its pod template: how it fails in a simulated cluster. It takes
/// precedence over the settings.
const FAILURE: &str = "simulator.muster.dev/failure";
/// Annotation on a workload or its pod template: how long a simulated replica takes to get ready.
const PACE: &str = "simulator.muster.dev/pace";

/// How many paces a workload stays ready before it loses a replica.
const PACES_UNTIL_LOSS: u32 = 5;

/// The next step of a workload.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Next {
    /// Nothing until it changes.
    Settled,
    /// Gets this status at once.
    Now(Value),
    /// Gets this status after the time that a replica takes.
    Paced(Value),
    /// Gets this status after its own time.
    After(Duration, Value),
}

/// The input of a step.
pub(crate) struct StepInput<'a> {
    pub(crate) object: &'a Value,
    /// The template differs from the one seen last.
    pub(crate) new_template: bool,
    /// A short hash of the template, as in names of `ReplicaSet`s.
    pub(crate) template_hash: &'a str,
    pub(crate) failure: Option<Failure>,
}

/// A kind of workload.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    pub(crate) group: &'static str,
    pub(crate) name: &'static str,
    pub(crate) plural: &'static str,
    pub(crate) step: fn(&StepInput<'_>) -> Next,
    pub(crate) lose_replica: fn(&Value) -> Option<Value>,
}

/// A controller for one kind.
pub(crate) struct Driver {
    pub(crate) client: Client,
    pub(crate) options: SimulatorOptions,
    pub(crate) kind: Kind,
}

type Key = (String, String);

impl Driver {
    fn resource(&self) -> ApiResource {
        let gvk = GroupVersionKind::gvk(self.kind.group, "v1", self.kind.name);
        ApiResource::from_gvk_with_plural(&gvk, self.kind.plural)
    }

    /// Runs the controller forever.
    pub(crate) async fn run(self) {
        let api: Api<DynamicObject> = Api::all_with(self.client.clone(), &self.resource());
        let mut events = muster_kubeclient::watcher(api, watcher::Config::default())
            .default_backoff()
            .boxed();
        let mut objects: HashMap<Key, watch::Sender<DynamicObject>> = HashMap::new();
        let mut fresh: HashSet<Key> = HashSet::new();
        let mut tasks = JoinSet::new();
        loop {
            match events.try_next().await {
                Ok(Some(watcher::Event::Init)) => fresh.clear(),
                Ok(Some(watcher::Event::InitApply(object))) => {
                    fresh.insert(key(&object));
                    self.seen(object, &mut objects, &mut tasks);
                }
                Ok(Some(watcher::Event::InitDone)) => {
                    objects.retain(|key, _| fresh.contains(key));
                }
                Ok(Some(watcher::Event::Apply(object))) => {
                    self.seen(object, &mut objects, &mut tasks);
                }
                Ok(Some(watcher::Event::Delete(object))) => {
                    objects.remove(&key(&object));
                }
                Ok(None) => return,
                Err(e) => tracing::debug!(kind = self.kind.name, error = %e, "watch failed"),
            }
            while tasks.try_join_next().is_some() {}
        }
    }

    fn seen(
        &self,
        object: DynamicObject,
        objects: &mut HashMap<Key, watch::Sender<DynamicObject>>,
        tasks: &mut JoinSet<()>,
    ) {
        let key = key(&object);
        if let Some(known) = objects.get(&key)
            && known.borrow().uid() == object.uid()
        {
            known.send_replace(object);
            return;
        }
        let api = Api::namespaced_with(self.client.clone(), &key.0, &self.resource());
        let (sender, receiver) = watch::channel(object);
        objects.insert(key, sender);
        tasks.spawn(drive(api, self.options.clone(), self.kind, receiver));
    }
}

fn key(object: &DynamicObject) -> Key {
    (object.namespace().unwrap_or_default(), object.name_any())
}

fn hash(value: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.to_string().hash(&mut hasher);
    hasher.finish()
}

/// Takes one object through its steps until it is gone.
async fn drive(
    api: Api<DynamicObject>,
    options: SimulatorOptions,
    kind: Kind,
    mut objects: watch::Receiver<DynamicObject>,
) {
    let mut current = objects.borrow_and_update().clone();
    let name = current.name_any();
    let mut pod = FailingPod::new(api.clone().into_client(), &current);
    // The generation that has lost a node.
    let mut lost = None;
    let mut template: Option<u64> = None;
    loop {
        let object = serde_json::to_value(&current).expect("Kubernetes objects serialise");
        let failure = annotation(&object, FAILURE, str::parse)
            .or_else(|| failure::of(&options.failures, &name));
        let pace = annotation(&object, PACE, go_duration::parse)
            .unwrap_or_else(|| spread(&options, &name));
        let hash = hash(&object["spec"]["template"]);
        let settled_before =
            object["status"]["observedGeneration"] == object["metadata"]["generation"];
        let input = StepInput {
            object: &object,
            // After a restart of the simulator, a settled workload counts as up to date.
            new_template: template.map_or(!settled_before, |seen| seen != hash),
            template_hash: &format!("{:010x}", hash & 0xff_ffff_ffff),
            failure,
        };
        let has_lost_node =
            failure == Some(Failure::NodeLost) && lost == current.metadata.generation;
        let mut next = if has_lost_node {
            Next::Settled
        } else {
            (kind.step)(&input)
        };
        let loses = next == Next::Settled
            && !has_lost_node
            && matches!(failure, Some(Failure::Flapping | Failure::NodeLost));
        if loses && let Some(status) = (kind.lose_replica)(&object) {
            next = Next::After(RETRY.max(pace * PACES_UNTIL_LOSS), status);
        }
        // The pod of a template that has been replaced goes before the status says so.
        if matches!(next, Next::Settled | Next::After(..)) || failure.is_none() {
            pod.show(
                kind.name,
                &object,
                failure.filter(|_| !loses),
                input.template_hash,
            )
            .await;
        }
        let (delay, status) = match next {
            Next::Settled => {
                template = Some(hash);
                if objects.changed().await.is_err() {
                    return;
                }
                newest(&mut current, &mut objects);
                continue;
            }
            Next::Now(status) => (Duration::ZERO, status),
            Next::Paced(status) => (pace, status),
            Next::After(delay, status) => (delay, status),
        };
        let due = tokio::time::Instant::now() + delay;
        let superseded = loop {
            tokio::select! {
                biased;
                changed = objects.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    // The echo of our last write must not end the wait.
                    if newest(&mut current, &mut objects) {
                        break true;
                    }
                }
                () = tokio::time::sleep_until(due) => break false,
            }
        };
        if superseded {
            continue;
        }
        match write(&api, &current, status).await {
            Ok(written) => {
                template = Some(hash);
                lost = written.metadata.generation.filter(|_| loses);
                current = written;
            }
            Err(kube::Error::Api(status)) if status.is_not_found() => return,
            Err(kube::Error::Api(status)) if status.is_conflict() => {
                // The conflicting change will arrive through the watch.
                if objects.changed().await.is_err() {
                    return;
                }
                newest(&mut current, &mut objects);
            }
            Err(e) => {
                tracing::debug!(%name, error = %e, "failed to write a status");
                tokio::time::sleep(RETRY).await;
                newest(&mut current, &mut objects);
            }
        }
    }
}

fn annotation<T, E: std::fmt::Display>(
    object: &Value,
    key: &str,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Option<T> {
    let text = [object, &object["spec"]["template"]]
        .into_iter()
        .find_map(|of| of["metadata"]["annotations"][key].as_str())?;
    let workload = object["metadata"]["name"].as_str();
    parse(text)
        .inspect_err(|error| tracing::warn!(workload, key, %error, "ignored an invalid annotation"))
        .ok()
}

/// Adopts the watched object if it is newer than our last write.
fn newest(current: &mut DynamicObject, objects: &mut watch::Receiver<DynamicObject>) -> bool {
    let number = |object: &DynamicObject| -> u64 {
        object
            .resource_version()
            .and_then(|v| v.parse().ok())
            .unwrap_or_default()
    };
    let seen = objects.borrow_and_update();
    let newer = number(&seen) > number(current);
    if newer {
        *current = seen.clone();
    }
    newer
}

/// The pace of one workload: up to a tenth longer, by seed and name.
fn spread(options: &SimulatorOptions, name: &str) -> Duration {
    let mut hasher = DefaultHasher::new();
    (options.seed, name).hash(&mut hasher);
    let share = u32::try_from(hasher.finish() % 100).unwrap_or_default();
    options.pace + options.pace * share / 1000
}

async fn write(
    api: &Api<DynamicObject>,
    current: &DynamicObject,
    status: Value,
) -> kube::Result<DynamicObject> {
    // A merge patch must name removed fields.
    let before = current.data.get("status").and_then(Value::as_object);
    let mut status = status;
    for field in before.into_iter().flatten().map(|(field, _)| field) {
        if status.get(field).is_none() {
            status[field] = Value::Null;
        }
    }
    let patch = json!({
        "metadata": {"resourceVersion": current.resource_version()}, "status": status,
    });
    api.patch_status(
        &current.name_any(),
        &PatchParams::default(),
        &Patch::Merge(patch),
    )
    .await
}
