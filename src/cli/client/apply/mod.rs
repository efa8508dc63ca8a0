//! `muster apply`: from rendered manifests to a set on the hub.

mod keys;
mod promotion;
#[cfg(test)]
mod tests;
pub(super) mod write;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::constants::REMOVAL_APPROVAL_ANNOTATION;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set::SetOptions;
use muster_contract::annotations::CONSENT_ANNOTATION;
use muster_contract::secrets::mask;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::output::{Format, print_line, print_objects};
use muster_ctl::target::Target;
use muster_ctl::value_parsers::duration;
use muster_ctl::{print, process};
use muster_fleet::application::{EarlierValues, conceal_part};
use muster_fleet::release::{Approval, MAX_MESSAGE_BYTES, Releases, shrinkage_approval};
use muster_fleet::replicaset::{FORMER_PLACEMENTS_ANNOTATION, UNCONFIRMED_ANNOTATION};
use muster_yaml::documents::Document;
use serde_json::json;

use self::promotion::PromotionArgs;
use self::write::Written;
use super::confirm::{Answer, Question};
use super::diff::{self, Plan};
use super::interrupt::interruptible;
use super::proposal::{FileArgs, Proposal, SetFlags};
use super::rollout::{self, OwnRelease, earlier_failure};
use super::set::SetArgs;

#[derive(Debug, Args)]
#[command(mut_arg("files", |it| it.required_unless_present("from")))]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct ApplyArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    promotion: PromotionArgs,
    #[command(flatten)]
    flags: SetFlags,
    /// Why this is shipped, such as a commit, for `muster rollout history`.
    #[arg(short, long, value_name = "TEXT", value_parser = message, conflicts_with = "output")]
    message: Option<String>,
    /// Follow the rollout, with the exit codes of `muster rollout status`.
    #[arg(long, conflicts_with_all = ["dry_run", "output"])]
    wait: bool,
    /// Like --wait, and also wait for the clusters that are offline or outside their maintenance window.
    #[arg(long, conflicts_with_all = ["dry_run", "output"])]
    wait_for_all: bool,
    /// How long --wait waits (default: forever), or --dry-run for the agents (default: 30s).
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    timeout: Option<Duration>,
    /// Show what would change in which cluster, and change nothing.
    #[arg(long, conflicts_with = "output")]
    dry_run: bool,
    /// Print the objects of a new set, for Flux or Argo CD. Needs no hub.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    /// With -o, print muster's fields as annotations, for a hub that has OCM's CRDs.
    #[arg(long, requires = "output")]
    as_annotations: bool,
    /// With -o, print the values of Secrets. Otherwise manifests with such values are refused.
    #[arg(long, requires = "output")]
    show_secrets: bool,
    /// Delete the data that leaves the set, without asking. Otherwise a script keeps it. Also
    /// approves a change that drops most of the workloads or the data, or that leaves clusters.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    set: SetArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("expected at most {MAX_MESSAGE_BYTES} bytes")]
struct LongMessage;

fn message(text: &str) -> Result<String, LongMessage> {
    if text.len() > MAX_MESSAGE_BYTES {
        return Err(LongMessage);
    }
    Ok(text.to_owned())
}

impl ApplyArgs {
    pub fn run(self) -> ExitCode {
        finish(self.files.read().and_then(|documents| match self.output {
            Some(format) => self.print(documents, format),
            None => process::block_on(Box::pin(self.apply(documents))),
        }))
    }

    fn print(&self, documents: Vec<Document>, format: Format) -> Result<(), CommandError> {
        let mut earlier = EarlierValues::default();
        earlier.are_doubtful = true;
        let proposal = Proposal::new(
            self.set.without_hub(),
            None,
            None,
            documents,
            &self.flags,
            None,
            &earlier,
        )?;
        let mut objects = proposal.objects;
        objects.prepare_for_git_ops();
        if self.as_annotations {
            let annotated = objects.annotate(&SetOptions::default());
            annotated.map_err(CommandError::usage)?;
        }
        let concealed = objects.parts.iter_mut().filter_map(conceal_part);
        objects.secrets.extend(concealed);
        let placements = objects.placements.iter().map(|it| json!(it));
        let parts = objects.parts.iter().map(|it| json!(it));
        let secrets = objects.secrets.iter().map(|it| json!(it));
        let all: Vec<_> = placements
            .chain(parts)
            .chain(secrets)
            .chain([json!(objects.set)])
            .collect();
        if !self.show_secrets && all.iter().any(|it| mask(&mut it.clone())) {
            return Err(CommandError::usage(
                "the output would have the values of Secrets; refer to Secrets on the hub with \
                 muster.dev/data-from, or pass --show-secrets and encrypt the output",
            ));
        }
        print_objects(all, format)
    }

    /// Approves a change that drops workloads or data after a yes, and otherwise says that it waits.
    async fn answer_brake(
        &self,
        target: &Target,
        proposal: &mut Proposal,
        generation: i64,
        yes: bool,
    ) {
        let old = proposal.existing.as_ref();
        let record = old.and_then(|it| Releases::read(it.metadata.annotations.as_ref()));
        let Some(record) = record else {
            return;
        };
        match record.shrinkage(&proposal.objects.essentials()) {
            Some(_) if yes => {
                let (user, time) = (
                    muster_ctl::steering::user::user(target).await,
                    format!("{:.0}", Timestamp::now()),
                );
                let approval = Approval {
                    template: &shrinkage_approval(generation),
                    signature: Some((&user, &time)),
                };
                let annotations = proposal.objects.set.annotations_mut();
                annotations.insert(REMOVAL_APPROVAL_ANNOTATION.to_owned(), approval.to_string());
            }
            Some(_) if !self.wait && !self.wait_for_all => proposal.announce_brake(),
            _ => {}
        }
    }

    async fn apply(mut self, mut documents: Vec<Document>) -> Result<(), CommandError> {
        let target = self.set.open().await?;
        if let Some(promoted) = Box::pin(self.promotion.read(&target, &mut self.flags)).await? {
            (self.message).get_or_insert_with(|| format!("promoted from {}", promoted.origin));
            documents = promoted.documents;
        }
        let mut proposal = Proposal::read(&target, documents, &self.flags, true).await?;
        proposal.message = self.message.take().filter(|it| !it.is_empty());
        let generation = write::check(&target, &mut proposal).await?;
        Box::pin(keys::check(&target, &proposal)).await?;
        let (old, takes_over) = (proposal.existing.as_ref(), self.flags.changes().take_over);
        Box::pin(diff::refuse_takeovers(
            &target,
            old,
            &proposal.objects,
            takes_over,
        ))
        .await?;
        if self.dry_run {
            proposal.announce_brake();
            let plan = Plan::read(&target, &proposal.objects, &[]).await?;
            return diff::show(&target, &plan, self.timeout).await;
        }
        if let Some(old) = &proposal.existing {
            let question = Question {
                target: &target,
                old,
                new: Some(&proposal.objects),
                yes: self.yes,
                generation,
                shrinkage: proposal.shrinkage(),
            };
            let Answer {
                consent,
                may_leave,
                may_shrink,
            } = Box::pin(question.ask()).await?;
            let placements = |set: &ManifestWorkReplicaSet| -> BTreeSet<String> {
                set.spec
                    .placement_refs
                    .iter()
                    .map(|it| it.name.clone())
                    .collect()
            };
            let is_other = !placements(old).is_subset(&placements(&proposal.objects.set));
            let annotations = proposal.objects.set.annotations_mut();
            annotations.extend(consent.map(|it| (CONSENT_ANNOTATION.to_owned(), it)));
            if is_other {
                // After a second slip, the way back is still the one from before the first.
                (annotations.entry(FORMER_PLACEMENTS_ANNOTATION.to_owned()))
                    .or_insert_with(|| Vec::from_iter(placements(old)).join(","));
            }
            if may_leave {
                annotations.remove(UNCONFIRMED_ANNOTATION);
            } else if is_other {
                annotations.insert(UNCONFIRMED_ANNOTATION.to_owned(), "true".to_owned());
            }
            self.answer_brake(&target, &mut proposal, generation, may_shrink)
                .await;
        }
        let Written { verb, set } = interruptible(write::write(&target, &proposal)).await?;
        let (size, works) = (proposal.size, proposal.objects.parts.len() + 1);
        let count = |n: usize, what| format!("{n} {what}{}", if n == 1 { "" } else { "s" });
        let (size, works) = (count(size, "object"), count(works, "work"));
        let printed = print_line(format_args!("{target} {verb}: {size} in {works}"));
        let (seen, number) = rollout::started(&target, &set).await;
        let printed = printed.and(number.map_or(Ok(()), |it| {
            print_line(format_args!("{target}: release {it}"))
        }));
        // An undone release gets its mark only now.
        let earlier = earlier_failure(if number.is_some() { &set } else { &seen });
        if !self.wait && !self.wait_for_all {
            earlier.into_iter().for_each(print::note);
            return printed;
        }
        // If the pipe is closed, the rollout's state decides about the exit code.
        let timeout = self.timeout.unwrap_or_default();
        let ended = rollout::wait(&target, OwnRelease::new(&set), timeout, self.wait_for_all);
        match (interruptible(ended).await, earlier) {
            (Err(CommandError::Incomplete(line)), Some(earlier)) => {
                Err(CommandError::Incomplete(format!("{line}; {earlier}")))
            }
            (ended, _) => ended,
        }
    }
}
