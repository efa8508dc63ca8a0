//! The flags of OCM's work agent and their mapping to settings.
//!
//! The clap definitions, `--help` and the settings all derive from one table.

use std::collections::BTreeMap;

use clap::error::Error;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

/// The CloudEvents codec of OCM's agent.
pub(super) const CODEC: &str = "manifestbundle";

/// The mapping of a flag to settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mapping {
    /// Sets this key.
    Setting(&'static str),
    /// Sets several keys, or part of one. See `agent.rs`.
    Custom,
}

/// A flag of OCM's work agent.
#[derive(Debug)]
pub(super) struct Flag {
    /// Name without dashes.
    pub(super) name: &'static str,
    /// Alternative names.
    aliases: &'static [&'static str],
    /// The value placeholder, or `None` for a boolean flag.
    value: Option<&'static str>,
    /// Default of upstream's flag, as upstream spells it.
    pub(super) upstream_default: &'static str,
    help: &'static str,
    pub(super) mapping: Mapping,
}

const fn flag(
    name: &'static str,
    value: &'static str,
    upstream_default: &'static str,
    help: &'static str,
    mapping: Mapping,
) -> Flag {
    Flag {
        name,
        aliases: &[],
        value: Some(value),
        upstream_default,
        help,
        mapping,
    }
}

use Mapping::{Custom, Setting};

/// All flags. Upstream defines them in `pkg/work/spoke/options.go`, `pkg/common/options` and
/// library-go's controller command.
#[rustfmt::skip] // a table
pub(super) const FLAGS: &[Flag] = &[
    Flag {
        aliases: &["cluster-name"],
        ..flag("spoke-cluster-name", "NAME", "", "Name of the spoke cluster, and its namespace on the hub. Overrides the clusters in the settings", Custom)
    },
    flag("spoke-kubeconfig", "FILE", "", "Kubeconfig of the spoke. Defaults to --kubeconfig, then the pod's service account", Custom),
    flag("kubeconfig", "FILE", "", "Kubeconfig of the cluster that stores the lease. Also used for the spoke unless --spoke-kubeconfig is set", Custom),
    flag("namespace", "NAMESPACE", "", "Namespace of the lease. Defaults to the pod's namespace, then open-cluster-management-agent", Setting("agent.lease_namespace")),
    flag("workload-source-driver", "DRIVER", "kube", "Transport for works: kube, or mqtt or grpc (CloudEvents)", Custom),
    flag("workload-source-config", "FILE", "/spoke/hub-kubeconfig/kubeconfig", "Kubeconfig of the hub or, with mqtt or grpc, OCM's config file for that driver", Custom),
    flag("hub-kubeconfig", "FILE", "", "Kubeconfig of the hub, used if --workload-source-config is not set", Custom),
    flag("hub-kubeconfig-dir", "DIR", "/spoke/hub-kubeconfig", "Directory that contains the hub's kubeconfig, used if neither --workload-source-config nor --hub-kubeconfig is set", Custom),
    flag("agent-id", "ID", "", "ID that marks this agent's AppliedManifestWorks. Defaults to a hash of the hub's address", Setting("agent.agent_id")),
    Flag {
        aliases: &["status-update-frequency"],
        ..flag("status-sync-interval", "DURATION", "10s", "How often to poll live objects", Setting("feedback.poll_interval"))
    },
    flag("max-json-raw-length", "BYTES", "1024", "Maximum size of a list or object in a feedback value, in bytes of JSON", Setting("feedback.max_json_raw_bytes")),
    flag("max-feedback-watch", "COUNT", "50", "Maximum number of feedback watches", Setting("watch.max_watches")),
    flag("appliedmanifestwork-eviction-grace-period", "DURATION", "1h0m0s", "Delete objects when the hub has lacked their work for this long. Without it, they stay", Setting("agent.eviction_grace")),
    flag("workload-agent-workers", "COUNT", "10", "Number of works to apply concurrently", Custom),
    flag("kube-api-qps", "RATE", "50", "Maximum requests per second to the spoke; a negative \
                                        value disables the limit", Setting("agent.spoke_qps")),
    flag("kube-api-burst", "COUNT", "100", "Maximum burst of requests to the spoke", Setting("agent.spoke_burst")),
    flag("hub-kube-api-qps", "RATE", "50", "Maximum requests per second to the hub; a negative \
                                            value disables the limit", Setting("agent.hub_qps")),
    flag("hub-kube-api-burst", "COUNT", "100", "Maximum burst of requests to the hub", Setting("agent.hub_burst")),
    Flag {
        value: None,
        ..flag("disable-leader-election", "", "false", "Run without leader election", Custom)
    },
    flag("leader-election-lease-duration", "DURATION", "2m17s", "How long candidates wait before taking over a lease that has not been renewed", Setting("agent.lease_duration")),
    flag("leader-election-renew-deadline", "DURATION", "1m47s", "How long the leader keeps trying to renew the lease before it steps down", Setting("agent.lease_renew_deadline")),
    flag("leader-election-retry-period", "DURATION", "26s", "Interval between attempts to acquire or renew the lease", Setting("agent.lease_retry_period")),
    flag("listen", "ADDRESS", "", "Address to serve metrics and probes on over HTTPS. Defaults to 0.0.0.0:8443 in a pod", Custom),
    flag("health-port", "PORT", "0", "HTTPS port for metrics and probes on 0.0.0.0, used if --listen is not set; 0 means 8443", Custom),
    flag("tls-min-version", "VERSION", "", "Minimum TLS version for metrics and probes: VersionTLS12 or VersionTLS13", Setting("telemetry.tls_min_version")),
    flag("tls-cipher-suites", "NAMES", "", "Comma-separated TLS 1.2 cipher suites for metrics and probes", Setting("telemetry.tls_cipher_suites")),
    flag("terminate-on-files", "FILES", "[]", "Exit when one of these files changes (repeatable)", Custom),
    flag("feature-gates", "GATES", "", "Feature gates. RawFeedbackJsonString=true reports lists and objects (same as feedback.raw_json); ExecutorValidatingCaches is accepted and has no effect", Custom),
    flag("cloudevents-client-id", "ID", "", "MQTT client ID", Setting("mqtt.client_id")),
    flag("cloudevents-client-codecs", "NAMES", "[]", "CloudEvents codecs; only manifestbundle is used", Custom),
    flag("v", "LEVEL", "0", "klog verbosity: 4 or higher is debug, 8 or higher is trace", Custom),
];

impl Flag {
    fn arg(&self) -> Arg {
        let mapping = match self.mapping {
            Setting(key) => format!(" [setting: {key}]"),
            Custom => String::new(),
        };
        let default = match self.upstream_default {
            "" | "[]" => String::new(),
            default => format!(" [OCM's default: {default}]"),
        };
        let help = format!("{}{mapping}{default}", self.help);
        let arg = Arg::new(self.name)
            .long(self.name)
            .visible_aliases(self.aliases.iter().copied())
            .action(ArgAction::Append)
            .allow_negative_numbers(true)
            .help_heading("Flags of OCM's work agent")
            .help(help);
        let arg = match self.value {
            Some(value) => arg.value_name(value),
            // As in pflag: `--switch` or `--switch=false`, never `--switch false`.
            None => arg
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true")
                .value_name("BOOL"),
        };
        if self.name.len() == 1 {
            arg.short(self.name.chars().next())
        } else {
            arg
        }
    }
}

/// The raw values of the flags that were passed.
#[derive(Debug, Clone, Default)]
pub(super) struct OcmFlags(BTreeMap<&'static str, Vec<String>>);

impl OcmFlags {
    /// Returns the passed flags and their values, in table order.
    pub(super) fn given(&self) -> impl Iterator<Item = (&'static Flag, &[String])> {
        FLAGS
            .iter()
            .filter_map(|flag| Some((flag, self.0.get(flag.name)?.as_slice())))
    }

    /// Returns the last value of a flag, as pflag does. An empty value counts as unset.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        let last = self.0.get(name)?.last()?;
        Some(last.as_str()).filter(|value| !value.is_empty())
    }
}

/// Returns the entries of a flag that takes comma-separated lists.
pub(super) fn entries(values: &[String]) -> impl Iterator<Item = &str> {
    let all = values.iter().flat_map(|value| value.split(','));
    all.map(str::trim).filter(|entry| !entry.is_empty())
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(super) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

impl FromArgMatches for OcmFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let given = FLAGS.iter().filter_map(|flag| {
            let values = matches.get_many::<String>(flag.name)?;
            Some((flag.name, values.cloned().collect()))
        });
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Args for OcmFlags {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.iter().map(Flag::arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
