//! The keys of a `muster.yaml`. They are the flags of `muster apply`, and those of its renderers.

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::builder::{PossibleValue, Str};
use clap::{Arg, ArgAction, Command, CommandFactory, Parser};
use muster_ctl::names::{namespace, set_name};
use serde_json::{Value, json};

use crate::cli::client::proposal::{FileArgs, SetFlags};

/// The flags that are a yes to one change. In a file they would be one to every later slip.
pub(super) const ORDERS: [&str; 2] = ["take-over", "replace-secret"];

#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
#[command(mut_arg("files", |it| it.help("The files or directories of the manifests. Defaults to the folder itself")))]
pub(super) struct Keys {
    /// Name of the ManifestWorkReplicaSet. Defaults to that of the folder.
    #[arg(long, value_parser = set_name)]
    pub(super) name: Option<String>,
    /// Namespace of the set on the hub. Defaults to that of the command.
    #[arg(long, value_parser = namespace)]
    pub(super) namespace: Option<String>,
    /// Name of the tree that starts at this folder, by which --prune knows its sets.
    #[arg(long, value_parser = set_name)]
    pub(super) tree: Option<String>,
    #[command(flatten)]
    pub(super) files: FileArgs,
    #[command(flatten)]
    pub(super) helm: HelmKeys,
    #[command(flatten)]
    pub(super) flags: SetFlags,
}

/// What `helm template` gets.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub(super) struct HelmKeys {
    /// A Helm chart: a path, REPOSITORY/NAME, an oci:// URL, or its name in repo.
    #[arg(long, value_name = "CHART", value_parser = location, conflicts_with = "files")]
    pub(super) chart: Option<String>,
    /// Files with values for the chart. A later one wins.
    #[arg(long, value_name = "FILE", conflicts_with = "files")]
    pub(super) values: Vec<PathBuf>,
    /// URL of the chart's repository.
    #[arg(long, value_parser = location, conflicts_with = "files")]
    pub(super) repo: Option<String>,
    /// Version of the chart in its repository.
    #[arg(long, conflicts_with = "files")]
    pub(super) version: Option<String>,
    /// Version of Kubernetes to render the chart for.
    #[arg(long, conflicts_with = "files")]
    pub(super) kube_version: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("expected oci://, https:// or http://, because Helm would run a plugin for another scheme")]
struct OtherScheme;

fn location(text: &str) -> Result<String, OtherScheme> {
    match text.split_once(':') {
        Some(("oci" | "https" | "http", _)) | None => Ok(text.to_owned()),
        Some((start, _)) if start.contains('/') => Ok(text.to_owned()),
        Some(_) => Err(OtherScheme),
    }
}

pub(super) static DEFINITION: LazyLock<Command> = LazyLock::new(|| {
    let mut command = Keys::command();
    command.build();
    command
});

/// The YAML that a key takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A boolean, for a flag without a value.
    Switch,
    Boolean,
    /// A whole number, or text.
    Count,
    /// Text, relative to its file.
    Path,
    /// Such a path, or other text.
    Chart,
    /// Text, or a mapping.
    Gate,
    Text,
}

impl Kind {
    pub(super) fn of(flag: &Arg) -> Self {
        match flag
            .get_value_names()
            .and_then(<[_]>::first)
            .map(Str::as_str)
        {
            _ if matches!(flag.get_action(), ArgAction::SetTrue) => Self::Switch,
            Some("true|false") => Self::Boolean,
            Some("COUNT") => Self::Count,
            Some("FILE") => Self::Path,
            Some("CHART") => Self::Chart,
            Some("GATE") => Self::Gate,
            _ => Self::Text,
        }
    }
}

pub(super) fn is_list(flag: &Arg) -> bool {
    matches!(flag.get_action(), ArgAction::Append)
}

/// Returns each key with its flag.
pub(super) fn all() -> impl Iterator<Item = (&'static str, &'static Arg)> {
    let flags = DEFINITION.get_arguments().filter(|it| !it.is_hide_set());
    let named = flags.filter_map(|it| Some((it.get_long()?, it)));
    named.filter(|it| !ORDERS.contains(&it.0))
}

/// Returns whether two flags cannot be given together.
pub(super) fn are_exclusive(one: &Arg, other: &Arg) -> bool {
    let excludes = |one: &Arg, other: &Arg| DEFINITION.get_arg_conflicts_with(one).contains(&other);
    excludes(one, other) || excludes(other, one)
}

/// Returns the JSON schema of the file.
pub(crate) fn schema() -> Value {
    let property = |flag: &Arg| {
        let choices = flag.get_possible_values();
        let one = match Kind::of(flag) {
            Kind::Switch | Kind::Boolean => json!({"type": "boolean"}),
            Kind::Count => json!({"type": ["integer", "string"]}),
            Kind::Gate => json!({"type": ["string", "object"]}),
            _ if choices.is_empty() => json!({"type": "string"}),
            _ => {
                json!({"enum": choices.iter().flat_map(PossibleValue::get_name_and_aliases).collect::<Vec<_>>()})
            }
        };
        let list = is_list(flag).then(|| json!({"type": "array", "items": one}));
        let forms = [one, json!({"type": "null"})]
            .into_iter()
            .chain(list)
            .collect::<Vec<_>>();
        json!({"description": flag.get_help().map(ToString::to_string), "anyOf": forms})
    };
    let properties: Value = all().map(|(key, flag)| (key, property(flag))).collect();
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "muster.yaml",
        "type": ["object", "null"],
        "additionalProperties": false,
        "properties": properties,
    })
}
