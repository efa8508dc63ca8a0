//! `muster agent`: combines the settings with the flags of OCM's work agent.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;

use super::ocm_flags::{CODEC, Mapping, OcmFlags, entries, parse_bool};
use super::{ConfigArgs, commands, ocm_warnings};
use crate::daemon::Roles;
use muster_settings::{
    Cluster, ClusterAccess, Driver, Problem, Settings, SettingsError, Sources, check_name,
    lookup_value,
};

/// The path at which OCM's agent deployment mounts the hub kubeconfig.
const HUB_KUBECONFIG: &str = "/spoke/hub-kubeconfig/kubeconfig";
/// Port of the probes in OCM's deployment.
const HEALTH_PORT: u16 = 8443;

/// Flags of `muster agent`. Flags shared with OCM's work agent have the same meaning.
#[derive(Debug, Clone, Args)]
pub struct AgentArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    ocm: OcmFlags,
}

/// Errors collected while translating flags.
#[derive(Default)]
struct Diagnostics {
    problems: Vec<Problem>,
}

impl Diagnostics {
    fn reject(&mut self, flag: &str, message: impl Into<String>) {
        self.problems.push(Problem::Flag {
            flag: format!("--{flag}"),
            message: message.into(),
        });
    }
}

impl AgentArgs {
    /// Loads the settings with the flags applied. Also returns warnings to log.
    ///
    /// # Errors
    ///
    /// Returns the problems of all layers, each with the flag it concerns.
    pub(crate) fn settings(&self) -> Result<(Settings, Vec<String>), SettingsError> {
        let mut diagnostics = Diagnostics::default();
        let sources = self.sources(&mut diagnostics);
        let cluster = self.cluster(&mut diagnostics);
        let mut settings = match Settings::load(&sources) {
            Ok(settings) if diagnostics.problems.is_empty() => settings,
            Ok(_) => {
                return Err(SettingsError {
                    problems: diagnostics.problems,
                });
            }
            Err(error) => {
                let mut problems = diagnostics.problems;
                problems.extend(error.problems);
                return Err(SettingsError { problems });
            }
        };
        if settings.transport.driver == Driver::Loopback {
            settings.transport.driver = Driver::Kube;
        }
        if let Some(cluster) = cluster {
            settings.clusters = vec![cluster];
        }
        if settings.hub.kubeconfig.is_none() && Path::new(HUB_KUBECONFIG).exists() {
            settings.hub.kubeconfig = Some(HUB_KUBECONFIG.into());
        }
        let warnings = ocm_warnings::of(&self.ocm, &settings);
        Ok((settings, warnings))
    }

    fn sources(&self, diagnostics: &mut Diagnostics) -> Sources {
        let mut sources = self.config.sources();
        for (flag, values) in self.ocm.given() {
            let pairs = match flag.mapping {
                // Most upstream flags default to an empty value, so treat that as unset.
                Mapping::Setting(key) => {
                    let value = self.ocm.value(flag.name);
                    value
                        .map(|value| (key, value.to_owned()))
                        .into_iter()
                        .collect()
                }
                Mapping::Custom => self.custom_settings(flag.name, values, diagnostics),
            };
            for (key, value) in pairs {
                sources = sources.with_named_flag(key, value, format!("--{}", flag.name));
            }
        }
        for (flag, key, value) in self.hub().into_iter().chain(self.https(diagnostics)) {
            sources = sources.with_named_flag(key, value, format!("--{flag}"));
        }
        sources
    }

    /// Translates a flag that does not map directly to one setting.
    fn custom_settings(
        &self,
        name: &str,
        values: &[String],
        diagnostics: &mut Diagnostics,
    ) -> Vec<(&'static str, String)> {
        let Some(value) = self.ocm.value(name) else {
            return Vec::new();
        };
        let one = |key, value: &str| vec![(key, value.to_owned())];
        match name {
            "kubeconfig" => one("agent.lease_kubeconfig", value),
            "terminate-on-files" => one("agent.terminate_on_files", &values.join(",")),
            "workload-source-driver" if ["kube", "mqtt", "grpc"].contains(&value) => {
                one("transport.driver", value)
            }
            "workload-source-driver" => {
                let problem = match value {
                    "kafka" | "pubsub" => format!("{value} is not supported"),
                    _ => format!("unknown driver {value:?}"),
                };
                diagnostics.reject(name, format!("{problem} (expected kube, mqtt or grpc)"));
                Vec::new()
            }
            "cloudevents-client-codecs" => {
                for codec in entries(values) {
                    if ![CODEC, "manifest", "[]"].contains(&codec) {
                        let message = format!("unknown codec {codec:?} (expected {CODEC})");
                        diagnostics.reject(name, message);
                    }
                }
                Vec::new()
            }
            "workload-agent-workers" => {
                if value.parse::<i64>().is_ok_and(|count| count < 1) {
                    let message = format!("workload-agent-workers must be >= 1, got {value}");
                    diagnostics.reject(name, message);
                    return Vec::new();
                }
                one("agent.workers", value)
            }
            "disable-leader-election" => {
                if let Some(disabled) = parse_bool(value) {
                    one("agent.leader_election", &(!disabled).to_string())
                } else {
                    diagnostics.reject(
                        name,
                        format!("invalid value {value:?} (expected true or false)"),
                    );
                    Vec::new()
                }
            }
            "feature-gates" => match raw_json(values) {
                Ok(raw_json) => {
                    raw_json.map_or_else(Vec::new, |it| one("feedback.raw_json", &it.to_string()))
                }
                Err(problems) => {
                    for problem in problems {
                        diagnostics.reject(name, problem.to_string());
                    }
                    Vec::new()
                }
            },
            "v" => match value.parse::<u8>() {
                Ok(0..4) => Vec::new(),
                Ok(4..8) => one("telemetry.log_level", "info,muster=debug"),
                Ok(8..) => one("telemetry.log_level", "debug,muster=trace"),
                Err(_) => {
                    diagnostics.reject(name, format!("{value:?} is not a log level (example: 4)"));
                    Vec::new()
                }
            },
            // The remaining flags depend on each other and are handled by the methods below.
            _ => Vec::new(),
        }
    }

    /// Returns the key of OCM's config file if works arrive as CloudEvents. The flag overrides the
    /// settings.
    fn config_file_key(&self) -> Option<&'static str> {
        let flag = self.ocm.value("workload-source-driver").map(str::to_owned);
        match &*flag.or_else(|| lookup_value(&self.config.sources(), "transport.driver"))? {
            "mqtt" => Some("mqtt.config_file"),
            "grpc" => Some("grpc.config_file"),
            _ => None,
        }
    }

    /// Returns the flag, key and value that locate the hub. With CloudEvents, only
    /// `--workload-source-config` applies. Otherwise it falls back to `--hub-kubeconfig`, then
    /// `--hub-kubeconfig-dir`.
    fn hub(&self) -> Option<(&'static str, &'static str, String)> {
        let file = |flag| Some((flag, "hub.kubeconfig", self.ocm.value(flag)?.to_owned()));
        let (dir, source) = ("hub-kubeconfig-dir", "workload-source-config");
        if let Some(key) = self.config_file_key() {
            return Some((source, key, self.ocm.value(source)?.to_owned()));
        }
        file(source).or_else(|| file("hub-kubeconfig")).or_else(|| {
            let path = Path::new(self.ocm.value(dir)?).join("kubeconfig");
            let path = path.to_string_lossy().into_owned();
            Some((dir, "hub.kubeconfig", path))
        })
    }

    /// Returns the flag, key and value of the probe address. `:8443` means all addresses, as in Go.
    fn https(&self, diagnostics: &mut Diagnostics) -> Option<(&'static str, &'static str, String)> {
        const KEY: &str = "telemetry.https_listen";
        if let Some(address) = self.ocm.value("listen") {
            let all = if address.starts_with(':') {
                "0.0.0.0"
            } else {
                ""
            };
            return Some(("listen", KEY, format!("{all}{address}")));
        }
        let port = self.ocm.value("health-port")?;
        match port.parse::<u16>() {
            Ok(0) => Some(("health-port", KEY, format!("0.0.0.0:{HEALTH_PORT}"))),
            Ok(port) => Some(("health-port", KEY, format!("0.0.0.0:{port}"))),
            Err(_) => {
                let message = format!("invalid value {port}: must be 0 or between 1 and 65535");
                diagnostics.reject("health-port", message);
                None
            }
        }
    }

    /// Returns the cluster named by the flags.
    fn cluster(&self, diagnostics: &mut Diagnostics) -> Option<Cluster> {
        const NAME: &str = "spoke-cluster-name";
        let spoke = self.ocm.value("spoke-kubeconfig");
        let Some(name) = self.ocm.value(NAME) else {
            if spoke.is_some() {
                diagnostics.reject("spoke-kubeconfig", format!("needs --{NAME}"));
            }
            return None;
        };
        if let Err(error) = check_name(name) {
            diagnostics.reject(NAME, format!("{name:?} {error}"));
        }
        let file = spoke.or_else(|| self.ocm.value("kubeconfig"));
        let access = file.map_or(ClusterAccess::InCluster, |file| ClusterAccess::Kubeconfig {
            file: Some(PathBuf::from(file)),
            context: None,
        });
        Some(Cluster {
            name: name.to_owned(),
            access,
            labels: BTreeMap::default(),
        })
    }

    /// Returns the layers of the settings. [`Self::settings`] reports their errors.
    pub(super) fn unchecked_sources(&self) -> Sources {
        self.sources(&mut Diagnostics::default())
    }

    pub(super) fn run(&self) -> ExitCode {
        let sources = self.unchecked_sources();
        commands::serve_with(&sources, || self.settings(), Roles::Agents)
    }
}

/// An invalid entry in `--feature-gates`.
#[derive(Debug, thiserror::Error)]
enum GateError {
    #[error("missing bool value for {0}")]
    MissingValue(String),
    #[error("invalid value of {0}")]
    InvalidValue(String),
    #[error("unrecognized feature gate: {0}")]
    Unrecognized(String),
}

/// Returns the value that the feature gates set for `feedback.raw_json`, if any.
///
/// All gates of OCM's agent are alpha, so `AllAlpha` applies to any gate that is not named.
fn raw_json(values: &[String]) -> Result<Option<bool>, Vec<GateError>> {
    let (mut named, mut all, mut problems) = (None, None, Vec::new());
    for gate in entries(values) {
        let Some((name, value)) = gate.split_once('=') else {
            problems.push(GateError::MissingValue(gate.to_owned()));
            continue;
        };
        let Some(on) = parse_bool(value) else {
            problems.push(GateError::InvalidValue(gate.to_owned()));
            continue;
        };
        match name {
            "RawFeedbackJsonString" => named = Some(on),
            "AllAlpha" => all = Some(on),
            // Permissions are always rechecked after an RBAC change.
            // Logs and metrics need no gate.
            "ExecutorValidatingCaches"
            | "AllBeta"
            | "ManifestWorkApplyLogs"
            | "ManifestWorkApplyMetrics" => {}
            _ => problems.push(GateError::Unrecognized(name.to_owned())),
        }
    }
    if problems.is_empty() {
        Ok(named.or(all))
    } else {
        Err(problems)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::ocm_flags::FLAGS;
    use super::*;
    use clap::{CommandFactory, Parser};
    use muster_settings::{TlsVersion, parse_duration};

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        agent: AgentArgs,
    }

    fn read(flags: &[&str]) -> Result<(Settings, Vec<String>), SettingsError> {
        let line = std::iter::once(&"agent").chain(flags);
        CommandLine::parse_from(line).agent.settings()
    }

    fn settings(flags: &[&str]) -> Settings {
        read(flags).unwrap().0
    }

    fn problems(flags: &[&str]) -> Vec<String> {
        let error = read(flags).unwrap_err();
        error.problems.iter().map(Problem::to_string).collect()
    }

    /// The flags of OCM's work agent and their defaults, from its sources.
    const UPSTREAM: &[(&str, &str)] = &[
        ("status-sync-interval", "10s"),
        ("max-json-raw-length", "1024"),
        ("max-feedback-watch", "50"),
        ("appliedmanifestwork-eviction-grace-period", "1h0m0s"),
        ("workload-agent-workers", "10"),
        ("workload-source-driver", "kube"),
        ("workload-source-config", "/spoke/hub-kubeconfig/kubeconfig"),
        ("cloudevents-client-id", ""),
        ("cloudevents-client-codecs", "[]"),
        ("spoke-cluster-name", ""),
        ("cluster-name", ""),
        ("agent-id", ""),
        ("spoke-kubeconfig", ""),
        ("hub-kubeconfig", ""),
        ("hub-kubeconfig-dir", "/spoke/hub-kubeconfig"),
        ("kube-api-qps", "50"),
        ("kube-api-burst", "100"),
        ("hub-kube-api-qps", "50"),
        ("hub-kube-api-burst", "100"),
        ("disable-leader-election", "false"),
        ("leader-election-lease-duration", "2m17s"),
        ("leader-election-renew-deadline", "1m47s"),
        ("leader-election-retry-period", "26s"),
        ("tls-min-version", ""),
        ("tls-cipher-suites", ""),
        ("health-port", "0"),
        ("feature-gates", ""),
        ("kubeconfig", ""),
        ("namespace", ""),
        ("listen", ""),
        ("terminate-on-files", "[]"),
        ("v", "0"),
    ];

    #[test]
    fn every_upstream_flag_is_accepted_with_its_default() {
        let command = CommandLine::command();
        for (name, default) in UPSTREAM {
            let arg = command.get_arguments().find(|arg| {
                arg.get_long() == Some(name)
                    || arg.get_visible_aliases().unwrap_or_default().contains(name)
            });
            let id = arg
                .unwrap_or_else(|| panic!("no --{name}"))
                .get_id()
                .as_str();
            let flag = FLAGS.iter().find(|flag| flag.name == id).unwrap();
            assert_eq!(flag.upstream_default, *default, "--{name}");
            // Pass the default explicitly, as a deployment would.
            let given = if default.is_empty() || *default == "[]" {
                format!("--{name}=")
            } else {
                format!("--{name}={default}")
            };
            let line = ["--spoke-cluster-name=edge-1", given.as_str()];
            let line = if *name == "spoke-cluster-name" {
                &line[..1]
            } else {
                &line[..]
            };
            read(line).unwrap_or_else(|error| panic!("{given}: {error}"));
        }
        assert_eq!(UPSTREAM.len(), FLAGS.len() + 1, "one is an alias");
    }

    /// Without flags, muster behaves like upstream.
    #[test]
    fn defaults_match_upstream() {
        let ours = settings(&[]);
        for flag in FLAGS {
            let Mapping::Setting(_) = flag.mapping else {
                continue;
            };
            if flag.name == "status-sync-interval" || flag.upstream_default.is_empty() {
                continue; // muster defaults to the 60s that upstream's deployment sets
            }
            if flag.name.contains("kube-api-") {
                continue; // the server sets the pace
            }
            let explicit = format!("--{}={}", flag.name, flag.upstream_default);
            let is_default = settings(&[&explicit]) == ours;
            // No timer deletes anything by default.
            assert_eq!(is_default, !flag.name.contains("eviction"), "{explicit}");
        }
        assert_eq!(ours.feedback.poll_interval, Duration::from_secs(60));
        assert_eq!(ours.agent.workers.get(), 10);
    }

    #[test]
    fn help_shows_the_setting_of_each_flag() {
        let mut command = CommandLine::command();
        let help = command.render_long_help().to_string();
        for flag in FLAGS {
            assert!(help.contains(&format!("--{}", flag.name)), "{help}");
            match flag.mapping {
                Mapping::Setting(key) => assert!(help.contains(&format!("[setting: {key}]"))),
                Mapping::Custom => {}
            }
        }
        assert!(help.contains("aliases: --cluster-name") || help.contains("alias: --cluster-name"));
    }

    #[test]
    fn status_update_frequency_is_an_alias_for_the_poll_interval() {
        let settings = settings(&["--cluster-name=edge-1", "--status-update-frequency=20s"]);
        assert_eq!(settings.feedback.poll_interval, Duration::from_secs(20));
    }

    #[test]
    fn the_flags_of_ocms_agent_become_settings() {
        let settings = settings(&[
            "--cluster-name=edge-1",
            "--spoke-kubeconfig",
            "/spoke",
            "--kubeconfig=/management",
            "--workload-source-driver=kube",
            "--workload-source-config=/hub",
            "--hub-kubeconfig=/other",
            "--agent-id=5b4f",
            "--status-sync-interval=1m0s",
            "--status-sync-interval=10s",
            "--max-json-raw-length=512",
            "--max-feedback-watch=0",
            "--workload-agent-workers=3",
            "--appliedmanifestwork-eviction-grace-period=1.5h",
            "--kube-api-qps=0.5",
            "--kube-api-burst=7",
            "--hub-kube-api-qps",
            "-1",
            "--hub-kube-api-burst=8",
            "--disable-leader-election",
            "--leader-election-lease-duration=30s",
            "--leader-election-renew-deadline=20s",
            "--leader-election-retry-period=5s",
            "--namespace=agents",
            "--listen=:9443",
            "--tls-min-version=VersionTLS13",
            "--tls-cipher-suites=A,B",
            "--terminate-on-files=/a,/b",
            "--terminate-on-files=/c",
            "--feature-gates=RawFeedbackJsonString=true,ExecutorValidatingCaches=true",
            "-v",
            "4",
        ]);
        assert_eq!(settings.transport.driver, Driver::Kube);
        assert_eq!(settings.hub.kubeconfig, Some("/hub".into()));
        assert_eq!(settings.feedback.poll_interval, Duration::from_secs(10));
        assert_eq!(settings.feedback.max_json_raw_bytes.get(), 512);
        assert_eq!(settings.watch.max_watches, 0);
        assert!(settings.feedback.raw_json);
        let agent = &settings.agent;
        assert_eq!(agent.workers.get(), 3);
        assert_eq!(agent.agent_id.as_deref(), Some("5b4f"));
        assert_eq!(agent.eviction_grace, Some(Duration::from_secs(5400)));
        assert_eq!((agent.spoke_qps, agent.hub_qps), (Some(0.5), Some(-1.0)));
        let bursts = [agent.spoke_burst, agent.hub_burst].map(|it| it.unwrap().get());
        assert_eq!(bursts, [7, 8]);
        assert_eq!(agent.leader_election, Some(false));
        assert_eq!(agent.lease_duration, Duration::from_secs(30));
        assert_eq!(agent.lease_renew_deadline, Duration::from_secs(20));
        assert_eq!(agent.lease_retry_period, Duration::from_secs(5));
        assert_eq!(agent.lease_namespace.as_deref(), Some("agents"));
        assert_eq!(agent.lease_kubeconfig, Some("/management".into()));
        assert_eq!(agent.terminate_on_files, ["/a", "/b", "/c"]);
        let telemetry = &settings.telemetry;
        assert_eq!(telemetry.https_listen, "0.0.0.0:9443".parse().ok());
        assert_eq!(telemetry.tls_min_version, Some(TlsVersion::V13));
        assert_eq!(telemetry.tls_cipher_suites, ["A", "B"]);
        assert_eq!(telemetry.log_level, "info,muster=debug");
        assert_eq!(settings.clusters.len(), 1);
        assert_eq!(settings.clusters[0].name, "edge-1");
        let spoke = ClusterAccess::Kubeconfig {
            file: Some("/spoke".into()),
            context: None,
        };
        assert_eq!(settings.clusters[0].access, spoke);
    }

    #[test]
    fn access_flags_fall_back_like_upstream() {
        let access = |flags: &[&str]| settings(flags).clusters.remove(0).access;
        let pod = access(&["--cluster-name=edge-1"]);
        assert_eq!(pod, ClusterAccess::InCluster);
        let management = access(&["--cluster-name=edge-1", "--kubeconfig=/m"]);
        let file = Some("/m".into());
        assert_eq!(
            management,
            ClusterAccess::Kubeconfig {
                file,
                context: None
            }
        );
        let hub = |flags: &[&str]| settings(flags).hub.kubeconfig;
        assert_eq!(
            hub(&["--hub-kubeconfig=/h", "--hub-kubeconfig-dir=/d"]),
            Some("/h".into())
        );
        assert_eq!(
            hub(&["--hub-kubeconfig-dir=/d"]),
            Some("/d/kubeconfig".into())
        );
        let https = |flags: &[&str]| settings(flags).telemetry.https_listen;
        assert_eq!(https(&["--health-port=9000"]), "0.0.0.0:9000".parse().ok());
        assert_eq!(https(&["--health-port=0"]), "0.0.0.0:8443".parse().ok());
        assert_eq!(https(&[]), None);
    }

    #[test]
    fn the_mqtt_driver_is_selected_by_flag_or_setting() {
        let ocm_flags = [
            "--spoke-cluster-name=edge-1",
            "--workload-source-driver=mqtt",
            "--workload-source-config=/spoke/config/mqtt.yaml",
            "--cloudevents-client-id=edge-1-client",
            "--cloudevents-client-codecs=manifest,manifestbundle",
        ];
        let (settings, notes) = read(&ocm_flags).unwrap();
        assert_eq!(settings.transport.driver, Driver::Mqtt);
        let file = Path::new("/spoke/config/mqtt.yaml");
        assert_eq!(settings.mqtt.config_file.as_deref(), Some(file));
        assert_eq!(settings.mqtt.client_id.as_deref(), Some("edge-1-client"));
        assert_eq!(settings.hub.kubeconfig, None);
        // The driver can also come from the settings.
        let by_setting = [
            "--spoke-cluster-name=edge-1",
            "--set=transport.driver=mqtt",
            "--workload-source-config=/spoke/config/mqtt.yaml",
        ];
        let (from_setting, _) = read(&by_setting).unwrap();
        assert_eq!(from_setting.mqtt.config_file.as_deref(), Some(file));
        let note = "--cloudevents-client-codecs: manifest has no effect: all works are encoded as \
                    manifestbundle";
        assert_eq!(notes, [note]);
        let (_, notes) = read(&["--max-json-raw-length=4096"]).unwrap();
        assert_eq!(notes.len(), 1);
        assert!(notes[0].starts_with("--max-json-raw-length: "), "{notes:?}");
    }

    #[test]
    fn gates_and_flags_without_effect_are_named() {
        let (_, notes) = read(&[
            "--feature-gates=ManifestWorkApplyLogs=true,ManifestWorkApplyMetrics=true",
            "--feature-gates=ExecutorValidatingCaches=false",
            "--cloudevents-client-id=x",
        ])
        .unwrap();
        let names = [
            "ManifestWorkApplyLogs",
            "ManifestWorkApplyMetrics",
            "ExecutorValidatingCaches",
            "--cloudevents-client-id",
        ];
        assert_eq!(notes.len(), names.len(), "{notes:?}");
        for (note, name) in notes.iter().zip(names) {
            assert!(note.contains(name), "{note}");
        }
        let (_, notes) = read(&["--feature-gates=ExecutorValidatingCaches=true"]).unwrap();
        assert!(notes.is_empty(), "{notes:?}");
    }

    #[test]
    fn the_grpc_driver_takes_ocms_file() {
        let flags = [
            "--workload-source-driver=grpc",
            "--workload-source-config=/c.yaml",
        ];
        let (settings, _) = read(&flags).unwrap();
        assert_eq!(settings.transport.driver, Driver::Grpc);
        assert_eq!(settings.grpc.config_file, Some("/c.yaml".into()));
    }

    #[test]
    fn all_problems_are_reported_with_their_flags() {
        assert_eq!(
            problems(&[
                "--spoke-cluster-name=Edge",
                "--workload-source-driver=kafka",
                "--cloudevents-client-codecs=protobuf",
                "--workload-agent-workers=0",
                "--status-sync-interval=soon",
                "--kube-api-qps=0",
                "--disable-leader-election=maybe",
                "--feature-gates=ManifestWorkReplicaSet=true,RawFeedbackJsonString,ExecutorValidatingCaches=2",
                "--health-port=70000",
                "--tls-min-version=VersionTLS11",
                "-v=loud",
            ]),
            [
                "--workload-source-driver: kafka is not supported (expected kube, mqtt or grpc)",
                "--workload-agent-workers: workload-agent-workers must be >= 1, got 0",
                "--disable-leader-election: invalid value \"maybe\" (expected true or false)",
                "--feature-gates: unrecognized feature gate: ManifestWorkReplicaSet",
                "--feature-gates: missing bool value for RawFeedbackJsonString",
                "--feature-gates: invalid value of ExecutorValidatingCaches=2",
                "--cloudevents-client-codecs: unknown codec \"protobuf\" (expected manifestbundle)",
                "--v: \"loud\" is not a log level (example: 4)",
                "--health-port: invalid value 70000: must be 0 or between 1 and 65535",
                "--spoke-cluster-name: \"Edge\" needs a valid namespace name: at most 63 characters (a-z, 0-9 and -), starting and ending with a letter or digit",
                "--kube-api-qps: agent.spoke_qps is \"0\", expected a number, such as 50 or 0.5, or -1 for no limit",
                "--status-sync-interval: feedback.poll_interval is \"soon\", expected a duration of at least 100ms, such as \"60s\" or \"10m\"",
                "--tls-min-version: telemetry.tls_min_version is \"VersionTLS11\", expected \"VersionTLS12\" or \"VersionTLS13\"",
            ]
        );
        assert_eq!(
            problems(&[
                "--spoke-kubeconfig=/x",
                "--workload-source-driver=carrier-pigeon"
            ]),
            [
                "--workload-source-driver: unknown driver \"carrier-pigeon\" (expected kube, mqtt or grpc)",
                "--spoke-kubeconfig: needs --spoke-cluster-name",
            ]
        );
    }

    #[test]
    fn gates_and_booleans_are_parsed_as_in_go() {
        let gates = |texts: &[&str]| {
            let texts: Vec<_> = texts.iter().map(|text| (*text).to_owned()).collect();
            raw_json(&texts).unwrap()
        };
        assert_eq!(gates(&["AllAlpha=true"]), Some(true));
        assert_eq!(
            gates(&["AllAlpha=true", "RawFeedbackJsonString=F"]),
            Some(false)
        );
        assert_eq!(
            gates(&["ExecutorValidatingCaches=true,AllBeta=1", ""]),
            None
        );
        let election = |flag: &str| settings(&[flag]).agent.leader_election;
        assert_eq!(election("--disable-leader-election=false"), Some(true));
        assert_eq!(election("--disable-leader-election=T"), Some(false));
        for flag in FLAGS
            .iter()
            .filter(|flag| flag.upstream_default.ends_with('s'))
        {
            assert!(
                parse_duration(flag.upstream_default).is_some(),
                "{}",
                flag.name
            );
        }
    }
}
