//! `muster upgrade agents`: a set that owns the image in the Deployment of each cluster's agent.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use muster_api::work::RawManifestWork;
use muster_contract::annotations::HEALTH_ANNOTATION;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::output::print_line;
use muster_ctl::target::Target;
use muster_ctl::value_parsers::duration;
use muster_ctl::works::Detail;
use muster_ctl::{fetch, print, process};
use muster_work::health::pods::NO_RESTARTS;
use muster_work::plan::departure::BORROWED_ANNOTATION;
use muster_yaml::documents::Document;
use serde_json::{Value, from_value, json};
use tokio::time::Instant;

use super::agents_set::agent_manifest;
use super::diff::refusals::check_canary;
use super::interrupt::interruptible;
use super::proposal::write::{self, Written};
use super::proposal::{Proposal, SetFlags};
use super::rollout::{self, OwnRelease};
use super::set::SetArgs;

const CONTAINER: &str = "muster";
const IMAGE: &str = "/spec/template/spec/containers/0/image";
/// How long the agents may take to report their images.
const BASELINE_TIMEOUT: Duration = Duration::from_secs(120);
const DEFAULT_PROBATION: Duration = Duration::from_secs(60);
/// A Deployment and a set each give a rollout ten minutes by default, which includes the probation.
const MAX_PROBATION: Duration = Duration::from_secs(300);

#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Roll a new image out to the agents that run in their clusters, as a set like any other.
    Agents(Box<AgentsArgs>),
}

#[derive(Debug, Args)]
#[command(mut_arg("name", |it| it.required(false).default_value("muster-agents")))]
#[command(mut_arg("keep_values", |it| it.hide(true)))]
#[command(mut_arg("replace_secrets", |it| it.hide(true)))]
#[command(mut_arg("no_create_namespace", |it| it.hide(true)))]
#[command(mut_arg("target_namespace", |it| it.help("Namespace of the agents. A new set has muster-agent")))]
pub struct AgentsArgs {
    /// The new image.
    #[arg(long)]
    image: String,
    /// Name of the agent's Deployment. A new set has muster-agent.
    #[arg(long, value_name = "NAME")]
    deployment: Option<String>,
    /// How long a new agent must work before the old pod goes, from 1s to 5m. A new set has 1m.
    #[arg(long, value_parser = probation, value_name = "DURATION")]
    probation: Option<Duration>,
    #[command(flatten)]
    flags: SetFlags,
    /// Follow the rollout, with the exit codes of `muster rollout status`.
    #[arg(long)]
    wait: bool,
    /// How long the command may take (default: forever). A first upgrade also waits to record the old image.
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    timeout: Option<Duration>,
    #[command(flatten)]
    set: SetArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("expected whole seconds, from 1s to 5m")]
struct InvalidProbation;

fn probation(text: &str) -> Result<Duration, InvalidProbation> {
    let time = duration(text).ok().filter(|it| it.subsec_nanos() == 0);
    let time = time.filter(|it| !it.is_zero() && *it <= MAX_PROBATION);
    time.ok_or(InvalidProbation)
}

impl UpgradeCommand {
    pub fn run(self) -> ExitCode {
        let Self::Agents(args) = self;
        finish(process::block_on(interruptible(Box::pin(args.upgrade()))))
    }
}

impl AgentsArgs {
    async fn upgrade(self) -> Result<(), CommandError> {
        if self.image.is_empty() || self.image.contains(char::is_whitespace) {
            return Err(CommandError::usage(format_args!(
                "--image: {:?} is not an image",
                self.image
            )));
        }
        let end = self.timeout.filter(|it| !it.is_zero());
        let end = end.and_then(|it| Instant::now().checked_add(it));
        // It is rounded up, because a timeout of zero would mean none.
        let time_left = || end.map(|it| Duration::from_secs((it - Instant::now()).as_secs() + 1));
        let target = self.set.open().await?;
        let existing = fetch::get(&target.sets(), &target.name).await;
        let existing = existing.map_err(|source| target.failed("read", source))?;
        let foreign = || target.refused("it does not upgrade agents; pass another name");
        let old = existing
            .as_ref()
            .map(|it| agent_manifest(it).ok_or_else(foreign));
        let old = old.transpose()?.unwrap_or_default();
        let name = self
            .deployment
            .as_deref()
            .or(old["metadata"]["name"].as_str());
        let name = name.unwrap_or("muster-agent");
        let earlier = old["spec"]["minReadySeconds"].as_u64();
        let probation = self.probation.or(earlier.map(Duration::from_secs));
        let probation = probation.unwrap_or(DEFAULT_PROBATION);
        let flags = self.flags.for_agents(existing.is_none());
        if old.pointer(IMAGE).is_none() {
            print::note("recording the image that the agents run, for a rollback");
            let at_once = flags.at_once();
            let settle = async |image: Option<&str>| {
                let written =
                    write_set(&target, manifest(name, image, probation), &at_once).await?;
                // A pod that has just started is on probation too.
                Box::pin(rollout::wait(
                    &target,
                    OwnRelease::new(&written.set),
                    (BASELINE_TIMEOUT + probation).min(time_left().unwrap_or(Duration::MAX)),
                    false,
                ))
                .await
            };
            settle(None).await?;
            settle(Some(&running_image(&target).await?)).await?;
        }
        let new = manifest(name, Some(&self.image), probation);
        let Written { verb, set } = write_set(&target, new, &flags).await?;
        let printed = print_line(format_args!("{target} {verb}: image {}", self.image));
        if !self.wait {
            return printed;
        }
        Box::pin(rollout::wait(
            &target,
            OwnRelease::new(&set),
            time_left().unwrap_or_default(),
            false,
        ))
        .await
    }
}

/// Returns the fields that the set owns. They keep the old pod until the new one has been ready for
/// `probation`, and are too few to create a Deployment where there is none.
fn manifest(name: &str, image: Option<&str>, probation: Duration) -> Value {
    let mut container = json!({"name": CONTAINER});
    if let Some(image) = image {
        container["image"] = image.into();
    }
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name,
        "annotations": {HEALTH_ANNOTATION: NO_RESTARTS, BORROWED_ANNOTATION: "true"}}, "spec": {
        "minReadySeconds": probation.as_secs(),
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}},
        "template": {"spec": {"containers": [container]}}}})
}

async fn write_set(
    target: &Target,
    object: Value,
    flags: &SetFlags,
) -> Result<Written, CommandError> {
    let (origin, has_image) = ("--deployment".to_owned(), object.pointer(IMAGE).is_some());
    let documents = vec![Document { origin, object }];
    let mut proposal = Box::pin(Proposal::read(target, documents, flags, true)).await?;
    let path = format!(".spec.template.spec.containers[?(@.name==\"{CONTAINER}\")].image");
    let mut configs = json!([{"feedbackScrapeType": "Watch",
        "resourceIdentifier": {"group": "apps", "resource": "deployments", "namespace": "*", "name": "*"},
        "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "Image", "path": path}]}]}]);
    if !has_image {
        // Applying this would remove an image that an earlier set has left behind.
        configs[0]["updateStrategy"] = json!({"type": "ReadOnly"});
    }
    let template = &mut proposal.objects.set.spec.manifest_work_template;
    template.manifest_configs = from_value(configs).map_err(CommandError::usage)?;
    // Leaving the set must not delete a cluster's agent.
    let orphan = from_value(json!({"propagationPolicy": "Orphan"}));
    template.delete_option = orphan.map_err(CommandError::usage)?;
    Box::pin(write::check(target, &mut proposal)).await?;
    Box::pin(check_canary(target, &proposal.objects, false)).await?;
    Box::pin(write::write(target, &proposal)).await
}

/// Returns the one image that the set's clusters report.
async fn running_image(target: &Target) -> Result<String, CommandError> {
    let mut images = BTreeMap::new();
    let visit = |work: RawManifestWork| {
        let status = work
            .status
            .and_then(|it| serde_json::from_str::<Value>(it.get()).ok());
        let value = "/resourceStatus/manifests/0/statusFeedback/values/0/fieldValue/string";
        if let Some(image) = status.as_ref().and_then(|it| it.pointer(value)?.as_str()) {
            images.insert(
                image.to_owned(),
                work.metadata.namespace.unwrap_or_default(),
            );
        }
    };
    target.works(Detail::Status, visit).await?;
    match (images.pop_first(), images.pop_first()) {
        (Some((image, _)), None) => Ok(image),
        (Some((first, here)), Some((second, there))) => Err(target.refused(format_args!(
            "{here} runs {first} and {there} runs {second}, and a rollback has only one image; \
             select each group with -l, in a set of its own"
        ))),
        (None, _) => Err(target.refused("no agent has reported its image")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probation_is_whole_seconds_up_to_five_minutes() {
        let seconds = |text| probation(text).ok().map(|it| it.as_secs());
        assert_eq!(["1s", "5m"].map(seconds), [Some(1), Some(300)]);
        assert_eq!(["0s", "301s", "1500ms", "soon"].map(seconds), [None; 4]);
    }
}
