//! The questions of `muster init`, and what is made of the answers.

use std::fmt::Display;
use std::io::{BufRead, Read};
use std::net::IpAddr;

use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum};
use muster_apimachinery::validation::is_dns_label;
use muster_registration::names::is_cluster_name;

use muster_ctl::error::CommandError;
use muster_ctl::print;
use muster_ctl::value_parsers::{ValueError, key_value};

/// The components of `deploy/kustomize` that no other answer selects.
const HUB_COMPONENTS: [&str; 3] = ["hub-embedded", "hub-postgres", "hub-dashboard"];
const AGENT_COMPONENTS: [&str; 4] = [
    "executors",
    "watch-rules",
    "works-cluster-admin",
    "works-namespaced",
];
const COMMON_COMPONENTS: [&str; 5] = [
    "crds-by-hand",
    "encryption",
    "monitoring",
    "openshift",
    "proxy",
];

const MAX_ANSWER_BYTES: u64 = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Role {
    Hub,
    Agent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Platform {
    /// Under systemd. A hub uses its embedded API server.
    Machine,
    /// In a pod. A hub uses the API server of that cluster.
    Kubernetes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Transport {
    /// Agents watch the hub's API.
    Kube,
    /// Works go through a broker.
    Mqtt,
    /// Agents connect to the hub's gRPC port.
    Grpc,
}

/// The answers that were given in advance.
#[derive(Debug, Default, Args)]
pub(super) struct Flags {
    /// What to set up.
    #[arg(value_enum)]
    role: Option<Role>,
    /// Where it runs.
    #[arg(long, value_enum, value_name = "PLATFORM")]
    on: Option<Platform>,
    /// How works reach the agents.
    #[arg(long, value_enum)]
    transport: Option<Transport>,
    /// For an agent: the name of its cluster.
    #[arg(long, value_parser = cluster)]
    name: Option<String>,
    /// For an embedded hub: the name or IP address under which agents reach it.
    #[arg(long, value_parser = host)]
    host: Option<String>,
    /// The MQTT broker, unless it is embedded in this hub.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    broker: Option<String>,
    /// On Kubernetes: the image, without its tag.
    #[arg(long, value_parser = image)]
    image: Option<String>,
    /// Switch on live queries: for objects, or for logs too.
    #[arg(long, value_name = "WHAT", value_parser = crate::cli::join::settings_file::QUERIES)]
    queries: Option<String>,
    /// For an agent with gRPC: the hub's gRPC port.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    grpc: Option<String>,
    /// For a hub: with ocm, sets behave as in Open Cluster Management. For a migration.
    #[arg(long, value_parser = ["safe", "ocm"])]
    defaults: Option<String>,
    /// On Kubernetes: add an optional component (repeatable).
    #[arg(long, value_name = "COMPONENT", value_parser = components())]
    with: Vec<String>,
    /// On Kubernetes: override a setting (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
}

fn components() -> PossibleValuesParser {
    PossibleValuesParser::new(
        HUB_COMPONENTS
            .into_iter()
            .chain(AGENT_COMPONENTS)
            .chain(COMMON_COMPONENTS),
    )
}

impl Flags {
    fn check(&self, role: Role, platform: Platform) -> Result<(), CommandError> {
        if platform == Platform::Machine && !(self.with.is_empty() && self.set.is_empty()) {
            return Err(CommandError::usage(
                "--with and --set need --on kubernetes; on a machine, edit the settings file",
            ));
        }
        let (others, other) = match role {
            Role::Hub => (&AGENT_COMPONENTS[..], "an agent"),
            Role::Agent => (&HUB_COMPONENTS[..], "a hub"),
        };
        match self.with.iter().find(|it| others.contains(&it.as_str())) {
            Some(name) => Err(CommandError::Usage(format!("--with {name} is for {other}"))),
            None => Ok(()),
        }
    }
}

/// All answers. Those that do not apply are empty.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answers {
    pub(super) platform: Platform,
    /// The cluster of an agent, or `None` for a hub.
    pub(super) cluster: Option<String>,
    pub(super) transport: Transport,
    /// Only an embedded hub has one.
    pub(super) host: Option<String>,
    pub(super) broker: Option<String>,
    pub(super) image: Option<String>,
    pub(super) queries: Option<String>,
    pub(super) grpc: Option<String>,
    pub(super) components: Vec<String>,
    pub(super) settings: Vec<(String, String)>,
    /// The value of `hub.defaults`, unless that is the built-in one.
    pub(super) defaults: Option<String>,
}

/// What to write, and what to do then.
#[derive(Debug)]
pub(super) struct Plan {
    /// Relative paths and contents.
    pub(super) files: Vec<(String, String)>,
    pub(super) steps: Vec<String>,
}

impl Answers {
    /// Asks for each answer that applies and has no flag.
    pub(super) fn complete(flags: Flags, input: &mut impl BufRead) -> Result<Self, CommandError> {
        let role = ask(
            input,
            flags.role,
            ("hub or agent", "Set up a hub or an agent?"),
            choice,
        )?;
        let platform = ask(
            input,
            flags.on,
            ("--on", "Run it on a machine or on kubernetes?"),
            choice,
        )?;
        let question = (
            "--transport",
            "Send works over kube (the hub's API), mqtt or grpc?",
        );
        flags.check(role, platform)?;
        let transport = ask(input, flags.transport, question, choice)?;
        let has_broker = (role, platform) == (Role::Hub, Platform::Machine);
        let is_embedded = has_broker
            || flags
                .with
                .iter()
                .any(|it| it == "hub-embedded" || it == "hub-postgres");
        let mut text =
            |applies: bool, given, question, parse: fn(&str) -> Result<String, ValueError>| {
                applies
                    .then(|| ask(input, given, question, parse))
                    .transpose()
            };
        Ok(Self {
            platform,
            transport,
            components: flags.with,
            settings: flags.set,
            defaults: flags.defaults.filter(|it| it != "safe"),
            queries: flags.queries,
            cluster: text(
                role == Role::Agent,
                flags.name,
                ("--name", "What is the cluster's name?"),
                cluster,
            )?,
            host: text(
                is_embedded,
                flags.host,
                ("--host", "Under which host name do agents reach the hub?"),
                host,
            )?,
            broker: text(
                transport == Transport::Mqtt && !has_broker,
                flags.broker,
                ("--broker", "What is the broker's HOST:PORT?"),
                address,
            )?,
            grpc: text(
                (role, transport) == (Role::Agent, Transport::Grpc),
                flags.grpc,
                ("--grpc", "What is the HOST:PORT of the hub's gRPC server?"),
                address,
            )?,
            image: text(
                platform == Platform::Kubernetes,
                flags.image,
                ("--image", "Which image, without its tag?"),
                image,
            )?,
        })
    }
}

/// Repeats the question until the answer is valid. At the end of the input, names the flag instead.
fn ask<T, E: Display>(
    input: &mut impl BufRead,
    given: Option<T>,
    (flag, question): (&str, &str),
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<T, CommandError> {
    if let Some(given) = given {
        return Ok(given);
    }
    loop {
        print::note(question);
        let mut line = String::new();
        let Ok(1..) = input.by_ref().take(MAX_ANSWER_BYTES).read_line(&mut line) else {
            return Err(CommandError::Refused(format!(
                "there is no answer; pass {flag}"
            )));
        };
        match parse(line.trim()) {
            Ok(answer) => return Ok(answer),
            Err(error) => print::note(error),
        }
    }
}

fn choice<T: ValueEnum>(text: &str) -> Result<T, ValueError> {
    T::from_str(text, true).map_err(|_| ValueError::Choice(text.to_owned()))
}

/// The answers end up in TOML, YAML and shell commands, so none may need quoting.
fn checked(text: &str, kind: &'static str, is_valid: bool) -> Result<String, ValueError> {
    let text = text.to_owned();
    if is_valid {
        Ok(text)
    } else {
        Err(ValueError::Name { text, kind })
    }
}

fn cluster(text: &str) -> Result<String, ValueError> {
    checked(text, "cluster", is_cluster_name(text))
}

fn host(text: &str) -> Result<String, ValueError> {
    checked(
        text,
        "host",
        text.parse::<IpAddr>().is_ok() || text.split('.').all(is_dns_label),
    )
}

fn address(text: &str) -> Result<String, ValueError> {
    let is_valid = |(name, port): (&str, &str)| {
        host(name.trim_matches(['[', ']'])).is_ok() && port.parse::<u16>().is_ok()
    };
    checked(
        text,
        "HOST:PORT",
        text.rsplit_once(':').is_some_and(is_valid),
    )
}

fn image(text: &str) -> Result<String, ValueError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "./:_-".contains(c);
    let is_untagged = text
        .rsplit('/')
        .next()
        .is_some_and(|name| !name.is_empty() && !name.contains(':'));
    checked(
        text,
        "repository",
        is_untagged && text.chars().all(is_allowed),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_repeated_until_its_answer_is_valid() {
        let input = "both\nAgent\nkubernetes\nmqtt\nwork\nedge-1\nbroker\nbroker:8883\nr:5000/m:1\nr:5000/m\n";
        let answers = Answers::complete(Flags::default(), &mut input.as_bytes()).unwrap();
        let expected = Answers {
            platform: Platform::Kubernetes,
            cluster: Some("edge-1".to_owned()),
            transport: Transport::Mqtt,
            grpc: None,
            components: Vec::new(),
            settings: Vec::new(),
            defaults: None,
            host: None,
            broker: Some("broker:8883".to_owned()),
            image: Some("r:5000/m".to_owned()),
            queries: None,
        };
        assert_eq!(answers, expected);
    }

    #[test]
    fn a_missing_answer_names_its_flag() {
        let error = Answers::complete(Flags::default(), &mut &b"hub\nmachine\nkube\n\"\n"[..]);
        assert_eq!(
            error.unwrap_err().to_string(),
            "there is no answer; pass --host"
        );
    }
}
