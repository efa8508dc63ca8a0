//! Completes command lines for shells and for kubectl, including the names of objects on the hub.
//!
//! A shell's script only calls the program again, with `VARIABLE` set and the words so far.

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Command, Parser};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate, Shell, engine};
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use tokio::time::timeout;

use muster_ctl::access::{Access, AccessArgs};
use muster_ctl::exit::{FAILED, fail};
use muster_ctl::output::show;
use muster_ctl::process;

/// The environment variable with which a shell asks for completions.
const VARIABLE: &str = "MUSTER_COMPLETE";
/// The prompt is frozen meanwhile.
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_OBJECTS: u32 = 10_000;
/// The flags that say where to look for names.
const LOCATION_FLAGS: [&str; 7] = [
    "--config",
    "--set",
    "--kubeconfig",
    "--context",
    "--namespace",
    "-n",
    "--cluster",
];

#[derive(Debug, Parser)]
#[command(no_binary_name = true)]
struct Location {
    #[command(flatten)]
    access: AccessArgs,
    #[arg(long)]
    cluster: Option<String>,
}

/// Where the objects of a type are.
#[derive(Debug, Clone, Copy)]
enum Scope {
    Global,
    Namespace,
    /// In the namespace of `--cluster`, or else in all.
    Cluster,
}

pub fn clusters() -> ArgValueCompleter {
    completer(ApiResource::erase::<ManagedCluster>(&()), Scope::Global)
}

pub fn sets() -> ArgValueCompleter {
    completer(
        ApiResource::erase::<ManifestWorkReplicaSet>(&()),
        Scope::Namespace,
    )
}

pub fn works() -> ArgValueCompleter {
    completer(ApiResource::erase::<ManifestWork>(&()), Scope::Cluster)
}

/// Any failure yields no names, because a message would garble the prompt.
fn completer(resource: ApiResource, scope: Scope) -> ArgValueCompleter {
    ArgValueCompleter::new(move |typed: &OsStr| {
        let names = async { timeout(TIMEOUT, Box::pin(names(&resource, scope))).await };
        let mut names = process::block_on(names).ok().flatten().unwrap_or_default();
        names.retain(|name| name.starts_with(&*typed.to_string_lossy()));
        names.sort();
        names.dedup();
        names.into_iter().map(CompletionCandidate::new).collect()
    })
}

async fn names(resource: &ApiResource, scope: Scope) -> Option<Vec<String>> {
    let words: Vec<_> = std::env::args_os()
        .filter_map(|word| word.into_string().ok())
        .collect();
    let location = Location::try_parse_from(location_flags(&words)).ok()?;
    let Access { client, namespace } = Access::open(&location.access).await.ok()?;
    let api: Api<DynamicObject> = match (scope, location.cluster.filter(|name| !name.is_empty())) {
        (Scope::Namespace, _) => Api::namespaced_with(client, &namespace, resource),
        (Scope::Cluster, Some(cluster)) => Api::namespaced_with(client, &cluster, resource),
        _ => Api::all_with(client, resource),
    };
    let params = ListParams::default().labels(muster_contract::query::carrier::OTHER_WORKS);
    let list = api.list_metadata(&params.limit(MAX_OBJECTS)).await.ok()?;
    Some(list.iter().map(ResourceExt::name_any).collect())
}

/// Picks the [`LOCATION_FLAGS`] and their values from a line that is incomplete, and so cannot be
/// parsed.
fn location_flags(words: &[String]) -> Vec<String> {
    // Bash makes `=` a word of its own.
    let line = words.join("\0").replace("\0=\0", "=");
    let (mut words, mut flags) = (line.split('\0'), Vec::new());
    while let Some(word) = words.next() {
        let (flag, value) = word
            .split_once('=')
            .map_or((word, None), |(flag, value)| (flag, Some(value)));
        if LOCATION_FLAGS.contains(&flag)
            && let Some(value) = value.or_else(|| words.next())
        {
            flags.extend([flag, value].map(str::to_owned));
        }
    }
    flags
}

/// Prints the script that registers the completions with a shell.
pub fn script(shell: Shell) -> ExitCode {
    let (shells, mut script) = (Shells::builtins(), Vec::new());
    let Some(completer) = shells.completer(&shell.to_string()) else {
        return fail(FAILED, &format!("there are no completions for {shell}"));
    };
    match completer.write_registration(VARIABLE, "muster", "muster", "muster", &mut script) {
        Ok(()) => show(script),
        Err(error) => fail(FAILED, &error),
    }
}

/// Completes the line if a shell or kubectl has asked for that. After answering a shell, this exits
/// the process.
pub fn complete(program: &OsStr, command: fn() -> Command) -> Option<ExitCode> {
    CompleteEnv::with_factory(command).var(VARIABLE).complete();
    (program == "kubectl_complete-muster").then(|| for_kubectl(command()))
}

/// Answers kubectl, which passes the words so far and expects a line per candidate.
fn for_kubectl(mut command: Command) -> ExitCode {
    /// Cobra's directive not to offer file names.
    const NO_FILES: &str = ":4\n";
    let words: Vec<OsString> = std::env::args_os().collect();
    let (last, dir) = (words.len().saturating_sub(1), std::env::current_dir().ok());
    let candidates =
        engine::complete(&mut command, words, last, dir.as_deref()).unwrap_or_default();
    let lines = candidates
        .iter()
        .map(|it| it.get_value().to_string_lossy() + "\n");
    show(lines.collect::<String>() + NO_FILES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flags_that_locate_the_hub_are_kept() {
        for (line, expected) in [
            ("muster -- muster explain mwrs -o json -n shop w", "-n shop"),
            (
                "get works --config=a.toml --cluster c1 --context",
                "--config a.toml --cluster c1",
            ),
            (
                "accept --config = a.toml --set hub.data_dir = /d e",
                "--config a.toml --set hub.data_dir=/d",
            ),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(location_flags(&words).join(" "), expected);
        }
    }
}
