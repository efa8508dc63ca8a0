//! Checks the files that the settings refer to before anything starts.
//!
//! `muster config check` and every start run these checks, so they reject the same settings and
//! report where each file is configured. Problems such as a port in use or a corrupt database only
//! surface at startup.

use std::fmt::Display;

use muster_workclient::WorkClient;

use super::agents::work_drivers::kube_driver;
use super::agents::{enrollment, git_sink, spoke_config};
use super::events::{LinkError, Links};
use super::hub::{hub_config, read_auth_files};
use super::{HubError, Roles, check_features};
use crate::features::ENABLED;
use muster_settings::{
    ClusterAccess, Driver, HubApi, Settings, SettingsError, SinkKind, Sources, Unusable,
    reject_unusable,
};

/// Checks everything that `roles` would read at startup.
///
/// # Errors
///
/// Returns every unusable setting with its origin in `sources`.
pub async fn preflight(
    sources: &Sources,
    settings: &Settings,
    roles: Roles,
) -> Result<(), SettingsError> {
    check_features(sources, settings, roles, ENABLED)?;
    reject_unusable(sources, unusable(settings, roles).await)
}

async fn unusable(settings: &Settings, roles: Roles) -> Vec<Unusable> {
    let mut findings = Findings::default();
    if roles.hub()
        && settings.hub.api == HubApi::Kubeconfig
        && settings.hub.kubeconfig.is_some()
        && let Err(error) = hub_config(settings).await
    {
        findings.add("hub.kubeconfig", &error);
    }
    if roles.hub()
        && let Err(error @ HubError::Auth { key, .. }) = read_auth_files(settings)
    {
        findings.add(key, &error);
    }
    #[cfg(feature = "hub-core")]
    if roles.hub()
        && let Err(error @ HubError::Store { key, .. }) = super::hub::storage(settings)
    {
        findings.add(key, &error);
    }
    #[cfg(feature = "hub")]
    if roles.hub()
        && let Err(error @ HubError::Auth { key, .. }) =
            super::hub::check_grpc_files(&settings.grpc)
    {
        findings.add(key, &error);
    }
    if let Err(error) = super::keys::read(settings.encryption.key_file.as_deref()) {
        findings.add("encryption.key_file", &super::StartError::Keys(error));
    }
    if Links::needed(settings)
        && let Err(error) = Links::check(settings)
    {
        findings.add(setting_key(&error, settings), &error);
    }
    if roles.hub()
        && let Err(error) = Links::check_source(settings)
    {
        findings.add("mqtt.username", &error);
    }
    #[cfg(feature = "demo")]
    for rule in &settings.simulator.failures {
        if let Err(error) = muster_simulator::FailureRule::parse(rule) {
            findings.add(
                "simulator.failures",
                &format!("simulator.failures: {error}"),
            );
        }
    }
    if roles.agents() {
        findings.check_agents(settings).await;
    }
    findings.0
}

/// Returns the key at fault for a link error. Certificate errors are attributed by file name.
fn setting_key(error: &LinkError, settings: &Settings) -> &'static str {
    let Settings { mqtt, broker, .. } = settings;
    let Some(unusable) = error.file() else {
        return error.key();
    };
    let files = [
        ("mqtt.ca_file", &mqtt.ca_file),
        ("mqtt.client_cert_file", &mqtt.client_cert_file),
        ("mqtt.client_key_file", &mqtt.client_key_file),
        ("grpc.ca_file", &settings.grpc.ca_file),
        ("grpc.client_cert_file", &settings.grpc.client_cert_file),
        ("grpc.client_key_file", &settings.grpc.client_key_file),
        ("grpc.token_file", &settings.grpc.token_file),
        ("broker.cert_file", &broker.cert_file),
        ("broker.key_file", &broker.key_file),
        ("broker.client_ca_file", &broker.client_ca_file),
    ];
    let named = files
        .into_iter()
        .find(|(_, file)| file.as_deref() == Some(unusable));
    named.map_or_else(|| error.key(), |(key, _)| key)
}

#[derive(Default)]
struct Findings(Vec<Unusable>);

impl Findings {
    fn add(&mut self, key: impl Into<String>, message: &dyn Display) {
        self.0.push(Unusable {
            key: key.into(),
            message: message.to_string(),
        });
    }

    async fn check_agents(&mut self, settings: &Settings) {
        for (index, cluster) in settings.clusters.iter().enumerate() {
            let is_file = matches!(
                cluster.access,
                ClusterAccess::Kubeconfig { file: Some(_), .. }
            );
            // A Secret is only read at the start.
            if settings.registration.secret.is_none()
                && let Some(Err(error)) = enrollment(settings, cluster).map(|it| it.server())
            {
                self.add(
                    "registration.dir",
                    &format_args!("cluster {}: {error}", cluster.name),
                );
            }
            if is_file && let Err(error) = spoke_config(&cluster.access) {
                let message = format_args!("cluster {}: {error}", cluster.name);
                self.add(format!("clusters[{index}].kubeconfig"), &message);
            }
        }
        let uses_hub_kubeconfig =
            settings.transport.driver == Driver::Kube && settings.hub.kubeconfig.is_some();
        if uses_hub_kubeconfig
            && let Err(error) = WorkClient::builder(kube_driver(settings)).build().await
        {
            let message = format!("hub.kubeconfig: {}", error_chain(&error));
            self.add("hub.kubeconfig", &message);
        }
        if let Some(file) = &settings.agent.lease_kubeconfig {
            let access = ClusterAccess::Kubeconfig {
                file: Some(file.clone()),
                context: None,
            };
            if let Err(error) = spoke_config(&access) {
                let key = "agent.lease_kubeconfig";
                self.add(key, &format_args!("{key}: {error}"));
            }
        }
        for (index, sink) in settings.sinks.iter().enumerate() {
            let SinkKind::Git(git) = &sink.kind else {
                continue;
            };
            for (key, error) in git_sink::unusable_files(git) {
                let message = format_args!("sink {}: {error}", sink.name);
                self.add(format!("sinks[{index}].{key}"), &message);
            }
        }
    }
}

/// Formats an error with its chain of causes.
fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let texts: Vec<String> = causes.map(ToString::to_string).collect();
    texts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the problems with these settings, with the directory removed.
    async fn check(text: &str, roles: Roles) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("muster.toml");
        std::fs::write(&file, text).unwrap();
        let sources = Sources::default().with_file(&file);
        let settings = Settings::load(&sources).unwrap();
        let Err(error) = preflight(&sources, &settings, roles).await else {
            return Vec::new();
        };
        let shown = |problem: &muster_settings::Problem| {
            let text = problem.to_string();
            text[text.find("muster.toml").unwrap()..].to_owned()
        };
        error.problems.iter().map(shown).collect()
    }

    #[tokio::test]
    async fn unreadable_files_are_reported_with_their_line() {
        let agents = "\
[transport]
driver = \"kube\"
[hub]
kubeconfig = \"/no/hub\"
[agent]
lease_kubeconfig = \"/no/lease\"
[[clusters]]
name = \"a\"
kubeconfig = \"/no/cluster\"
[[sinks]]
name = \"git\"
kind = \"git\"
url = \"/srv/git\"
work_dir = \"/tmp\"
username = \"u\"
password_file = \"/no/password\"
";
        let messages = check(agents, Roles::Agents).await;
        let expected = [
            ("muster.toml:9: cluster a: kubeconfig: ", "/no/cluster"),
            ("muster.toml:4: hub.kubeconfig: ", "/no/hub"),
            ("muster.toml:6: agent.lease_kubeconfig: ", "/no/lease"),
            ("muster.toml:16: sink git: ", "/no/password"),
        ];
        assert_eq!(messages.len(), expected.len(), "{messages:?}");
        for (messages, (start, file)) in messages.iter().zip(expected) {
            assert!(
                messages.starts_with(start) && messages.contains(file),
                "{messages}"
            );
        }
        // A hub with an embedded API server reads none of these files.
        assert_eq!(check(agents, Roles::Hub).await, [""; 0]);
    }

    #[tokio::test]
    async fn broker_and_mqtt_files_are_reported_with_their_line() {
        let broker = "[broker]\nlisten = \"127.0.0.1:0\"\n";
        let mqtt = "[transport]\ndriver = \"mqtt\"\n[mqtt]\nbroker = \"127.0.0.1:1\"\n";
        let ocm_config = "[transport]\ndriver = \"mqtt\"\n[mqtt]\nconfig_file = \"/no/ocm\"\n";
        let certificate = "cert_file = \"/no/cert\"\nkey_file = \"/no/key\"\n";
        for (text, start, file) in [
            (
                format!("{broker}users_file = \"/no/users\"\n"),
                "muster.toml:3: broker.users_file: ",
                "/no/users",
            ),
            (
                format!("{broker}{certificate}"),
                "muster.toml:3: broker: ",
                "/no/cert",
            ),
            (
                format!(
                    "{mqtt}username = \"u\"\npassword_file = \"/no/password\"\nsource = \"u\"\n"
                ),
                "muster.toml:6: mqtt.password_file: ",
                "/no/password",
            ),
            (
                format!("{mqtt}ca_file = \"/no/ca\"\n"),
                "muster.toml:5: mqtt: ",
                "/no/ca",
            ),
            (
                format!("{mqtt}source = \"a/b\"\n"),
                "muster.toml:5: mqtt: ",
                "a/b",
            ),
            (
                ocm_config.replace("mqtt", "grpc"),
                "muster.toml:4: grpc.config_file: ",
                "/no/ocm",
            ),
            (
                "transport.driver = 'grpc'\ngrpc.url = 'hub'".to_owned(),
                "muster.toml:2: grpc: ",
                "is not HOST:PORT",
            ),
            (
                format!("[grpc]\nlisten = '[::]:0'\n{certificate}"),
                "muster.toml:4: grpc.key_file: ",
                "/no/key",
            ),
            (
                ocm_config.to_owned(),
                "muster.toml:4: mqtt.config_file: ",
                "/no/ocm",
            ),
        ] {
            let messages = check(&text, Roles::HubAndAgents).await;
            assert_eq!(messages.len(), 1, "{text}{messages:?}");
            assert!(
                messages[0].starts_with(start) && messages[0].contains(file),
                "{messages:?}"
            );
        }
        assert_eq!(check(mqtt, Roles::HubAndAgents).await, [""; 0]);
    }

    #[tokio::test]
    async fn an_unusable_ca_file_of_a_git_sink_is_reported() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        for file in ["/no/ca", empty.path().to_str().unwrap()] {
            let text = format!(
                "[[sinks]]\nname = \"git\"\nkind = \"git\"\nurl = \"https://example.org/r\"\n\
                 work_dir = \"/tmp\"\nca_file = \"{file}\"\n"
            );
            let problems = check(&text, Roles::HubAndAgents).await;
            assert_eq!(problems.len(), 1, "{problems:?}");
            let start = "muster.toml:6: sink git: ca_file: ";
            assert!(
                problems[0].starts_with(start) && problems[0].contains(file),
                "{problems:?}"
            );
        }
    }
}
