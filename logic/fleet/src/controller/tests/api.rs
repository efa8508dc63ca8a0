//! The stored objects of one set, and what an API server does with the requests of its controller.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::core::ObjectMeta;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::work::ManifestWorkStatus;
use muster_contract::annotations::{HOOK_EVENT_ANNOTATION, RELEASED_ANNOTATION};
use muster_work::apply::raw_spec_hash;
use serde_json::{Value, json};

use crate::blueprint::{Blueprint, RESTARTED_ANNOTATION, Stamp};
use crate::controller::*;
use crate::release::{Failure, RevisionId};
use crate::replicaset::*;

/// The Secret that every set refers to.
const SECRET: &str = "db";
/// The image of a spec from the wrong folder, which the brake holds.
pub(super) const WRONG_FOLDER: u8 = 0;

/// What a user writes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Spec {
    pub(super) image: u8,
    pub(super) strategy: Rc<Value>,
    pub(super) options: Rc<Value>,
}

impl Spec {
    fn json(&self) -> Value {
        let object = |api: &str, kind: &str, name: &str| json!({"apiVersion": api, "kind": kind, "metadata": {"namespace": "web", "name": name}});
        let name = if self.image == WRONG_FOLDER {
            "other"
        } else {
            "web"
        };
        let mut workload = object("apps/v1", "Deployment", name);
        workload["spec"] = json!({"image": self.image, "region": "${cluster.labels['region']}"});
        let mut spec = json!({
            "manifestWorkTemplate": {"workload": {"manifests": [workload, object("v1", "Secret", SECRET)]}},
            "placementRefs": [{"name": "p", "rolloutStrategy": *self.strategy}],
            "substitute": true,
            "secretRefs": [{"name": SECRET, "target": {"name": SECRET}}]});
        for (key, value) in self.options.as_object().into_iter().flatten() {
            spec[key] = value.clone();
        }
        spec
    }
}

/// What the spec of a work has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Content {
    pub(super) image: u8,
    pub(super) password: u8,
    pub(super) region: u8,
}

#[derive(Debug, Clone)]
pub(super) struct Work {
    pub(super) facts: WorkFacts,
    pub(super) content: Content,
    pub(super) hook_event: Option<String>,
    pub(super) released: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Api {
    version: u64,
    pub(super) defaults: Defaults,
    pub(super) spec: Spec,
    pub(super) metadata: ObjectMeta,
    pub(super) status: Rc<ManifestWorkReplicaSetStatus>,
    /// The value of the Secret.
    pub(super) password: u8,
    pub(super) revisions: Vec<Rc<(Revision, Arc<Blueprint>)>>,
    pub(super) works: BTreeMap<WorkKey, Rc<Work>>,
}

type Source = (Spec, bool, [Option<String>; 2]);
type Compilation = (SetViewSpec, Arc<Compiled>);

thread_local! {
    /// The model checker meets the same few specs in all its states.
    static COMPILED: RefCell<HashMap<Source, Compilation>> = RefCell::default();
}

impl Api {
    pub(super) fn new(spec: Spec, choices: &'static Choices) -> Self {
        let metadata = json!({"namespace": "default", "name": "web", "uid": "u", "generation": 1,
            "resourceVersion": "1", "annotations": {}});
        Self {
            version: 1,
            defaults: Defaults::new(choices, false),
            spec,
            metadata: serde_json::from_value(metadata).unwrap(),
            status: Rc::default(),
            password: 1,
            revisions: Vec::new(),
            works: BTreeMap::new(),
        }
    }

    fn next_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Returns the annotations of the set, for a change.
    pub(super) fn annotations(&mut self) -> &mut BTreeMap<String, String> {
        self.metadata.resource_version = Some(self.next_version().to_string());
        self.metadata.annotations.get_or_insert_default()
    }

    pub(super) fn set_spec(&mut self, spec: Spec) {
        if self.spec != spec {
            self.annotations();
            self.metadata.generation = self.metadata.generation.map(|it| it + 1);
            self.spec = spec;
        }
    }

    /// Returns the set as a watch delivers it.
    pub(super) fn set(&self) -> (Arc<SetView>, Arc<Compiled>) {
        let view = |spec| SetView {
            metadata: self.metadata.clone(),
            spec,
            status: (*self.status).clone(),
        };
        let options = [RESTARTED_ANNOTATION, "muster.dev/secretSnapshots"];
        let options = options.map(|it| self.metadata.annotations.as_ref()?.get(it).cloned());
        let key = (
            self.spec.clone(),
            self.defaults.choices.is_built_in,
            options,
        );
        let (spec, compiled) = COMPILED.with_borrow_mut(|all| {
            let compile = || {
                let view = view(serde_json::from_str(&self.spec.json().to_string()).unwrap());
                (
                    view.spec.clone(),
                    Compiled::new(&view, self.defaults).into(),
                )
            };
            all.entry(key).or_insert_with(compile).clone()
        });
        (view(spec).into(), compiled)
    }

    pub(super) fn listed(&self) -> Vec<Revision> {
        self.revisions.iter().map(|it| it.0.clone()).collect()
    }

    pub(super) fn blueprint(&self, id: RevisionId) -> Option<&Arc<Blueprint>> {
        let found = self.revisions.iter().find(|it| it.0.id() == Some(id));
        found.map(|it| &it.1)
    }

    /// Stores a work, and returns the event of its watch.
    pub(super) fn store(&mut self, key: &WorkKey, mut work: Work) -> Input {
        work.facts.version = Some(self.next_version());
        let event = Input::Work(key.clone(), Some(work.facts.clone().into()));
        self.works.insert(key.clone(), work.into());
        event
    }

    /// Carries a request out. Returns its response, and the event that it causes.
    pub(super) fn serve(&mut self, request: Request, now: Timestamp) -> (Response, Option<Input>) {
        let conflict = |lane| (Response::Failed(lane, Failed::default()), None);
        let (response, annotations) = match request {
            Request::Pin {
                set,
                blueprint,
                dropped,
                lagging,
            } => {
                let references = blueprint.variations().secret_refs.iter();
                let secrets = references.map(|it| &it.name).chain(&dropped);
                let (old, present) = (Pins::read(&set.metadata), format!("v{}", self.password));
                let secrets = secrets.map(|it| (&**it, Some(present.clone())));
                let new = old.next(secrets, |it| lagging.contains(it));
                if new == old {
                    return (Response::Pinned, None);
                } else if set.metadata.resource_version != self.metadata.resource_version {
                    return conflict(Lane::Pins);
                }
                (
                    Response::Pinned,
                    serde_json::from_value(new.patch()).unwrap(),
                )
            }
            Request::Record(version, _) if version != self.metadata.resource_version => {
                return conflict(Lane::Record);
            }
            Request::Record(_, annotations) => (Response::Recorded, annotations),
            Request::Load(blueprint) => return (load(&blueprint), None),
            Request::Read(id, _) => {
                return self
                    .blueprint(id)
                    .map_or(conflict(Lane::Content(id)), |it| (load(it), None));
            }
            Request::ListRevisions => {
                return (
                    Response::Revisions(RevisionOutcome::Listed(self.listed())),
                    None,
                );
            }
            Request::WriteRevision(request) => {
                let outcome = self.write_revision(*request);
                return outcome.map_or(conflict(Lane::Revisions), |it| {
                    (Response::Revisions(it), None)
                });
            }
            Request::Work(write) => {
                let (outcome, event) = self.write_work(&write, now);
                return (Response::Work(write.key, outcome), event);
            }
        };
        let stored = self.annotations();
        for (key, value) in annotations {
            match value {
                Some(value) => stored.insert(key, value),
                None => stored.remove(&key),
            };
        }
        let (view, compiled) = self.set();
        (response, Some(Input::Set(view, compiled)))
    }

    /// Returns `None` for a conflict.
    fn write_revision(&mut self, request: RevisionRequest) -> Option<RevisionOutcome> {
        let find = |name: &String| self.revisions.iter().find(|it| it.0.name == *name);
        let (mut revision, blueprint) = match request.write {
            RevisionWrite::Create { name, .. } if find(&name).is_some() => (**find(&name)?).clone(),
            RevisionWrite::Create { name, number } => {
                let blueprint = request.blueprint?;
                let mut spec = json!(blueprint.variations());
                spec["manifestWorkTemplate"] =
                    serde_json::from_str(blueprint.template().get()).ok()?;
                let object = ControllerRevision {
                    metadata: ObjectMeta {
                        name: Some(name),
                        ..ObjectMeta::default()
                    },
                    data: RawExtension(json!({"spec": spec})),
                    revision: Some(number),
                };
                (Revision::read(&object), blueprint)
            }
            RevisionWrite::Update {
                name,
                version,
                number,
                outcome,
                failure,
                ..
            } => {
                let (mut own, blueprint) =
                    (**find(&name).filter(|it| it.0.version == version)?).clone();
                (own.number, own.outcome, own.failure) = (number, outcome, failure);
                (own, blueprint)
            }
            RevisionWrite::Delete { name, .. } | RevisionWrite::Conceal { name } => {
                self.revisions.retain(|it| it.0.name != name);
                return Some(RevisionOutcome::Deleted(name));
            }
        };
        if revision.template == Some(blueprint.hash()) && revision.number > 0 {
            revision.releases = request.releases.unwrap_or(revision.releases);
        }
        Some(RevisionOutcome::Written(
            self.store_revision(revision, blueprint).into(),
        ))
    }

    fn store_revision(&mut self, mut revision: Revision, blueprint: Arc<Blueprint>) -> Revision {
        revision.version = self.next_version().to_string();
        self.revisions.retain(|it| it.0.name != revision.name);
        self.revisions.push((revision.clone(), blueprint).into());
        revision
    }

    /// Notes an abort on its revision.
    pub(super) fn note(&mut self, failure: &Failure) {
        let mut all = self.revisions.iter();
        if let Some(own) = all.find(|it| it.0.id().is_some_and(|it| failure.is_of(it))) {
            let (mut revision, blueprint) = (**own).clone();
            revision.failure = Some(failure.clone());
            self.store_revision(revision, blueprint);
        }
    }

    fn write_work(&mut self, write: &WorkWrite, now: Timestamp) -> (WriteOutcome, Option<Input>) {
        let (key, old) = (&write.key, self.works.get(&write.key).cloned());
        let (labels, template, status) = match (&write.request, &old) {
            (WorkRequest::Create { labels, template }, None) => {
                (labels.clone(), Some(template), None)
            }
            (_, None) => return (WriteOutcome::Absent, None),
            (WorkRequest::Create { .. } | WorkRequest::EndConsent, Some(old)) => {
                return (WriteOutcome::Work(Some(old.facts.clone().into())), None);
            }
            (WorkRequest::Delete, Some(_)) => return self.delete(key),
            (WorkRequest::Patch(patch), Some(old)) => {
                let mut labels = (*old.facts.labels).clone();
                labels.retain(|key, _| !patch.stale_labels.contains(key));
                labels.extend(patch.labels.clone());
                (
                    labels,
                    patch.template.as_ref(),
                    patch.hands_over.then(ManifestWorkStatus::default),
                )
            }
        };
        let work = match template.map(|it| render(it, &key.cluster, status.as_ref(), now)) {
            Some(None) => return self.delete(key),
            Some(Some(rendered)) => with_spec(old.as_deref(), labels, rendered),
            None => {
                let mut work = Rc::unwrap_or_clone(old.unwrap());
                work.facts.labels = labels.into();
                work
            }
        };
        let event = self.store(key, work);
        (
            WriteOutcome::Work(Some(self.works[key].facts.clone().into())),
            Some(event),
        )
    }

    fn delete(&mut self, key: &WorkKey) -> (WriteOutcome, Option<Input>) {
        self.works.remove(key);
        let outcome = WriteOutcome::DeleteAccepted { is_gone: true };
        (outcome, Some(Input::Work(key.clone(), None)))
    }
}

/// Each part has no manifest, and the value in a snapshot is its name.
fn load(blueprint: &Blueprint) -> Response {
    let (variations, id) = (blueprint.variations(), RevisionId::of(&blueprint.hash()));
    let snapshots = variations.secret_snapshots.values();
    let data = snapshots.map(|it| json!({"password": it})).collect();
    let loaded = match variations.parts.len() {
        0 => blueprint.with_secrets(data),
        parts => (blueprint
            .with_parts(vec![json!({"manifests": []}); parts])
            .unwrap())
        .with_secrets(data),
    };
    Response::Loaded(id, loaded.into())
}

pub(super) fn render(
    template: &WorkTemplate,
    cluster: &str,
    status: Option<&ManifestWorkStatus>,
    now: Timestamp,
) -> Option<Rendered> {
    template
        .render(cluster, status, |_, _| Ok(()), now)
        .unwrap()
}

/// Returns a work with a new spec. Its status stays as it is.
pub(super) fn with_spec(
    old: Option<&Work>,
    mut labels: BTreeMap<String, String>,
    new: Rendered,
) -> Work {
    labels.extend(new.labels);
    let annotations = new
        .annotations
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value));
    let annotations: BTreeMap<_, _> = annotations.collect();
    let origin = Stamp::origin(Some(&annotations), raw_spec_hash(Some(&new.spec)));
    let hook_event = annotations.get(HOOK_EVENT_ANNOTATION).cloned();
    let released = annotations.get(RELEASED_ANNOTATION).cloned();
    let metadata = ObjectMeta {
        generation: Some(old.map_or(1, |it| it.facts.generation + 1)),
        labels: Some(labels),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    };
    let mut facts = WorkFacts::read(metadata, origin, &[]);
    if let Some(old) = old {
        let observed_seconds = facts.conditions.observed_seconds;
        facts.conditions = old.facts.conditions;
        facts.conditions.observed_seconds = observed_seconds;
    }
    let spec: Value = serde_json::from_str(new.spec.get()).unwrap();
    let number = |path: &str| match spec["workload"]["manifests"].pointer(path) {
        Some(Value::String(text)) => text.trim_start_matches('v').parse().unwrap(),
        other => other.map_or(0, |it| it.to_string().parse().unwrap()),
    };
    let content = Content {
        image: number("/0/spec/image"),
        password: number("/1/data/password"),
        region: number("/0/spec/region"),
    };
    Work {
        facts,
        content,
        hook_event,
        released,
    }
}
