//! All that a diff says about one set: its objects, its rules, its rollout, and what would refuse it.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::constants::REMOVAL_APPROVAL_ANNOTATION;
use muster_api::placement::Placement;
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::output::{Format, document, print_line};
use muster_ctl::revisions::readable_history;
use muster_ctl::target::Target;
use muster_ctl::{fetch, print};
use muster_fleet::application::{Objects, RuleChange, changed_rules};
use muster_fleet::blueprint::template_id;
use muster_fleet::rehearsal::Timeline;
use muster_fleet::release::{Failure, shrinkage_approval};
use muster_fleet::replicaset::written_hash;
use muster_work::preview::Preview;
use muster_yaml::documents::Document;
use serde_json::{Value, json};

use super::blind;
use super::dry_runs::{self, REMOVALS_TIMEOUT, Scope};
use super::moves::Traffic;
use super::other_agents::OtherAgents;
use super::plan::Plan;
use super::refusals::{self, Means};
use super::rehearsal::Forecast;
use super::report::Report;
use super::successors::{self, Planned, Specs};
use crate::cli::client::proposal::{Proposal, SetFlags};

/// How long a command waits for dry runs, unless the user says that.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the same invocation of the real command would get a yes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consent {
    /// It has `--yes`.
    Given,
    /// It would ask on the terminal.
    Asked,
    /// It runs in a script.
    Absent,
}

/// How closely a review looks.
#[derive(Debug)]
pub(crate) struct Scrutiny<'a> {
    /// The clusters to compare. Empty means all.
    pub(super) clusters: &'a [String],
    pub(super) timeout: Duration,
    pub(super) consent: Consent,
    /// Whether it asks no cluster about a set that stays as it is.
    pub(super) skips_unchanged: bool,
    /// By `NAMESPACE/NAME`, the rollouts of the sets that change before this one.
    pub(super) timelines: BTreeMap<String, Timeline>,
    /// When all rehearsals begin, in whole seconds.
    pub(super) now: Timestamp,
    pub(super) agents: OtherAgents,
}

impl Scrutiny<'_> {
    pub(crate) fn new(timeout: Option<Duration>, consent: Consent) -> Self {
        let now = Timestamp::now();
        Self {
            clusters: &[],
            timeout: timeout.unwrap_or(DEFAULT_TIMEOUT),
            consent,
            skips_unchanged: false,
            timelines: BTreeMap::new(),
            now: Timestamp::from_second(now.as_second()).unwrap_or(now),
            agents: OtherAgents::default(),
        }
    }
}

/// What a review has found, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    NoChanges,
    Changes,
    Errors,
}

impl Outcome {
    /// Returns the result of `--dry-run`, for which changes are a success.
    pub(crate) fn of_dry_run(self, subject: impl fmt::Display) -> Result<(), CommandError> {
        match self {
            Self::Errors => Err(CommandError::Refused(format!(
                "{subject}: the dry run has errors"
            ))),
            Self::NoChanges | Self::Changes => Ok(()),
        }
    }
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct Review {
    /// `None` if the set stays as it is, and no cluster was asked.
    pub(super) report: Option<Report>,
    is_protected: bool,
    /// `None` for a set that a user has written, to which kubectl gives no consent.
    consent: Option<Consent>,
    /// Whether the set would leave clusters that it has.
    leaves_clusters: bool,
    /// What the change needs besides.
    notes: Vec<&'static str>,
    /// Whether the set would be created, or get other manifests.
    is_revised: bool,
    rules: Vec<RuleChange>,
    pub(super) forecast: Option<Forecast>,
    /// Why an apply would be refused.
    pub(super) refusal: Option<CommandError>,
    /// The specs that each cluster would get.
    pub(super) specs: Specs,
    /// It is read only for a tree.
    pub(super) traffic: Traffic,
    /// It is kept only for a tree.
    pub(super) planned: Option<Planned>,
}

impl Review {
    /// Reviews an apply of these manifests.
    pub(crate) async fn of_manifests(
        target: &Target,
        documents: Vec<Document>,
        flags: &SetFlags,
        scrutiny: &Scrutiny<'_>,
    ) -> Result<Self, CommandError> {
        let is_previewer = Box::pin(blind::is_previewer(target)).await;
        let mut proposal = Proposal::read(target, documents, flags, !is_previewer).await?;
        if scrutiny.consent != Consent::Given {
            proposal.announce_brake();
        }
        let means = Means {
            may_write: !is_previewer && blind::may(target, "patch", blind::SETS).await,
            may_ask: !is_previewer && !scrutiny.timeout.is_zero(),
        };
        let refusal = Box::pin(refusals::check(
            target,
            &mut proposal,
            means,
            &scrutiny.agents,
        ))
        .await;
        if scrutiny.consent == Consent::Given && proposal.shrinkage().is_some() {
            // The rehearsal passes the brake, as the apply would.
            let stored = (proposal.existing.as_ref()).and_then(|it| it.metadata.generation);
            let approval = shrinkage_approval(stored.unwrap_or_default() + 1);
            let annotations = proposal.objects.set.annotations_mut();
            annotations.insert(REMOVAL_APPROVAL_ANNOTATION.to_owned(), approval);
        }
        let (old, new) = (proposal.existing.as_ref(), &proposal.objects);
        match Box::pin(Self::read(target, old, new, is_previewer, scrutiny)).await {
            Ok(review) => Ok(Self {
                refusal: refusal.err(),
                planned: scrutiny.skips_unchanged.then(|| Planned::new(target, new)),
                ..review
            }),
            Err(error) => Err(refusal.err().unwrap_or(error)),
        }
    }

    /// Reviews a set that a user has written.
    pub(super) async fn of_set(
        target: &Target,
        new: &Objects,
        scrutiny: &Scrutiny<'_>,
    ) -> Result<Self, CommandError> {
        let is_previewer = Box::pin(blind::is_previewer(target)).await;
        let old = fetch::get(&target.sets(), &target.name).await;
        let old = old.map_err(|source| target.failed("read", source))?;
        let review = Self::read(target, old.as_ref(), new, is_previewer, scrutiny);
        let mut review = Box::pin(review).await?;
        review.consent = None;
        Ok(review)
    }

    /// Reviews a plan, without a rollout.
    pub(crate) async fn of_plan(
        target: &Target,
        plan: &Plan,
        scrutiny: &Scrutiny<'_>,
    ) -> Result<Self, CommandError> {
        let previews = preview(target, plan, Scope::All, scrutiny.timeout).await?;
        Ok(Self {
            report: Some(Report::new(previews)),
            is_protected: plan.is_protected,
            consent: Some(scrutiny.consent),
            ..Self::default()
        })
    }

    async fn read(
        target: &Target,
        old: Option<&ManifestWorkReplicaSet>,
        new: &Objects,
        is_previewer: bool,
        scrutiny: &Scrutiny<'_>,
    ) -> Result<Self, CommandError> {
        let mut rules = Vec::new();
        if let Some(old) = old {
            let before = placements(target, old, &[]).await?;
            let after = placements(target, &new.set, &new.placements).await?;
            rules = changed_rules((old, &before), (&new.set, &after));
            note_failure(target, old, new);
        }
        let is_revised = old.is_none_or(|it| written_hash(it).ok() != written_hash(&new.set).ok());
        if scrutiny.skips_unchanged && !is_revised && rules.is_empty() {
            if is_previewer && !new.secrets.is_empty() {
                print::note(format_args!(
                    "{target}: its Secrets are not compared, because you may not read Secrets"
                ));
            }
            return Ok(Self::default());
        }
        let plan = if is_previewer {
            Box::pin(blind::plan(target, new, scrutiny.clusters)).await?
        } else {
            Plan::read(target, new, scrutiny.clusters).await?
        };
        let mut review = Self::of_plan(target, &plan, scrutiny).await?;
        if is_revised || !rules.is_empty() {
            let forecast =
                Forecast::read(target, old, new, &plan, &scrutiny.timelines, scrutiny.now);
            match Box::pin(forecast).await {
                Ok(forecast) => review.forecast = forecast,
                Err(error) => print::note(format_args!("{target}: no rehearsal: {error}")),
            }
        }
        // Only the clusters can tell what a hand-written set means, with the defaults that it leaves out.
        review.is_revised = is_revised && scrutiny.skips_unchanged;
        if review.is_revised {
            review.traffic = Box::pin(Traffic::read(target, old, new)).await?;
        }
        review.rules = rules;
        review.leaves_clusters = !plan.left().is_empty() && !plan.is_move();
        review.specs = plan
            .clusters
            .into_iter()
            .map(|it| (it.0, it.1.new))
            .collect();
        Ok(review)
    }

    pub(super) fn outcome(&self) -> Outcome {
        if self.refusal.is_some() || self.report.iter().any(Report::has_errors) {
            Outcome::Errors
        } else if self.has_changes() {
            Outcome::Changes
        } else {
            Outcome::NoChanges
        }
    }

    fn has_changes(&self) -> bool {
        self.is_revised || !self.rules.is_empty() || self.report.iter().any(Report::has_changes)
    }

    pub(super) async fn as_json(&self, target: &Target) -> Value {
        let mut all = (self.report.as_ref()).map_or_else(|| json!({"diffs": []}), Report::as_json);
        all["hasChanges"] = self.has_changes().into();
        all["rules"] = json!(self.rules);
        all["rehearsal"] = json!(self.forecast.as_ref().map(|it| &it.rehearsal));
        all["refusal"] = json!(self.refusal.as_ref().map(ToString::to_string));
        if let Ok(set) = target.get().await {
            all["history"] = Box::pin(readable_history(target, &set)).await.into();
        }
        all
    }

    /// Shows the data as kept if nobody would agree to delete it. This comes after the corrections by
    /// other sets, which look at that data.
    pub(super) fn follow_consent(&mut self, target: &Target) {
        if self.leaves_clusters && self.consent == Some(Consent::Absent) {
            self.notes.push(
                "without --yes, a removal by another selection waits for muster rollout approve --removal",
            );
        }
        let Some(report) = &mut self.report else {
            return;
        };
        if !self.is_protected || !report.deletes_data() {
            return;
        }
        match (self.consent, report.has_unprotected_data()) {
            (Some(Consent::Given), _) => {}
            (Some(Consent::Asked), false) => {
                (self.notes)
                    .push("data among these objects is deleted only after a yes, or with --yes");
            }
            (Some(Consent::Asked), true) => {
                (self.notes).push("some agents cannot keep data, so this change needs a yes");
            }
            (Some(Consent::Absent), false) => {
                report.keep_data();
                (self.notes).push("the data that leaves the set is kept; --yes would delete it");
            }
            (Some(Consent::Absent), true) => {
                let problem = "some agents cannot keep this data; add --yes to delete it, or replace \
                               those agents with muster's";
                self.refusal.get_or_insert_with(|| target.refused(problem));
            }
            (None, false) => report.keep_data(),
            (None, true) => self
                .notes
                .push("some agents cannot keep data, and would delete it"),
        }
    }

    /// Says what the change needs besides, on standard error.
    pub(super) fn note(&self) {
        self.notes.iter().for_each(print::note);
    }

    pub(super) const fn refusal(&self) -> Option<&CommandError> {
        self.refusal.as_ref()
    }

    /// Prints the review of a command about one set. Fails with the refusal, if there is one.
    pub(crate) async fn print(
        mut self,
        target: &Target,
        format: Option<Format>,
    ) -> Result<Outcome, CommandError> {
        self.follow_consent(target);
        let text = match format {
            Some(format) => document(&self.as_json(target).await, "the diff", format.into())?,
            None => self.to_string(),
        };
        print_for_any_reader(&text)?;
        self.note();
        let outcome = self.outcome();
        self.refusal.map_or(Ok(outcome), Err)
    }
}

impl fmt::Display for Review {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.report {
            Some(report) => report.fmt(f)?,
            None => f.write_str("no changes")?,
        }
        if !self.rules.is_empty() {
            f.write_str("\n\nchanged rules:")?;
        }
        for RuleChange {
            rule,
            removed,
            added,
        } in &self.rules
        {
            (removed.iter()).try_for_each(|it| write!(f, "\n  - {rule}: {it}"))?;
            (added.iter()).try_for_each(|it| write!(f, "\n  + {rule}: {it}"))?;
        }
        (self.forecast.iter()).try_for_each(|it| write!(f, "\n\n{it}"))
    }
}

/// A reader that stops early changes no exit code.
pub(super) fn print_for_any_reader(text: &str) -> Result<(), CommandError> {
    match print_line(text) {
        Err(CommandError::Print(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        printed => printed,
    }
}

/// Returns the placements that a set refers to: from `own`, or else from the hub.
async fn placements(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    own: &[Placement],
) -> Result<Vec<Placement>, CommandError> {
    let mut all = Vec::new();
    for name in set.spec.placement_refs.iter().map(|it| &it.name) {
        all.extend(match own.iter().find(|it| it.name_any() == *name) {
            Some(own) => Some(own.clone()),
            None => (fetch::get(&target.api(), name).await)
                .map_err(failed_to(format!("read placement {name}")))?,
        });
    }
    Ok(all)
}

/// Says so if the hub would not release these manifests, because they have failed.
fn note_failure(target: &Target, old: &ManifestWorkReplicaSet, new: &Objects) {
    let failure = Failure::read(old.metadata.annotations.as_ref());
    let revision = target.revision(&new.set).map(|it| template_id(&it));
    if failure
        .zip(revision.ok())
        .is_some_and(|(it, revision)| it.template == revision)
    {
        print::note(format_args!(
            "{target}: these manifests have failed or were aborted, so an apply changes no cluster; \
             the diff is that of muster rollout retry"
        ));
    }
}

/// Returns what becomes of the objects that leave, for the clusters where they may be data.
pub(crate) async fn removals(
    target: &Target,
    plan: &Plan,
    planned: &[Planned],
) -> Result<BTreeMap<String, Preview>, CommandError> {
    let mut previews = preview(target, plan, Scope::Data, REMOVALS_TIMEOUT).await?;
    Box::pin(successors::keep_planned(target, &mut previews, planned)).await;
    Ok(previews)
}

async fn preview(
    target: &Target,
    plan: &Plan,
    scope: Scope,
    timeout: Duration,
) -> Result<BTreeMap<String, Preview>, CommandError> {
    let mut previews = dry_runs::preview(target, plan, scope, timeout).await?;
    Box::pin(successors::keep_wanted(target, &mut previews)).await;
    Ok(previews)
}
