//! What a step has done to a fleet, in terms that hold for any number of parts.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde_json::Value;

use super::release::STAMP;
use super::session::Session;
use crate::support::journal::{Entry, Journal, alive};

const SETS: &str = "/apis/work.open-cluster-management.io/v1alpha1/manifestworkreplicasets";

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Trace {
    /// What must be equal, by its subject: an object, an application's hooks, a set or a command.
    facts: BTreeMap<String, String>,
    /// Whether each set has a verdict, and no hook runs.
    pub(super) is_decided: bool,
    uids: BTreeSet<String>,
    /// The numbers of events and of commands since the fleet's start.
    events: usize,
    commands: usize,
    /// The metadata of the works, which changes while anything is in progress.
    works: Vec<Value>,
}

impl Trace {
    /// Returns a line for each subject in which the trace of the split fleet is another.
    pub(super) fn differences(&self, split: &Self) -> Vec<String> {
        let subjects: BTreeSet<_> = self.facts.keys().chain(split.facts.keys()).collect();
        let lines = subjects.into_iter().filter_map(|subject| {
            let [whole, split] =
                [self, split].map(|it| it.facts.get(subject).map_or("none", String::as_str));
            (whole != split).then(|| format!("{subject}: whole [{whole}], split [{split}]"))
        });
        lines.collect()
    }
}

/// A hook that runs, or a ConfigMap that a release changes.
struct Event {
    /// The application and its namespace. Events of two applications have no order.
    subject: String,
    text: String,
    is_run: bool,
}

/// Follows one fleet.
pub(super) struct Tracer {
    journal: Journal,
    /// The trace of the last step.
    last: Trace,
    runs: usize,
}

impl Tracer {
    pub(super) async fn start(session: &Session) -> Result<Self> {
        let client = session.bed().cluster().client();
        Ok(Self {
            journal: Journal::of_label(&client, &session.names().journal()).await?,
            last: Trace::default(),
            runs: 0,
        })
    }

    /// Returns how many hooks have run.
    pub(super) const fn runs(&self) -> usize {
        self.runs
    }

    /// Ends a step.
    pub(super) fn accept(&mut self, trace: Trace) {
        self.last = trace;
    }

    /// Returns the trace of the step so far.
    pub(super) async fn trace(&mut self, session: &Session) -> Result<Trace> {
        let entries = self.journal.read().await?;
        let (alive, events) = (alive(&entries), events(&entries));
        self.runs = events.iter().filter(|it| it.is_run).count();
        let has_ended = |job: &Entry| job.body["status"]["conditions"].is_array();
        let mut trace = Trace {
            is_decided: alive.iter().all(|it| it.kind != "Job" || has_ended(it)),
            events: events.len(),
            commands: session.exit_codes().len(),
            works: session.works().await.unwrap_or_default(),
            ..Trace::default()
        };

        let name = |it: &Entry| format!("{} {}/{}", it.kind, it.namespace, it.name);
        let data = session
            .objects()
            .iter()
            .map(|it| (it.name.clone(), &it.uid));
        for (name, uid) in data.chain(alive.iter().map(|it| (name(it), &it.uid))) {
            let is_old = self.last.uids.contains(uid);
            let fact = if is_old { "the same UID" } else { "a new UID" };
            trace.facts.insert(name, fact.to_owned());
            trace.uids.insert(uid.clone());
        }
        for event in events.into_iter().skip(self.last.events) {
            let sequence = trace.facts.entry(event.subject).or_default();
            sequence.extend([if sequence.is_empty() { "" } else { ", " }, &event.text]);
        }
        for (index, code) in session
            .exit_codes()
            .iter()
            .enumerate()
            .skip(self.last.commands)
        {
            let subject = format!("the exit code of command {}", index + 1);
            trace.facts.insert(subject, format!("{code:?}"));
        }
        // After `muster uninstall hub`, there may be no such kind.
        let sets = session.hub().get(SETS).await?.body;
        for set in sets["items"].as_array().into_iter().flatten() {
            let verdict = verdict(set);
            trace.is_decided &= verdict.is_some();
            let subject = format!("the set {}", set["metadata"]["name"]);
            trace
                .facts
                .insert(subject, verdict.unwrap_or("in progress").to_owned());
        }
        Ok(trace)
    }
}

fn verdict(set: &Value) -> Option<&'static str> {
    let (metadata, status) = (&set["metadata"], &set["status"]);
    if metadata["deletionTimestamp"].is_string()
        || status["observedGeneration"] != metadata["generation"]
    {
        return None;
    }
    let conditions = status["conditions"].as_array()?;
    let holds = |name: &&str| {
        let mut all = conditions.iter();
        all.any(|it| it["type"] == *name && it["status"] == "True")
    };
    ["Stalled", "Ready"].into_iter().find(holds)
}

fn events(entries: &[Entry]) -> Vec<Event> {
    let mut stamps = BTreeMap::new();
    let mut events = Vec::new();
    for entry in entries {
        let (app, name) = entry.name.split_once('-').unwrap_or_default();
        let stamp = entry.annotations.get(STAMP);
        let has_changed = stamps.insert(&entry.uid, stamp) != Some(stamp);
        let is_run = entry.kind == "Job";
        if entry.is_new || has_changed && !is_run {
            events.push(Event {
                subject: format!("the hooks of {app} in {}", entry.namespace),
                text: format!("{name} of {}", stamp.map_or("no apply", String::as_str)),
                is_run,
            });
        }
    }
    events
}
