//! The health of an object, with the pod that can tell more.

use serde_json::Value;

use super::nodes::changed_at;
use super::object::Object;
use super::state::{Health, excerpt};

const FAILED_CREATE: &str = "FailedCreate";
/// Warnings that only repeat what the status of the pod says.
const REPEATED: [&str; 4] = ["BackOff", "Failed", "FailedScheduling", "InspectFailed"];
/// Warnings that keep no pod from running.
const HARMLESS: [&str; 2] = ["DNSConfigForming", "MissingClusterDNS"];
/// The warnings about a container that has started. Others are about the time before, or the node.
const OF_A_RUN: [&str; 2] = ["FailedPostStartHook", "Unhealthy"];

/// A pod that keeps an object from being healthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suspect {
    /// Its name.
    pub pod: String,
    /// Its UID.
    pub uid: String,
    /// The container at fault, if that has ever started, and so has a log.
    pub container: Option<String>,
    /// Whether the log that matters is that of the container's previous run.
    pub is_previous: bool,
    /// What is wrong with it, if that is known.
    pub cause: Option<String>,
}

impl Suspect {
    pub(super) fn new(
        pod: Object<'_>,
        container: Option<Object<'_>>,
        cause: Option<&Health>,
    ) -> Self {
        let has_run = |it: &Object<'_>| {
            [
                "/state/running",
                "/state/terminated",
                "/lastState/terminated",
            ]
            .iter()
            .any(|state| it.has(state))
        };
        let container = container.filter(has_run);
        Self {
            pod: pod.text("/metadata/name").to_owned(),
            uid: pod.text("/metadata/uid").to_owned(),
            container: container.map(|it| it.text("/name").to_owned()),
            // For a container that waits, the kubelet serves the last run anyway.
            is_previous: cause.is_some()
                && container
                    .is_some_and(|it| it.has("/state/running") && it.has("/lastState/terminated")),
            cause: cause.map(|it| it.text().to_owned()),
        }
    }
}

/// The verdict on an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Its health.
    pub health: Health,
    /// The pod behind that.
    pub suspect: Option<Suspect>,
}

impl From<Health> for Finding {
    fn from(health: Health) -> Self {
        let suspect = None;
        Self { health, suspect }
    }
}

impl Finding {
    /// Adds the last of the suspect's warning Events. Only they describe probes and volumes.
    #[must_use]
    pub fn with_warnings(mut self, events: &[Value]) -> Self {
        let events = events.iter().map(Object);
        // A container that has ended also fails its readiness probe. Only the text names the probe.
        let has_cause = self.names_pod();
        let is_effect =
            |it: &Object<'_>| has_cause && it.text("/message").starts_with("Readiness probe");
        let has_run = (self.suspect.as_ref()).is_some_and(|it| it.container.is_some());
        let is_related = |reason| {
            !REPEATED.contains(&reason)
                && !HARMLESS.contains(&reason)
                && (!has_run || OF_A_RUN.contains(&reason))
        };
        let telling = events.filter(|it| is_related(it.text("/reason")) && !is_effect(it));
        let last = telling.max_by_key(|it| last_time(*it));
        let (Some(event), Some(suspect)) = (last, &mut self.suspect) else {
            return self;
        };
        let warning = format!(
            "{}: {}",
            event.text("/reason"),
            excerpt(event.text("/message"))
        );
        if let Some(cause) = &mut suspect.cause {
            let note = format!(", after {warning}");
            cause.push_str(&note);
            self.health = self.health.noting(&note);
            return self;
        }
        let cause = suspect
            .cause
            .insert(format!("{warning}, in pod {}", suspect.pod));
        self.health = match self.health {
            Health::Progressing(_) => Health::Progressing(cause.as_str().into()),
            health => health.noting(&format!(": {cause}")),
        };
        self
    }

    /// Makes a workload's own last Event the cause, if that says why it cannot create a pod of the spec
    /// that it has now.
    #[must_use]
    pub fn with_refusal(mut self, workload: &Value, events: &[Value]) -> Self {
        let refusals = (events.iter().map(Object)).filter(|it| it.text("/reason") == FAILED_CREATE);
        let is_current = |it: &Object<'_>| last_time(*it).get(..19) >= changed_at(workload);
        if let Some(event) = refusals.filter(is_current).max_by_key(|it| last_time(*it))
            && matches!(self.health, Health::Progressing(_))
        {
            self.health = Health::progressing(FAILED_CREATE, excerpt(event.text("/message")));
        }
        self
    }

    /// Returns whether the health names a cause in a pod.
    pub fn names_pod(&self) -> bool {
        self.suspect.as_ref().is_some_and(|it| it.cause.is_some())
    }
}

fn last_time(event: Object<'_>) -> &str {
    let times = ["/series/lastObservedTime", "/lastTimestamp", "/eventTime"];
    times
        .map(|it| event.text(it))
        .into_iter()
        .max()
        .unwrap_or_default()
}
