//! `muster explain`: why something is not done yet.

mod evidence;
mod explanation;
mod read;
mod render;
mod tree;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use muster_ctl::access::{Access, AccessArgs};
use muster_ctl::clock::hub_time;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::exit::{USAGE_ERROR, fail};
use muster_ctl::names::{RuleArg, cluster_name, rule_name, work_name};
use muster_ctl::output::Output;
use muster_ctl::process;

use super::completion;
use super::set::SetArgs;

/// The kind of object to explain.
#[derive(Debug, Subcommand)]
pub enum ExplainCommand {
    /// Explain a ManifestWorkReplicaSet and its placements, clusters, works and objects.
    #[command(alias = "manifestworkreplicaset")]
    Mwrs(MwrsArgs),
    /// Explain a ManifestWork and its objects, cluster and owning set.
    #[command(alias = "manifestwork")]
    Work(WorkArgs),
    /// Explain a WatchRule or ClusterWatchRule on a spoke: its sink and any unwatched resources.
    Rule(RuleArgs),
    /// A name without a kind, or another kind.
    #[command(external_subcommand)]
    Other(Vec<String>),
}

/// The subcommand names of the supported kinds.
const KINDS: [&str; 3] = ["mwrs", "work", "rule"];

/// Builds the error message for a missing kind (`muster explain hello`) or an unknown one.
fn unknown_kind(words: &[String]) -> String {
    let word = words.first().map_or("", String::as_str);
    let kinds = KINDS.join(", ");
    let (kind, name) = match (word.split_once('/'), words.get(1)) {
        (Some((kind, name)), _) => (kind, Some(name)),
        (None, Some(name)) if !name.starts_with('-') => (word, Some(name.as_str())),
        (None, _) => ("", Some(word)),
    };
    // Suggest the closest kind, or else replica sets, which are the most common.
    let closest = KINDS
        .into_iter()
        .max_by(|one, other| similarity(one, kind).total_cmp(&similarity(other, kind)))
        .filter(|other| similarity(other, kind) > 0.5)
        .unwrap_or(KINDS[0]);
    let name = name.unwrap_or("NAME");
    format!(
        "explain: {word:?} is not one of the kinds {kinds}\n\n  tip: muster explain {closest} {name}"
    )
}

fn similarity(one: &str, other: &str) -> f64 {
    strsim::normalized_damerau_levenshtein(one, other)
}

/// Output flags.
#[derive(Debug, Args)]
struct ShowArgs {
    /// Output format. wide expands the whole tree; json and yaml print it as a document.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
}

/// `muster explain mwrs`.
#[derive(Debug, Args)]
pub struct MwrsArgs {
    #[command(flatten)]
    set: SetArgs,
    #[command(flatten)]
    show: ShowArgs,
}

/// `muster explain work`.
#[derive(Debug, Args)]
pub struct WorkArgs {
    /// Name of the ManifestWork.
    #[arg(value_parser = work_name, add = completion::works())]
    name: String,
    /// Cluster the work belongs to (its namespace on the hub).
    #[arg(long, value_name = "CLUSTER", value_parser = cluster_name, add = completion::clusters(), conflicts_with = "namespace")]
    cluster: Option<String>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    show: ShowArgs,
}

/// `muster explain rule`.
#[derive(Debug, Args)]
pub struct RuleArgs {
    /// Name of the rule. Use `watchrule/NAME` or `clusterwatchrule/NAME` if both exist.
    #[arg(value_parser = rule_name)]
    name: RuleArg,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    show: ShowArgs,
}

impl ExplainCommand {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        if let Self::Other(words) = &self {
            return fail(USAGE_ERROR, &unknown_kind(words));
        }
        finish(process::block_on(async {
            let (mut explanation, output, hub) = match self {
                Self::Mwrs(args) => {
                    let target = args.set.open().await?;
                    let read = Box::pin(read::set(&target, args.show.output.is_some())).await?;
                    (read, args.show.output, target.access)
                }
                Self::Work(args) => {
                    let hub = Access::open(&args.access).await?;
                    let cluster = Access {
                        client: hub.client.clone(),
                        namespace: args.cluster.unwrap_or_else(|| hub.namespace.clone()),
                    };
                    (
                        read::work(&cluster, &args.name).await?,
                        args.show.output,
                        hub,
                    )
                }
                Self::Rule(args) => {
                    let access = Access::open(&args.access).await?;
                    (
                        read::rule(&access, &args.name).await?,
                        args.show.output,
                        access,
                    )
                }
                Self::Other(words) => return Err(CommandError::Refused(unknown_kind(&words))),
            };
            let (tree, notes) = (&explanation.tree, &mut explanation.notes);
            explanation.pod =
                Box::pin(evidence::gather(&hub.client, &hub.namespace, tree, notes)).await;
            let now = hub_time(&hub.client).await;
            render::print(&explanation, output, now)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_unknown_kind_gets_a_suggestion() {
        let tip = |words: &[&str]| {
            let words: Vec<String> = words.iter().map(|&word| word.to_owned()).collect();
            let text = unknown_kind(&words);
            text.rsplit_once("tip: muster explain ")
                .unwrap()
                .1
                .to_owned()
        };
        for (words, expected) in [
            (&["hello"][..], "mwrs hello"),
            (&["hello", "-n", "shop"], "mwrs hello"),
            (&["mwrs/hello"], "mwrs hello"),
            (&["wok", "hello", "--cluster", "c1"], "work hello"),
            (&["rules", "hello"], "rule hello"),
            (&["deployment/hello"], "mwrs hello"),
        ] {
            assert_eq!(tip(words), expected, "{words:?}");
        }
        assert_eq!(
            unknown_kind(&["hello".to_owned()]),
            "explain: \"hello\" is not one of the kinds mwrs, work, rule\n\n  \
             tip: muster explain mwrs hello"
        );
    }
}
