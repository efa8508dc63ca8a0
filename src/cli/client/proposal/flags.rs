//! The flags with which `muster apply` and `muster diff` describe a set.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use muster_api::LabelSelector;
use muster_api::rollout::RolloutType;
use muster_api::set_options::{Gate, OfflinePolicy, OnFailure, Override};
use muster_apimachinery::labels::{ParseError, Selector};
use muster_apimachinery::validation::{is_dns_label, is_dns_subdomain};
use muster_fleet::application::{Changes, Clusters, Edit, Members, Stage, Turns};
use muster_yaml::documents::{self, ReadError};
use serde::Deserialize;
use serde_json::{Value, json};

use super::origin::Origin;
use crate::cli::client::completion;
use muster_ctl::input;
use muster_ctl::value_parsers::{ValueError, duration};

/// Where the objects come from.
#[derive(Debug, Args)]
pub(crate) struct FileArgs {
    /// A YAML or JSON file, a directory of them, or - for standard input (repeatable).
    #[arg(short, long = "filename", id = "files", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Read subdirectories too.
    #[arg(short = 'R', long)]
    pub recursive: bool,
}

/// What to change in the set. Whatever is absent stays as it is, unless they come from a file.
#[derive(Debug, Clone, Default, PartialEq, Args)]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct SetFlags {
    /// Namespace on the clusters for objects without one. It is created if it is missing.
    #[arg(long, value_name = "NAMESPACE", value_parser = namespace)]
    pub(crate) target_namespace: Option<String>,
    /// Leave the target namespace to others. This is the default for the namespace of a team's executor.
    #[arg(long)]
    pub(super) no_create_namespace: bool,
    /// Deliver to the clusters of this Placement (repeatable).
    #[arg(long = "placement", value_name = "NAME", value_parser = placement)]
    placements: Vec<String>,
    /// Deliver to the clusters with these labels, through a Placement that the set owns.
    #[arg(short = 'l', long, value_parser = required_selector, conflicts_with = "placements")]
    selector: Option<LabelSelector>,
    /// Deliver to every cluster, through a Placement that the set owns.
    #[arg(long, conflicts_with_all = ["placements", "selector"])]
    all_clusters: bool,
    /// Start with the selected clusters that have these labels. An empty value removes the group.
    #[arg(long, value_name = "SELECTOR", value_parser = canary, conflicts_with = "placements")]
    canary: Option<Edit<LabelSelector>>,
    /// Give the release to these clusters after those of the stage before: NAME=SELECTOR, or
    /// NAME=COUNT such as early=10% (repeatable). A new set without -l has just the selected clusters.
    /// An empty value removes the stages.
    #[arg(long = "stage", value_name = "STAGE", value_parser = stage, conflicts_with_all = ["placements", "canary"])]
    stages: Vec<Edit<Stage>>,
    /// Replace variables such as ${cluster.name} in the manifests.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false")]
    pub(crate) substitute: Option<bool>,
    /// A YAML or JSON file with patches for some clusters. An empty value removes them.
    #[arg(long, value_name = "FILE", value_parser = overrides)]
    overrides: Option<Edit<Vec<Override>>>,
    /// How the clusters take turns. A new set has growing, or per-group with --canary or --stage.
    #[arg(long, value_enum)]
    strategy: Option<Strategy>,
    /// How many clusters may be in progress, such as 2 or 10%. Implies --strategy progressive.
    #[arg(long, value_name = "COUNT", value_parser = count)]
    max_concurrency: Option<IntOrString>,
    /// How many clusters may fail before the rollout does, such as 2 or 10%.
    #[arg(long, value_name = "COUNT", value_parser = count)]
    max_failures: Option<IntOrString>,
    /// How long a cluster may take to get healthy. A new set has 10m.
    #[arg(long, value_name = "DURATION", value_parser = whole_duration)]
    progress_deadline: Option<String>,
    /// How long a cluster must stay healthy before it counts. Without it, the hub has a default.
    #[arg(long, value_name = "DURATION", value_parser = whole_duration)]
    min_success_time: Option<String>,
    /// What happens when the rollout fails. A new set has rollback.
    #[arg(long, value_enum, value_name = "ACTION")]
    on_failure: Option<FailureAction>,
    /// What the rollout does about a cluster that is offline. A new set has catch-up, and one of
    /// agents has catch-up-if-not-started.
    #[arg(long, value_enum, value_name = "POLICY")]
    offline_policy: Option<Offline>,
    /// Wait after each group: manual, soak=DURATION, condition=CEL, or a whole gate in YAML
    /// (repeatable). manual=STAGE waits only before that stage. An empty value removes the gates.
    #[arg(long = "gate", value_name = "GATE", value_parser = gate)]
    gates: Vec<Edit<Gate>>,
    /// In each cluster, wait until this set is healthy there: NAME or NAMESPACE/NAME (repeatable).
    /// An empty value removes the dependencies.
    #[arg(long, value_name = "SET", value_parser = dependency, add = completion::sets())]
    depends_on: Vec<Edit<String>>,
    /// With false, delete data without a consent, as a preview environment should. A set starts
    /// with true.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false")]
    protect_data: Option<bool>,
    /// Make the objects that exist already the set's own: their values may be replaced, and they
    /// go with it.
    #[arg(long)]
    take_over: bool,
    /// Keep the values that this Secret has, and only add new keys: NAME or NAMESPACE/NAME
    /// (repeatable). An empty value lets them change again.
    #[arg(long, value_name = "SECRET", value_parser = secret)]
    keep_values: Vec<Edit<String>>,
    /// Replace the values of this Secret, although data may need them: NAME or NAMESPACE/NAME
    /// (repeatable).
    #[arg(long = "replace-secret", value_name = "SECRET", value_parser = secret_name)]
    pub(super) replace_secrets: Vec<String>,
    /// The most objects in one work, for tests of large sets.
    #[arg(long, env = "MUSTER_PART_OBJECTS", hide = true)]
    part_objects: Option<std::num::NonZeroUsize>,
    #[arg(skip)]
    adopts: bool,
    /// Whether they describe the whole application.
    #[arg(skip)]
    pub(crate) is_complete: bool,
    /// The tree that they come from.
    #[arg(skip)]
    pub(crate) origin: Option<Origin>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Strategy {
    /// An update goes to one cluster, then to a tenth, then to the rest.
    Growing,
    /// Every cluster at once.
    #[value(alias = "All")]
    All,
    /// Cluster by cluster.
    #[value(alias = "Progressive")]
    Progressive,
    /// Decision group by decision group.
    #[value(alias = "ProgressivePerGroup")]
    PerGroup,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FailureAction {
    /// Return the clusters to the last good revision.
    #[value(alias = "Rollback")]
    Rollback,
    /// Give it to no further cluster.
    #[value(alias = "Stop")]
    Stop,
    /// Continue once the failed clusters have recovered.
    Wait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Offline {
    /// Go on, and let it follow when it returns.
    #[value(alias = "CatchUp")]
    CatchUp,
    /// The same, but one that goes offline during its turn fails at its deadline.
    #[value(alias = "CatchUpIfNotStarted")]
    CatchUpIfNotStarted,
    /// Wait for it until its deadline.
    #[value(alias = "Wait")]
    Wait,
}

impl SetFlags {
    /// Adds the defaults of `muster upgrade agents`.
    pub(crate) fn for_agents(mut self, is_new: bool) -> Self {
        if is_new {
            self.all_clusters = self.placements.is_empty() && self.selector.is_none();
            self.target_namespace
                .get_or_insert_with(|| "muster-agent".to_owned());
            // The new image may be why an agent falls silent.
            self.offline_policy
                .get_or_insert(Offline::CatchUpIfNotStarted);
        }
        self.on_failure.get_or_insert(FailureAction::Rollback);
        (self.no_create_namespace, self.adopts) = (true, true);
        self
    }

    /// Returns the flags for a revision that changes nothing in the same clusters.
    pub(crate) fn at_once(&self) -> Self {
        Self {
            target_namespace: self.target_namespace.clone(),
            no_create_namespace: self.no_create_namespace,
            placements: self.placements.clone(),
            selector: self.selector.clone(),
            all_clusters: self.all_clusters,
            on_failure: Some(FailureAction::Wait),
            offline_policy: self.offline_policy,
            adopts: self.adopts,
            ..Self::default()
        }
    }

    /// Returns the flags that hold for one change, and so have no place in a file.
    pub(crate) fn orders(&self) -> Self {
        Self {
            take_over: self.take_over,
            replace_secrets: self.replace_secrets.clone(),
            part_objects: self.part_objects,
            ..Self::default()
        }
    }

    /// Adds the [orders](Self::orders) of the command line to the flags of a file.
    pub(crate) fn add_orders(&mut self, given: &Self) {
        self.take_over = given.take_over;
        self.replace_secrets.clone_from(&given.replace_secrets);
    }

    pub(crate) const fn replaces_secrets(&self) -> bool {
        !self.replace_secrets.is_empty()
    }

    /// Returns the entries of `--depends-on`.
    pub(crate) fn needs(&self) -> Vec<String> {
        let mut needs = None;
        list(&self.depends_on).apply(&mut needs);
        needs.unwrap_or_default()
    }

    pub(super) fn kept_values(&self) -> Edit<Vec<String>> {
        match list(&self.keep_values) {
            Edit::Keep if self.is_complete => Edit::Clear,
            edit => edit,
        }
    }

    pub(in crate::cli::client) fn changes(&self) -> Changes {
        let everything = self.all_clusters.then(LabelSelector::default);
        let selector = self.selector.clone().or(everything);
        let named = Some(self.placements.clone()).filter(|it| !it.is_empty());
        Changes {
            is_complete: self.is_complete,
            part_objects: self.part_objects.map(Into::into),
            clusters: selector
                .map(Clusters::Selector)
                .or(named.map(Clusters::Placements)),
            canary: self.canary.clone().unwrap_or_default(),
            stages: list(&self.stages),
            substitute: self.substitute,
            overrides: self.overrides.clone().unwrap_or_default(),
            strategy: self.strategy.map(|it| match it {
                Strategy::Growing => Turns::Growing,
                Strategy::All => Turns::Of(RolloutType::All),
                Strategy::Progressive => Turns::Of(RolloutType::Progressive),
                Strategy::PerGroup => Turns::Of(RolloutType::ProgressivePerGroup),
            }),
            max_concurrency: self.max_concurrency.clone(),
            max_failures: self.max_failures.clone(),
            progress_deadline: self.progress_deadline.clone(),
            min_success_time: self.min_success_time.clone(),
            on_failure: match self.on_failure {
                None => Edit::Keep,
                Some(FailureAction::Rollback) => Edit::Set(OnFailure::Rollback),
                Some(FailureAction::Stop) => Edit::Set(OnFailure::Stop),
                Some(FailureAction::Wait) => Edit::Clear,
            },
            offline_policy: self.offline_policy.map(|it| match it {
                Offline::CatchUp => OfflinePolicy::CatchUp,
                Offline::CatchUpIfNotStarted => OfflinePolicy::CatchUpIfNotStarted,
                Offline::Wait => OfflinePolicy::Wait,
            }),
            gates: list(&self.gates),
            depends_on: list(&self.depends_on),
            protect_data: self.protect_data,
            take_over: self.take_over,
            adopts: self.adopts,
        }
    }
}

/// The values of a repeatable flag replace the whole list.
fn list<T: Clone>(given: &[Edit<T>]) -> Edit<Vec<T>> {
    let values = given.iter().filter_map(|it| match it {
        Edit::Set(value) => Some(value.clone()),
        Edit::Keep | Edit::Clear => None,
    });
    match values.collect::<Vec<_>>() {
        _ if given.is_empty() => Edit::Keep,
        values if values.is_empty() => Edit::Clear,
        values => Edit::Set(values),
    }
}

#[derive(Debug, thiserror::Error)]
enum FlagError {
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error(transparent)]
    Selector(#[from] ParseError),
    #[error(transparent)]
    Yaml(#[from] ReadError),
    #[error(transparent)]
    Gate(#[from] serde_json::Error),
    #[error("a gate has no field {0}")]
    GateField(String),
    #[error("{0}")]
    Overrides(String),
    #[error("expected {0}")]
    Expected(&'static str),
}

fn name(text: &str, is_valid: fn(&str) -> bool, kind: &'static str) -> Result<String, ValueError> {
    let text = text.to_owned();
    if is_valid(&text) {
        Ok(text)
    } else {
        Err(ValueError::Name { text, kind })
    }
}

fn namespace(text: &str) -> Result<String, ValueError> {
    name(text, is_dns_label, "namespace")
}

fn placement(text: &str) -> Result<String, ValueError> {
    name(text, is_dns_subdomain, "Placement")
}

fn dependency(text: &str) -> Result<Edit<String>, ValueError> {
    if text.is_empty() {
        return Ok(Edit::Clear);
    }
    let is_name = |it: &str| it.splitn(2, '/').all(is_dns_subdomain);
    name(text, is_name, "ManifestWorkReplicaSet").map(Edit::Set)
}

fn secret(text: &str) -> Result<Edit<String>, ValueError> {
    if text.is_empty() {
        return Ok(Edit::Clear);
    }
    secret_name(text).map(Edit::Set)
}

fn secret_name(text: &str) -> Result<String, ValueError> {
    let is_name = |it: &str| it.contains("${") || it.splitn(2, '/').all(is_dns_subdomain);
    name(text, is_name, "Secret")
}

/// An unset shell variable must not select the whole fleet.
fn required_selector(text: &str) -> Result<LabelSelector, FlagError> {
    let selector = Selector::parse(text)?;
    if selector.is_empty() {
        return Err(FlagError::Expected(
            "labels; --all-clusters selects every cluster",
        ));
    }
    let structured = selector.to_structured();
    structured.ok_or(FlagError::Expected("no < or >, which a Placement lacks"))
}

fn canary(text: &str) -> Result<Edit<LabelSelector>, FlagError> {
    if text.is_empty() {
        return Ok(Edit::Clear);
    }
    required_selector(text).map(Edit::Set)
}

fn stage(text: &str) -> Result<Edit<Stage>, FlagError> {
    if text.is_empty() {
        return Ok(Edit::Clear);
    }
    let example = FlagError::Expected(
        "NAME=SELECTOR or NAME=COUNT, such as staging=env=staging or early=10%",
    );
    let (name, selector) = text.split_once('=').ok_or(example)?;
    // Gates and approvals have other uses for these.
    let is_taken = ["rest", "mass-removal", "maintenance-windows"].contains(&name);
    if !is_dns_label(name) || name.len() < 2 || name.parse::<u32>().is_ok() || is_taken {
        return Err(FlagError::Expected(
            "a name of two or more lowercase letters, digits and dashes that is no number, and not rest",
        ));
    }
    let is_size = selector.ends_with('%') || selector.parse::<i64>().is_ok();
    let members = if is_size {
        Members::Size(count(selector)?)
    } else {
        Members::Selector(required_selector(selector)?)
    };
    let name = name.to_owned();
    Ok(Edit::Set(Stage { name, members }))
}

/// Reads a list of overrides, an object with `overrides`, or one override in each document.
fn overrides(path: &str) -> Result<Edit<Vec<Override>>, FlagError> {
    if path.is_empty() {
        return Ok(Edit::Clear);
    }
    let refused = |problem: &dyn Display| FlagError::Overrides(problem.to_string());
    let bytes = input::read_file(Path::new(path)).map_err(|error| refused(&error))?;
    let mut entries = Vec::new();
    for (_, mut document) in documents::values(path, &bytes)? {
        let inner = document.get_mut("overrides").map(Value::take);
        match inner.unwrap_or(document) {
            Value::Array(all) => entries.extend(all),
            Value::Null => {}
            one => entries.push(one),
        }
    }
    // An entry that lacks its dash would replace the one before it.
    documents::unique_keys(path, &bytes)?;
    let read = |(at, entry): (usize, &Value)| {
        let refused = |problem: &dyn Display| refused(&format_args!("overrides[{at}]: {problem}"));
        let typed = Override::deserialize(entry).map_err(|error| refused(&error))?;
        match unknown_field(entry, &json!(typed)) {
            Some(field) => Err(refused(&format_args!("unknown field {field}"))),
            None => Ok(typed),
        }
    };
    let all: Vec<_> = entries
        .iter()
        .enumerate()
        .map(read)
        .collect::<Result<_, _>>()?;
    if all.is_empty() {
        return Err(FlagError::Expected(
            "overrides in the file; --overrides= removes all",
        ));
    }
    Ok(Edit::Set(all))
}

/// Returns the path of a field that was dropped when `given` was read. A misspelt selector would
/// select every cluster.
fn unknown_field(given: &Value, known: &Value) -> Option<String> {
    let mut fields = given.as_object()?.iter().filter(|it| !it.1.is_null());
    fields.find_map(|(key, value)| match known.get(key) {
        None => Some(key.clone()),
        Some(known) => unknown_field(value, known).map(|it| format!("{key}.{it}")),
    })
}

fn count(text: &str) -> Result<IntOrString, FlagError> {
    let percent = text.strip_suffix('%').and_then(|it| it.parse::<u8>().ok());
    match (text.parse(), percent) {
        (Ok(number @ 0..), _) => Ok(IntOrString::Int(number)),
        (_, Some(percent @ ..=100)) => Ok(IntOrString::String(format!("{percent}%"))),
        _ => Err(FlagError::Expected("a number or a percentage")),
    }
}

/// The CRD takes one number with one unit.
fn whole_duration(text: &str) -> Result<String, FlagError> {
    let time = duration(text)?;
    match time.as_secs() {
        _ if time.subsec_nanos() > 0 => Err(FlagError::Expected("whole seconds")),
        seconds if seconds % 60 == 0 => Ok(format!("{}m", seconds / 60)),
        seconds => Ok(format!("{seconds}s")),
    }
}

fn gate(text: &str) -> Result<Edit<Gate>, FlagError> {
    let mut fields = match text.split_once('=').unwrap_or((text, "")) {
        ("", "") => return Ok(Edit::Clear),
        ("manual", "") => json!({"type": "Manual", "after": "*"}),
        ("manual", stage) => json!({"type": "Manual", "before": stage}),
        ("soak", time) => json!({"type": "Soak", "after": "*", "duration": time}),
        ("condition", cel) => json!({"type": "Condition", "after": "*", "expression": cel}),
        _ if text.starts_with('{') => {
            let first = documents::values("--gate", text.as_bytes())?.pop();
            first.map_or(Value::Null, |(_, value)| value)
        }
        _ => {
            return Err(FlagError::Expected(
                "manual, soak=DURATION, condition=CEL or {type: …}",
            ));
        }
    };
    for key in ["before", "after"] {
        if let Some(index) = fields.get_mut(key).filter(|it| it.is_u64()) {
            *index = index.to_string().into();
        }
    }
    let gate: Gate = serde_json::from_value(fields.clone())?;
    match unknown_field(&fields, &json!(gate)) {
        Some(unknown) => Err(FlagError::GateField(unknown)),
        None => Ok(Edit::Set(gate)),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    #[command(no_binary_name = true)]
    struct Line {
        #[command(flatten)]
        flags: SetFlags,
    }

    fn changes(words: &[&str]) -> Result<Changes, clap::Error> {
        Line::try_parse_from(words).map(|it| it.flags.changes())
    }

    #[test]
    fn absent_flags_keep_and_empty_ones_clear() {
        let absent = changes(&[]).unwrap();
        assert_eq!((absent.gates, absent.canary), (Edit::Keep, Edit::Keep));
        let empty = changes(&["--gate=", "--canary=", "--depends-on="]).unwrap();
        assert_eq!((empty.gates, empty.canary), (Edit::Clear, Edit::Clear));
        assert_eq!(empty.depends_on, Edit::Clear);
    }

    #[test]
    fn values_get_the_form_of_the_crd() {
        let given = changes(&[
            "--progress-deadline=1h30m",
            "--gate=condition=summary.degraded == 0",
            "--gate={type: Manual, before: 1, deadline: 24h}",
        ])
        .unwrap();
        assert_eq!(given.progress_deadline.unwrap(), "90m");
        let gates = json!([{"type": "Condition", "after": "*", "expression": "summary.degraded == 0"},
            {"type": "Manual", "before": "1", "deadline": "24h"}]);
        assert_eq!(
            given.gates,
            Edit::Set(serde_json::from_value(gates).unwrap())
        );
    }

    #[test]
    fn an_agent_that_falls_silent_in_its_upgrade_keeps_its_deadline() {
        let flags = SetFlags::default().for_agents(true);
        for flags in [flags.at_once(), flags] {
            let policy = flags.changes().offline_policy;
            assert_eq!(policy, Some(OfflinePolicy::CatchUpIfNotStarted));
        }
        assert_eq!(
            SetFlags::default()
                .for_agents(false)
                .changes()
                .offline_policy,
            None
        );
    }

    #[test]
    fn invalid_values_are_refused() {
        for (flag, expected) in [
            ("--selector=", "--all-clusters"),
            ("--selector=a>1", "no < or >"),
            ("--max-failures=101%", "a number or a percentage"),
            ("--min-success-time=5ms", "whole seconds"),
            ("--target-namespace=a.b", "not a namespace name"),
            ("--keep-values=a,b", "not a Secret name"),
            ("--replace-secret=", "not a Secret name"),
            ("--stage=early=101%", "a number or a percentage"),
            ("--depends-on=a/b/c", "not a ManifestWorkReplicaSet name"),
            ("--gate=later", "expected manual"),
            ("--gate={type: Manual, deadlin: 1h}", "no field deadlin"),
        ] {
            let error = changes(&[flag]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
