//! `muster apply`: from manifests, or from a tree of applications, to sets on the hub.

mod change;
mod print;
mod promotion;
#[cfg(test)]
mod tests;
mod tree;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::process;
use muster_ctl::target::Target;
use muster_ctl::value_parsers::duration;
use muster_fleet::release::MAX_MESSAGE_BYTES;
use muster_yaml::documents::Document;

use self::change::{Change, Manner};
use self::print::PrintArgs;
use self::promotion::PromotionArgs;
use super::confirm::Terminal;
use super::diff::{OtherAgents, Review, Scrutiny, TreeReview};
use super::interrupt::interruptible;
use super::proposal::{FileArgs, SetFlags};
use super::set::SetsArgs;
use super::tree::Tree;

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
    /// For a tree, also delete its sets whose folders are gone, as `muster delete` would.
    #[arg(long, conflicts_with = "name")]
    prune: bool,
    #[command(flatten)]
    print: PrintArgs,
    /// Delete the data that leaves the set, without asking. Otherwise a script keeps it. Also
    /// approves a change that drops most of the workloads or the data, or that leaves clusters.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    sets: SetsArgs,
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
        finish(match self.sets.name.clone() {
            Some(name) => self.run_for_set(name),
            None => self.run_for_tree(),
        })
    }

    fn manner(&self) -> Manner {
        Manner {
            yes: self.yes,
            waits: self.wait || self.wait_for_all,
            waits_for_all: self.wait_for_all,
            timeout: self.timeout,
            message: self.message.clone(),
        }
    }

    fn scrutiny(&self) -> Scrutiny<'static> {
        Scrutiny::new(self.timeout, Terminal::consent(self.yes))
    }

    fn run_for_set(self, name: String) -> Result<(), CommandError> {
        let documents = self.files.read()?;
        if self.print.is_asked() {
            let id = (self.sets.namespace_without_hub(), &*name);
            return self.print.set(id, documents, &self.flags);
        }
        process::block_on(Box::pin(self.apply(name, documents)))
    }

    fn run_for_tree(&self) -> Result<(), CommandError> {
        let tree = Tree::read(&self.files, &self.flags)?;
        if self.print.is_asked() {
            return (self.print).tree(&tree, self.sets.namespace_without_hub(), self.prune);
        }
        process::block_on(Box::pin(async {
            let access = self.sets.open().await?;
            if self.dry_run {
                let review = TreeReview::read(&tree, &access, self.prune, self.scrutiny());
                let outcome = Box::pin(review).await?.print(None).await?;
                return outcome.of_dry_run(self.files.names());
            }
            let loaded = Box::pin(tree.load(&access, self.prune)).await?;
            Box::pin(tree::apply(&access.client, loaded, &self.manner())).await
        }))
    }

    async fn apply(
        mut self,
        name: String,
        mut documents: Vec<Document>,
    ) -> Result<(), CommandError> {
        let access = self.sets.open().await?;
        let target = Target { access, name };
        if let Some(promoted) = Box::pin(self.promotion.read(&target, &mut self.flags)).await? {
            (self.message).get_or_insert_with(|| format!("promoted from {}", promoted.origin));
            documents = promoted.documents;
        }
        if self.dry_run {
            let scrutiny = self.scrutiny();
            let review = Review::of_manifests(&target, documents, &self.flags, &scrutiny);
            let outcome = Box::pin(review).await?.print(&target, None).await?;
            return outcome.of_dry_run(&target);
        }
        let manner = self.manner();
        let agents = OtherAgents::default();
        let checked = Change::check(target, documents, &self.flags, &manner, &agents);
        let mut change = Box::pin(checked).await?;
        Box::pin(change.ask(&manner, &[])).await?;
        let shipped = Box::pin(change.write()).await?;
        if manner.waits {
            // If the pipe is closed, the rollout's state decides about the exit code.
            interruptible(shipped.wait(&manner)).await
        } else {
            shipped.leave()
        }
    }
}
