//! The steps of an apply for one set: check, ask, write and wait.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::constants::REMOVAL_APPROVAL_ANNOTATION;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::annotations::CONSENT_ANNOTATION;
use muster_ctl::error::CommandError;
use muster_ctl::output::print_line;
use muster_ctl::print;
use muster_ctl::steering::user::user;
use muster_ctl::target::Target;
use muster_fleet::release::{Approval, Releases, shrinkage_approval};
use muster_fleet::replicaset::{FORMER_PLACEMENTS_ANNOTATION, UNCONFIRMED_ANNOTATION};
use muster_yaml::documents::Document;

use crate::cli::client::confirm::{Answer, Question};
use crate::cli::client::diff::moves::Traffic;
use crate::cli::client::diff::refusals::{self, Means};
use crate::cli::client::diff::{OtherAgents, Planned};
use crate::cli::client::interrupt::interruptible;
use crate::cli::client::proposal::write::{self, Written};
use crate::cli::client::proposal::{Proposal, SetFlags};
use crate::cli::client::rollout::{self, OwnRelease, earlier_failure};

/// The flags that are about the command, and not about a set.
pub(super) struct Manner {
    pub(super) yes: bool,
    pub(super) waits: bool,
    pub(super) waits_for_all: bool,
    pub(super) timeout: Option<Duration>,
    pub(super) message: Option<String>,
}

/// A change that nothing has refused.
pub(super) struct Change {
    pub(super) target: Target,
    proposal: Proposal,
    /// The one that the set has after the write.
    generation: i64,
}

impl Change {
    pub(super) async fn check(
        target: Target,
        documents: Vec<Document>,
        flags: &SetFlags,
        manner: &Manner,
        agents: &OtherAgents,
    ) -> Result<Self, CommandError> {
        let mut proposal = Proposal::read(&target, documents, flags, true).await?;
        proposal.message = manner.message.clone().filter(|it| !it.is_empty());
        let checked = refusals::check(&target, &mut proposal, Means::ALL, agents);
        let generation = Box::pin(checked).await?;
        Ok(Self {
            target,
            proposal,
            generation,
        })
    }

    /// Returns whether the hub has the set as it is.
    pub(super) const fn is_stored(&self) -> bool {
        self.proposal.is_stored
    }

    pub(super) async fn traffic(&self) -> Result<Traffic, CommandError> {
        let (old, new) = (self.proposal.existing.as_ref(), &self.proposal.objects);
        if self.is_stored() {
            return Ok(Traffic::default());
        }
        Traffic::read(&self.target, old, new).await
    }

    pub(super) fn planned(&self) -> Planned {
        Planned::new(&self.target, &self.proposal.objects)
    }

    /// Lists what the change would remove, and gives the set what the user agrees to.
    pub(super) async fn ask(
        &mut self,
        manner: &Manner,
        planned: &[Planned],
    ) -> Result<(), CommandError> {
        let proposal = &mut self.proposal;
        let Some(old) = &proposal.existing else {
            return Ok(());
        };
        let question = Question {
            target: &self.target,
            old,
            new: Some(&proposal.objects),
            yes: manner.yes,
            generation: self.generation,
            shrinkage: proposal.shrinkage(),
            planned,
        };
        let Answer {
            consent,
            may_leave,
            may_shrink,
        } = Box::pin(question.ask()).await?;
        let placements = |set: &ManifestWorkReplicaSet| -> BTreeSet<String> {
            let references = set.spec.placement_refs.iter();
            references.map(|it| it.name.clone()).collect()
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
        self.answer_brake(may_shrink, manner).await;
        Ok(())
    }

    /// Approves a change that drops workloads or data after a yes, and otherwise says that it waits.
    async fn answer_brake(&mut self, yes: bool, manner: &Manner) {
        let proposal = &mut self.proposal;
        let old = proposal.existing.as_ref();
        let record = old.and_then(|it| Releases::read(it.metadata.annotations.as_ref()));
        match record.and_then(|it| it.shrinkage(&proposal.objects.essentials())) {
            Some(_) if yes => {
                let (user, time) = (user(&self.target).await, format!("{:.0}", Timestamp::now()));
                let approval = Approval {
                    template: &shrinkage_approval(self.generation),
                    signature: Some((&user, &time)),
                };
                let annotations = proposal.objects.set.annotations_mut();
                annotations.insert(REMOVAL_APPROVAL_ANNOTATION.to_owned(), approval.to_string());
            }
            Some(_) if !manner.waits => proposal.announce_brake(),
            _ => {}
        }
    }

    /// Writes the set, and prints what has become of it.
    pub(super) async fn write(self) -> Result<Shipped, CommandError> {
        let Self {
            target, proposal, ..
        } = self;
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
        let earlier_failure = earlier_failure(if number.is_some() { &set } else { &seen });
        Ok(Shipped {
            target,
            set,
            printed,
            earlier_failure,
        })
    }
}

/// A change that the hub has.
pub(super) struct Shipped {
    pub(super) target: Target,
    /// The set as it was written.
    set: ManifestWorkReplicaSet,
    printed: Result<(), CommandError>,
    earlier_failure: Option<String>,
}

impl Shipped {
    /// Ends a command that does not wait.
    pub(super) fn leave(self) -> Result<(), CommandError> {
        self.earlier_failure.into_iter().for_each(print::note);
        self.printed
    }

    /// Follows the rollout.
    pub(super) async fn wait(&self, manner: &Manner) -> Result<(), CommandError> {
        let (release, timeout) = (
            OwnRelease::new(&self.set),
            manner.timeout.unwrap_or_default(),
        );
        let ended = rollout::wait(&self.target, release, timeout, manner.waits_for_all);
        match (Box::pin(ended).await, &self.earlier_failure) {
            (Err(CommandError::Incomplete(line)), Some(earlier)) => {
                Err(CommandError::Incomplete(format!("{line}; {earlier}")))
            }
            (ended, _) => ended,
        }
    }
}
