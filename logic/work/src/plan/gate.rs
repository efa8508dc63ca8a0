//! Everything that stands between a step and a cluster: [`admit`].

use jiff::Timestamp;
use serde_json::Value;

use super::step::Step;
use crate::data_kinds::{BUILT_IN, DataKinds};
use crate::executor::{Rights, Verb};
use crate::ownership::references_of;
use crate::protection::Policy;

/// What limits the writes of an application.
#[derive(Debug, Clone, Copy)]
pub struct Limits<'a> {
    /// Whose rights count besides the agent's.
    pub rights: &'a Rights,
    /// Whether its data is protected.
    pub policy: Policy<'a>,
    /// Which custom resources are data.
    pub kinds: &'a DataKinds,
    /// The end of its freeze, while it is frozen.
    pub frozen_until: Option<Timestamp>,
    /// Whether its spec is the one that a restore of the hub has brought back.
    pub is_restored: bool,
    /// Whether nothing may take effect.
    pub is_dry_run: bool,
}

impl<'a> Limits<'a> {
    /// Returns the limits of a removal that someone has ordered, which no freeze holds up.
    pub const fn new(rights: &'a Rights, policy: Policy<'a>) -> Self {
        Self {
            rights,
            policy,
            kinds: &BUILT_IN,
            frozen_until: None,
            is_restored: false,
            is_dry_run: false,
        }
    }

    /// Returns whether steps can take effect. Otherwise an application's objects are only compared with
    /// their manifests.
    pub const fn lets_write(&self) -> bool {
        self.frozen_until.is_none() && !self.is_dry_run
    }
}

/// How a step passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Passage {
    /// It is sent, unless its [risk](super::risk) forbids that.
    Send,
    /// It is sent as a dry run.
    DryRun,
    /// It is not sent, because it would take effect.
    Skip,
}

/// Why a step does not pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The executor lacks this verb.
    Denied(Verb),
    /// The application is frozen until this time.
    Frozen(Timestamp),
    /// The decision to delete was about another object.
    Undecided,
}

/// Returns the verbs that an executor needs for a step on this object.
pub fn verbs(step: &Step, live: Option<&Value>) -> &'static [Verb] {
    let has_owner = |uid| live.is_some_and(|it| references_of(it).iter().any(|it| it.uid == uid));
    match step {
        Step::Create(write) if write.manager.is_some() => &[Verb::Create, Verb::Patch],
        Step::Create(_) | Step::Try(_) => &[Verb::Create],
        Step::Update(write) if write.manager.is_none() => &[Verb::Update],
        Step::Delete(_) => &[Verb::Delete],
        // Needs no right: if the owner reference stayed, the garbage collector would delete the object.
        Step::Release { record, .. } if has_owner(record.as_str()) => &[],
        Step::Update(_)
        | Step::Annotate(_)
        | Step::Own(_)
        | Step::LetGo(_)
        | Step::Withdraw(_)
        | Step::Release { .. } => &[Verb::Patch],
    }
}

/// Decides whether a step on `live` is carried out. `granted` are the executor's verbs on the object.
///
/// # Errors
///
/// Fails if the freeze, the executor's rights or the protection of data forbid the step.
pub fn admit(
    step: &Step,
    live: Option<&Value>,
    limits: Limits<'_>,
    granted: &[Verb],
) -> Result<Passage, Refusal> {
    // A freeze still lets a Job's finalizer go. Otherwise nobody could delete a Job during a freeze.
    if let (Some(end), false) = (limits.frozen_until, matches!(step, Step::LetGo(_))) {
        return Err(Refusal::Frozen(end));
    }
    let is_missing = |verb: &&Verb| match limits.rights {
        Rights::Agent => false,
        Rights::Executor(_) => !granted.contains(verb),
        Rights::Nothing => true,
    };
    if let Some(verb) = verbs(step, live).iter().find(is_missing) {
        return Err(Refusal::Denied(*verb));
    }
    Ok(match (step, live) {
        (Step::Delete(permit), _) if !live.is_some_and(|it| permit.covers(it)) => {
            return Err(Refusal::Undecided);
        }
        (Step::Try(_), _) => Passage::DryRun,
        (Step::Create(_) | Step::Update(_), _) if limits.is_dry_run => Passage::DryRun,
        _ if limits.is_dry_run => Passage::Skip,
        _ => Passage::Send,
    })
}
