//! Reads what a tool has made of a chart in its namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::Result;
use serde_json::{Value, json};

use crate::support::journal::{Entry, Journal};
use crate::support::{Cluster, Rest};

pub(super) const CLAIM: &str = "PersistentVolumeClaim";
pub(super) const DEFINITION: &str = "CustomResourceDefinition";

/// Something that a release does. Their order shows when each hook has run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    /// A Job is created.
    Run { name: String, image: String },
    /// A lasting hook gets a value for the first time.
    Write { name: String, text: String },
    /// The ordinary manifests change to a version.
    Manifests(String),
    /// The ConfigMap that only this version has is deleted.
    Prune(String),
    /// The ordinary manifests are deleted.
    Removal,
}

impl Event {
    pub(super) fn hook(&self) -> Option<&str> {
        match self {
            Self::Run { name, .. } | Self::Write { name, .. } => Some(name),
            _ => None,
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run { name, image } => write!(f, "run {name} ({image})"),
            Self::Write { name, text } => write!(f, "write {name} ({text})"),
            Self::Manifests(version) => write!(f, "MANIFESTS {version}"),
            Self::Prune(name) => write!(f, "prune {name}"),
            Self::Removal => write!(f, "REMOVAL"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) kind: &'static str,
    pub(super) name: String,
}

/// An object, without what tells the sides apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) uid: String,
    /// Whether the step has created it, also in place of another.
    pub(super) is_new: bool,
    pub(super) content: Value,
}

/// What a step has done, and what it has left.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) events: Vec<Event>,
    pub(super) objects: BTreeMap<Key, Object>,
}

/// A namespace with a release.
pub(super) struct Side {
    pub(super) namespace: String,
    /// The outcome of the last step.
    pub(super) last: Outcome,
    rest: Rest,
    journal: Journal,
    /// The number of events before this step.
    past: usize,
    /// Each password so far. They are compared by their place in this list.
    passwords: Vec<Value>,
}

impl Side {
    pub(super) async fn new(cluster: &Cluster) -> Result<Self> {
        let namespace = cluster.namespace().await?;
        Ok(Self {
            journal: Journal::of_label(&cluster.client(), &namespace).await?,
            namespace,
            last: Outcome::default(),
            rest: cluster.rest(),
            past: 0,
            passwords: Vec::new(),
        })
    }

    /// Returns the outcome of the step so far.
    pub(super) async fn observe(&mut self) -> Result<Outcome> {
        let namespace = self.namespace.clone();
        let core = format!("/api/v1/namespaces/{namespace}");
        let group = |group: &str| format!("/apis/{group}/v1/namespaces/{namespace}");
        let definition = format!(
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions\
             ?fieldSelector=metadata.name=widgets.{namespace}.example.com"
        );
        let mut objects = BTreeMap::new();
        for (kind, path) in [
            ("ConfigMap", format!("{core}/configmaps")),
            (
                "Secret",
                format!("{core}/secrets?labelSelector=owner!=helm"),
            ),
            ("Service", format!("{core}/services")),
            (CLAIM, format!("{core}/persistentvolumeclaims")),
            ("Deployment", format!("{}/deployments", group("apps"))),
            ("Job", format!("{}/jobs", group("batch"))),
            (DEFINITION, definition),
        ] {
            let list = self.rest.get(&path).await?.ok()?;
            for item in list["items"].as_array().into_iter().flatten() {
                let metadata = &item["metadata"];
                let name = text(&metadata["name"]).replace(&namespace, "NAMESPACE");
                if name == "kube-root-ca.crt" || metadata["deletionTimestamp"].is_string() {
                    continue;
                }
                let (key, uid) = (Key { kind, name }, text(&metadata["uid"]));
                let object = Object {
                    is_new: self.last.objects.get(&key).is_none_or(|it| it.uid != uid),
                    uid,
                    content: self.content(kind, item),
                };
                objects.insert(key, object);
            }
        }
        let events = events(&self.journal.read().await?).split_off(self.past);
        Ok(Outcome { events, objects })
    }

    /// Ends a step.
    pub(super) fn accept(&mut self, outcome: Outcome) {
        self.past += outcome.events.len();
        self.last = outcome;
    }

    fn content(&mut self, kind: &str, object: &Value) -> Value {
        let spec = &object["spec"];
        match kind {
            "Secret" => {
                let data = &object["data"];
                if !self.passwords.contains(data) {
                    self.passwords.push(data.clone());
                }
                let index = self.passwords.iter().position(|it| it == data);
                json!({"password number": index.map(|it| it + 1)})
            }
            "ConfigMap" => object["data"].clone(),
            "Service" => json!({"ports": spec["ports"], "selector": spec["selector"]}),
            "Job" => json!(image(object)),
            DEFINITION => spec["versions"][0]["schema"].clone(),
            _ => spec.clone(),
        }
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn image(workload: &Value) -> String {
    text(&workload["spec"]["template"]["spec"]["containers"][0]["image"])
}

fn events(entries: &[Entry]) -> Vec<Event> {
    let mut events = Vec::new();
    let mut settings = String::new();
    let mut written = BTreeSet::new();
    for entry in entries {
        let (name, text) = (entry.name.clone(), text(&entry.body["data"]["text"]));
        let event = match (&*entry.kind, &*entry.name) {
            ("Job", _) => entry.is_new.then(|| Event::Run {
                name,
                image: image(&entry.body),
            }),
            ("Service", _) | (_, "kept") => None,
            (_, "settings") if entry.is_deletion => Some(Event::Removal),
            (_, "settings") => (std::mem::replace(&mut settings, text.clone()) != text)
                .then_some(Event::Manifests(text)),
            _ if name.starts_with("only-") => entry.is_deletion.then_some(Event::Prune(name)),
            _ => written
                .insert((name.clone(), text.clone()))
                .then_some(Event::Write { name, text }),
        };
        events.extend(event);
    }
    events
}
