//! The complete, validated settings of a process.

use config::Config;
use muster_work::data_kinds::DataKinds;
use muster_work::kind_rules::KindRules;
use serde::Deserialize;

use super::cluster::Cluster;
use super::grpc::Grpc;
use super::health_rule::{self, HealthRule};
use super::identities::{self, Auth, Registration};
use super::issuer::{self, Issuer};
use super::lookup::origin_of;
use super::merged::merge;
use super::mqtt::{self, Broker, Mqtt};
use super::problem::{Conflict, Problem, SettingsError};
use super::proxy::Proxy;
use super::sections::{
    Agent, Driver, Feedback, Hub, HubApi, Rules, Simulator, Telemetry, Transport, Watch,
};
use super::sink::{self, Sink, SinkKind};
use super::sources::Sources;
use super::store_conflicts;
use super::stores::{Encryption, Postgres, Store, Works};

/// Settings of a process.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Settings {
    /// The hub and its API server.
    pub hub: Hub,
    /// The works of a hub on Kubernetes.
    pub works: Works,
    /// How to reach PostgreSQL.
    pub postgres: Postgres,
    /// The keys of the stores.
    #[serde(default)]
    pub encryption: Encryption,
    /// The proxy for outgoing connections.
    #[serde(default)]
    pub proxy: Proxy,
    /// The credentials that the embedded API server accepts.
    pub auth: Auth,
    /// The identity providers beside the one in [`Self::auth`].
    #[serde(default)]
    pub issuers: Vec<Issuer>,
    /// How clusters join the fleet.
    pub registration: Registration,
    /// The transport for works and status.
    pub transport: Transport,
    /// Settings for sending works as CloudEvents over MQTT.
    pub mqtt: Mqtt,
    /// The MQTT broker of this process.
    pub broker: Broker,
    /// The gRPC client of agents, and the gRPC server of a hub.
    pub grpc: Grpc,
    /// The clusters whose agents run in this process.
    #[serde(default)]
    pub clusters: Vec<Cluster>,
    /// Status feedback settings.
    pub feedback: Feedback,
    /// Settings for feedback and rule watches.
    pub watch: Watch,
    /// Settings shared by all watch rules.
    pub rules: Rules,
    /// Destinations for rule events. Without any, watch rules are disabled.
    #[serde(default)]
    pub sinks: Vec<Sink>,
    /// The hub's health rules for kinds.
    #[serde(default)]
    pub health_rules: Vec<HealthRule>,
    /// Settings shared by all agents in the process.
    pub agent: Agent,
    /// Simulated clusters.
    pub simulator: Simulator,
    /// Logs, metrics and probes.
    pub telemetry: Telemetry,
}

impl Settings {
    /// Returns all identity providers. People log in at the first that has a client.
    pub fn all_issuers(&self) -> Vec<Issuer> {
        (self.issuers.iter().cloned())
            .chain(Issuer::of(&self.auth))
            .collect()
    }

    /// Returns what the hub tells agents about kinds.
    pub fn kind_rules(&self) -> KindRules {
        KindRules {
            health: self.health_rules.iter().map(|it| it.0.clone()).collect(),
            data: DataKinds {
                data: self.hub.data_kinds.clone(),
                harmless: self.hub.harmless_kinds.clone(),
            },
        }
    }

    /// Returns the store of the hub's own API server, and its key. That is [`Store::Hub`] if all
    /// objects are in Kubernetes.
    pub const fn own_store(&self) -> (&'static str, &Store) {
        match self.hub.api {
            HubApi::Embedded => ("hub.store", &self.hub.store),
            HubApi::Kubeconfig => ("works.store", &self.works.store),
        }
    }

    /// Returns whether other hubs may use the same store.
    pub const fn has_shared_store(&self) -> bool {
        matches!(self.own_store(), (_, Store::Postgres(_)))
    }

    /// Returns whether agents in the hub's process send heartbeats. By default they do with the
    /// loopback driver, if the hub follows them.
    pub fn has_local_heartbeat(&self) -> bool {
        let is_followed =
            self.transport.driver != Driver::Mqtt && self.registration.runs_controller(&self.hub);
        self.registration.has_heartbeat() || self.registration.heartbeat.is_none() && is_followed
    }

    /// Returns whether agents of a remote hub send heartbeats if their credentials allow it.
    pub fn has_optional_heartbeat(&self) -> bool {
        let registration = &self.registration;
        registration.heartbeat.is_none()
            && registration.dir.is_none()
            && !self.transport.driver.uses_events()
    }

    /// Returns whether the agents of this process get their works as CloudEvents. Those that share a
    /// process with a gRPC server read its API instead.
    pub fn agents_use_events(&self) -> bool {
        match self.transport.driver {
            Driver::Grpc => self.grpc.has_client(),
            driver => driver == Driver::Mqtt,
        }
    }

    /// Loads and merges all layers.
    ///
    /// # Errors
    ///
    /// Returns the problems of all layers. See [`Problem`].
    pub fn load(sources: &Sources) -> Result<Self, SettingsError> {
        Self::read(merge(sources)?)
    }

    /// Returns whether any sink publishes over MQTT.
    pub fn has_mqtt_sinks(&self) -> bool {
        let mut sinks = self.sinks.iter();
        sinks.any(|sink| matches!(sink.kind, SinkKind::Mqtt { .. }))
    }

    /// Deserializes the merged layers and checks for conflicts between keys.
    pub(super) fn read(merged: Config) -> Result<Self, SettingsError> {
        let origins = merged.cache.clone();
        let settings: Self = merged
            .try_deserialize()
            .map_err(|source| SettingsError::from(Problem::Merged { source }))?;
        let mut conflicts = settings.hub.lease_conflicts();
        conflicts.extend(settings.agent.lease_conflicts());
        conflicts.extend(mqtt::conflicts(
            &settings.mqtt,
            &settings.broker,
            settings.transport.driver,
            settings.has_mqtt_sinks(),
        ));
        conflicts.extend(store_conflicts::conflicts(
            &settings.hub,
            &settings.works.store,
            &settings.mqtt,
            settings.transport.driver,
        ));
        conflicts.extend(
            settings
                .grpc
                .conflicts(settings.transport.driver, settings.hub.api),
        );
        conflicts.extend(settings.watch.conflicts());
        conflicts.extend(settings.proxy.conflict());
        conflicts.extend(identities::conflicts(
            &settings.auth,
            &settings.registration,
            settings.transport.driver,
        ));
        conflicts.extend(issuer::conflict(&settings.all_issuers()));
        conflicts.extend(identities::broker_conflict(&settings.broker, &settings.hub));
        let conflict = |conflict: Conflict| {
            let mut keys = std::iter::once(&conflict.key).chain(conflict.others);
            let set = keys.find_map(|key| origin_of(&origins, key));
            Problem::Conflict {
                origin: set.unwrap_or_else(|| "default".to_owned()),
                key: conflict.key,
                found: conflict.found,
                rule: conflict.rule,
            }
        };
        let mut problems: Vec<_> = conflicts.into_iter().map(conflict).collect();
        problems.extend(sink::missing_work_dirs(
            &settings.sinks,
            &settings.rules,
            &origins,
        ));
        problems.extend(health_rule::excess(&settings.health_rules, &origins));
        if problems.is_empty() {
            Ok(settings)
        } else {
            Err(SettingsError { problems })
        }
    }
}
