//! The complete, validated settings of a process.

use config::Config;
use serde::Deserialize;

use super::cluster::Cluster;
use super::events::{self, Broker, Mqtt};
use super::lookup::set_at;
use super::merged::merge;
use super::problem::{Conflict, Problem, SettingsError};
use super::sections::{Agent, Feedback, Hub, Rules, Simulator, Telemetry, Transport, Watch};
use super::sink::{self, Sink, SinkKind};
use super::sources::Sources;

/// Settings of a process.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Settings {
    /// The hub and its API server.
    pub hub: Hub,
    /// How works and status travel.
    pub transport: Transport,
    /// Works as CloudEvents over MQTT.
    pub mqtt: Mqtt,
    /// The MQTT broker of this process.
    pub broker: Broker,
    /// The clusters whose agents run in this process.
    #[serde(default)]
    pub clusters: Vec<Cluster>,
    /// How live values come back.
    pub feedback: Feedback,
    /// Watches of objects whose values come back.
    pub watch: Watch,
    /// What of watch rules is not in the rules.
    pub rules: Rules,
    /// Where the events of watch rules go. Without any, agents have no rules.
    #[serde(default)]
    pub sinks: Vec<Sink>,
    /// What all agents of the process share.
    pub agent: Agent,
    /// Simulated clusters.
    pub simulator: Simulator,
    /// Logs, metrics and probes.
    pub telemetry: Telemetry,
}

impl Settings {
    /// Brings the layers together.
    ///
    /// # Errors
    ///
    /// Tells every problem of every layer; see [`Problem`].
    pub fn load(sources: &Sources) -> Result<Self, SettingsError> {
        Self::read(merge(sources)?)
    }

    /// Whether a sink of rules publishes to the broker.
    pub fn has_mqtt_sinks(&self) -> bool {
        let mut sinks = self.sinks.iter();
        sinks.any(|sink| matches!(sink.kind, SinkKind::Mqtt { .. }))
    }

    /// Reads the layers that were laid over each other, and checks what goes together.
    pub(super) fn read(merged: Config) -> Result<Self, SettingsError> {
        let places = merged.cache.clone();
        let settings: Self = merged
            .try_deserialize()
            .map_err(|source| SettingsError::from(Problem::Merged { source }))?;
        let mut conflicts = settings.hub.lease_conflicts();
        conflicts.extend(settings.agent.lease_conflicts());
        conflicts.extend(events::conflicts(
            &settings.mqtt,
            &settings.broker,
            settings.transport.driver,
            settings.has_mqtt_sinks(),
        ));
        conflicts.extend(settings.watch.conflicts());
        let conflict = |conflict: Conflict| {
            let mut keys = std::iter::once(&conflict.key).chain(conflict.others);
            let set = keys.find_map(|key| set_at(&places, key));
            Problem::Together {
                place: set.unwrap_or_else(|| "default".to_owned()),
                key: conflict.key,
                found: conflict.found,
                rule: conflict.rule,
            }
        };
        let mut problems: Vec<_> = conflicts.into_iter().map(conflict).collect();
        problems.extend(sink::missing_work_dirs(
            &settings.sinks,
            &settings.rules,
            &places,
        ));
        if problems.is_empty() {
            Ok(settings)
        } else {
            Err(SettingsError { problems })
        }
    }
}
