//! Chooses the driver of a source from its settings.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_apiserver::Storage;
use muster_cloudevents::bus::mqtt::{DriverConfig, Mqtt, MqttOptions};
use muster_cloudevents::{Dialect, Topics};
use serde::Deserialize;

use crate::driver::Driver;
use crate::error::BuildError;
use crate::events::SourceEvents;
use crate::hub_config::HubConfig;
use crate::publisher::Publisher;

/// Where a controller's works are, as a section of its own settings file.
///
/// ```
/// let json = r#"{"driver": "mqtt", "source": "billing", "broker": "broker:1883",
///                "store": {"file": "works.redb"}}"#;
/// let settings: muster_workclient::SourceSettings = serde_json::from_str(json)?;
/// let builder = muster_workclient::WorkClient::builder(settings.driver()?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "driver", rename_all = "lowercase", deny_unknown_fields)]
#[non_exhaustive]
pub enum SourceSettings {
    /// In the API of a hub.
    Kube {
        /// The kubeconfig. By default it is looked for as kubectl does.
        kubeconfig: Option<PathBuf>,
        /// The context. Defaults to the current one.
        context: Option<String>,
    },
    /// In a store, from which they are published to a broker.
    Mqtt {
        /// The source ID. Sources that share one delete each other's works.
        source: String,
        /// Host and port of a broker that needs no login.
        broker: Option<String>,
        /// OCM's MQTT config file, with the broker, the login, TLS and the topics.
        config_file: Option<PathBuf>,
        /// The store.
        #[serde(default)]
        store: StoreSettings,
    },
    /// In a store, from which this process publishes nothing.
    Local {
        /// The store.
        #[serde(default)]
        store: StoreSettings,
    },
}

/// A source's own store. The default is the file `works.redb` in the working directory.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
#[non_exhaustive]
pub enum StoreSettings {
    /// Memory. After a restart, agents delete the works that the source has not created again.
    Memory,
    /// A database file.
    File(PathBuf),
    /// A PostgreSQL database. See [`muster_apiserver::Postgres`].
    #[cfg(feature = "postgres")]
    Postgres {
        /// Its URL, without a password.
        url: String,
        /// The file with the password.
        password_file: Option<PathBuf>,
        /// The CAs that verify the server, instead of the system's.
        ca_file: Option<PathBuf>,
    },
}

impl Default for StoreSettings {
    fn default() -> Self {
        Self::File("works.redb".into())
    }
}

impl SourceSettings {
    /// Returns the driver, without connecting.
    ///
    /// # Errors
    ///
    /// Fails with the name of a setting that is missing, or whose file or URL is unusable.
    pub fn driver(self) -> Result<Driver, BuildError> {
        let (source, broker, config_file, store) = match self {
            Self::Kube {
                kubeconfig: path,
                context,
            } => {
                return Ok(Driver::Kube(HubConfig::Kubeconfig { path, context }));
            }
            Self::Local { store } => return Ok(Driver::Local(store.storage()?)),
            Self::Mqtt {
                source,
                broker,
                config_file,
                store,
            } => (source, broker, config_file, store),
        };
        let client_id = format!("{source}-source");
        let (options, topics) = match (broker, config_file) {
            (Some(broker), None) => (
                MqttOptions::new(broker, client_id),
                Topics::standard(Some(&source)),
            ),
            (None, Some(path)) => {
                let config = read_config(&path).map_err(invalid("config_file"))?;
                (config.options(client_id), config.topics)
            }
            _ => return Err(invalid("broker")("set either it or config_file")),
        };
        let bus = Arc::new(Mqtt::new(options).map_err(invalid("config_file"))?);
        let events = SourceEvents::new(source.into(), Dialect::SdkGo(topics));
        Ok(Driver::Source(
            store.storage()?,
            Publisher::new(events, bus),
        ))
    }
}

impl StoreSettings {
    #[cfg_attr(
        not(feature = "postgres"),
        allow(clippy::unnecessary_wraps, reason = "only URLs fail")
    )]
    fn storage(self) -> Result<Storage, BuildError> {
        Ok(match self {
            Self::Memory => Storage::Memory,
            Self::File(path) => Storage::Redb(path),
            #[cfg(feature = "postgres")]
            Self::Postgres {
                url,
                password_file,
                ca_file,
            } => {
                let mut database =
                    muster_apiserver::Postgres::new(&url).map_err(invalid("store"))?;
                (database.password_file, database.ca_file) = (password_file, ca_file);
                database.check().map_err(invalid("store"))?;
                Storage::Postgres(database)
            }
        })
    }
}

type Cause = Box<dyn std::error::Error + Send + Sync>;

fn read_config(path: &Path) -> Result<DriverConfig, Cause> {
    Ok(DriverConfig::read(&std::fs::read_to_string(path)?)?)
}

fn invalid<E: Into<Cause>>(key: &'static str) -> impl Fn(E) -> BuildError {
    move |cause| BuildError::Setting {
        key,
        cause: cause.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(settings: Value) -> SourceSettings {
        serde_json::from_value(settings).unwrap()
    }

    #[test]
    fn the_default_store_is_a_file() {
        let local = parse(json!({"driver": "local"})).driver().unwrap();
        assert!(
            matches!(local, Driver::Local(Storage::Redb(_))),
            "{local:?}"
        );
    }

    #[test]
    fn errors_name_the_setting() {
        for (settings, start) in [
            (
                json!({"driver": "mqtt", "source": "a"}),
                "broker: set either",
            ),
            (
                json!({"driver": "mqtt", "source": "a", "config_file": "/absent"}),
                "config_file: No such",
            ),
            #[cfg(feature = "postgres")]
            (
                json!({"driver": "local", "store": {"postgres": {"url": "postgres://"}}}),
                "store: invalid",
            ),
        ] {
            let error = parse(settings).driver().unwrap_err().to_string();
            assert!(error.starts_with(start), "{error}");
        }
    }
}
