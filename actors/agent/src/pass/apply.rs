//! Applies one manifest and returns the live object.

use std::sync::Arc;

use muster_api::conditions as read;
use muster_api::constants::MANIFEST_COMPLETE;
use muster_api::work::UpdateStrategyType;
use muster_core::apply::server_side::{
    IgnoreFieldsError, Intent, IntentError, IntentPlan, LastIntent, add_owner,
    conflicts_only_with_own_updates, require_uid, take_over_updates,
};
use muster_core::apply::{self, Desired, History, LastApplied, UpdatePlan, plan_update};
use muster_core::condition_rules::RulePlan;
use muster_core::conditions::ApplyFailure;
use muster_core::executor::ExecutorError;
use muster_core::manifest::{DuplicateManifest, ManifestError};
use muster_core::ownership::OwnerChange;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::client::calls::ApiError;
use crate::client::rest_mapper::MapError;
use crate::client::spoke::{Spoke, Target};
use crate::metrics::{self, Write};
use crate::pass::evaluation::{blocking, derive_conditions};

/// Maximum number of attempts on conflicts. Upstream allows as many for a whole pass.
const CONFLICT_TRIES: usize = 4;

/// Why a manifest was not applied. The texts are what users read in the manifest's condition.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    /// The manifest is not an object or has no valid name.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// The manifest contradicts itself.
    #[error(transparent)]
    Prepare(#[from] apply::ApplyError),
    /// The kind could not be resolved.
    #[error(transparent)]
    Map(#[from] MapError),
    /// The cluster refused, or did not answer.
    #[error("{0}")]
    Api(#[from] ApiError),
    /// The work could not be recorded on the cluster, without which nothing is applied.
    #[error("failed to record the work as AppliedManifestWork {name}: {source}")]
    Record {
        /// Name of the record.
        name: String,
        /// The cause.
        #[source]
        source: ApiError,
    },
    /// Objects of the kind need a namespace.
    #[error("metadata.namespace: Required value: objects of kind {0} have a namespace")]
    NoNamespace(String),
    /// Another manifest of the work is for the same object.
    #[error(transparent)]
    Duplicate(#[from] DuplicateManifest),
    /// An unknown update strategy. Falling back to another could overwrite what the user wants to
    /// keep.
    #[error("the update strategy {0} is not supported by this version of the agent")]
    Strategy(String),
    /// Settings of server-side apply that cannot be used.
    #[error(transparent)]
    ServerSide(#[from] IntentError),
    /// The fields to ignore cannot be found.
    #[error(transparent)]
    IgnoreFields(#[from] IgnoreFieldsError),
    /// The object belongs to someone else.
    #[error(transparent)]
    Adoption(#[from] muster_core::adoption::Refusal),
    /// The executor is invalid.
    #[error(transparent)]
    Executor(#[from] ExecutorError),
    /// The executor lacks a permission; see [`muster_core::executor::denial_message`].
    #[error("{0}")]
    Denied(String),
    /// The access review failed, so nothing is applied.
    #[error("failed to ask what the executor may do: {0}")]
    Review(#[source] ApiError),
}

impl ApplyError {
    /// Returns the category that determines the condition's reason.
    pub(crate) const fn failure(&self) -> ApplyFailure {
        match self {
            Self::IgnoreFields(_) => ApplyFailure::IgnoreFields,
            _ => ApplyFailure::Apply,
        }
    }

    /// The failed request, if it was one.
    pub(crate) const fn request(&self) -> Option<&ApiError> {
        match self {
            Self::Api(error)
            | Self::Review(error)
            | Self::Record { source: error, .. }
            | Self::Map(MapError::Discovery { source: error, .. }) => Some(error),
            _ => None,
        }
    }
}

/// How an object is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strategy {
    Update,
    CreateOnly,
    ServerSideApply,
    ReadOnly,
}

impl TryFrom<&UpdateStrategyType> for Strategy {
    type Error = ApplyError;

    fn try_from(strategy: &UpdateStrategyType) -> Result<Self, ApplyError> {
        match strategy {
            UpdateStrategyType::Update => Ok(Self::Update),
            UpdateStrategyType::CreateOnly => Ok(Self::CreateOnly),
            UpdateStrategyType::ReadOnly => Ok(Self::ReadOnly),
            UpdateStrategyType::ServerSideApply => Ok(Self::ServerSideApply),
            UpdateStrategyType::Unrecognized(name) => Err(ApplyError::Strategy(name.clone())),
        }
    }
}

/// A manifest, prepared for its update strategy.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// By Update.
    Update(Desired),
    /// By CreateOnly.
    CreateOnly(Desired),
    /// By server-side apply.
    ServerSideApply(Arc<Intent>),
}

impl Wanted {
    pub(crate) const fn strategy(&self) -> Strategy {
        match self {
            Self::Update(_) => Strategy::Update,
            Self::CreateOnly(_) => Strategy::CreateOnly,
            Self::ServerSideApply(_) => Strategy::ServerSideApply,
        }
    }
}

/// The state to keep after an apply.
#[derive(Debug)]
pub(crate) enum Last {
    /// By Update.
    Update(LastApplied),
    /// By server-side apply.
    ServerSideApply(LastIntent),
}

impl Last {
    /// Returns the state if it is from an update.
    pub(crate) const fn update(&self) -> Option<&LastApplied> {
        match self {
            Self::Update(last) => Some(last),
            Self::ServerSideApply(_) => None,
        }
    }

    /// Returns the state if it is from a server-side apply.
    pub(crate) const fn intent(&self) -> Option<&LastIntent> {
        match self {
            Self::Update(_) => None,
            Self::ServerSideApply(last) => Some(last),
        }
    }
}

/// The live object after an apply, and the state to keep.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) live: Value,
    pub(crate) last: Option<Last>,
}

/// Decides when an object is complete and must no longer be written.
#[derive(Debug, Default)]
pub(crate) struct Completion {
    /// The completion rules and the work's generation, if there are any.
    pub(crate) rules: Option<(RulePlan, i64)>,
}

impl Completion {
    /// Returns whether the object is complete. It checks the state that a write would replace,
    /// because the write could undo the completion.
    async fn is_reached(&self, live: Option<&Value>) -> bool {
        let (Some((rules, generation)), Some(live)) = (&self.rules, live) else {
            return false;
        };
        let derived = derive_conditions(rules.clone(), live.clone(), *generation).await;
        derived.is_some_and(|derived| read::is_true(&derived, MANIFEST_COMPLETE))
    }
}

/// Creates an object that probably does not exist, without reading it first. Returns `None` if it
/// has to be applied as usual.
pub(crate) async fn create_new(
    spoke: &Spoke,
    target: Target<'_>,
    wanted: &Wanted,
    owner: &OwnerChange,
) -> Result<Option<Applied>, ApiError> {
    let (Wanted::Update(desired) | Wanted::CreateOnly(desired)) = wanted else {
        return Ok(None);
    };
    match update(spoke, target, desired, None, owner, History::Unapplied).await {
        Ok(live) => {
            let is_update = wanted.strategy() == Strategy::Update;
            let last = is_update.then(|| Last::Update(desired.applied(&live)));
            Ok(Some(Applied { live, last }))
        }
        Err(error) if error.is_already_exists() => Ok(None),
        Err(error) if error.is_unreachable() || error.retry_after().is_some() => Err(error),
        // Authorization, quotas and validation reject a create before the name is checked.
        Err(error) => match spoke.get::<IgnoredAny>(target).await? {
            Some(_) => Ok(None),
            None => Err(error),
        },
    }
}

/// Applies a manifest. After a conflict, it reads the object again and retries.
pub(crate) async fn apply(
    spoke: &Spoke,
    target: Target<'_>,
    strategy: Strategy,
    desired: &Desired,
    owner: &OwnerChange,
    history: History<'_>,
    completion: &Completion,
) -> Result<Applied, ApiError> {
    let attempt = |live| async move {
        let live = match (strategy, live) {
            (Strategy::Update, live) => update(spoke, target, desired, live, owner, history).await,
            (_, Some(live)) => own(spoke, target, live, owner).await,
            // Update and CreateOnly create the same object.
            (_, None) => update(spoke, target, desired, None, owner, history).await,
        }?;
        let last = (strategy == Strategy::Update).then(|| Last::Update(desired.applied(&live)));
        Ok(Applied { live, last })
    };
    let is_stale = |error: &ApiError| error.is_conflict() || error.is_already_exists();
    read_and_apply(spoke, target, completion, attempt, is_stale).await
}

/// Passes the live object to `attempt`, unless it is complete. Starts over if another writer was
/// faster, which `is_stale` tells from the error.
async fn read_and_apply<E: From<ApiError>, F: Future<Output = Result<Applied, E>>>(
    spoke: &Spoke,
    target: Target<'_>,
    completion: &Completion,
    mut attempt: impl FnMut(Option<Value>) -> F,
    is_stale: fn(&E) -> bool,
) -> Result<Applied, E> {
    let mut tries = CONFLICT_TRIES;
    loop {
        tries -= 1;
        let live: Option<Value> = spoke.get(target).await?;
        if completion.is_reached(live.as_ref()).await {
            let live = live.unwrap_or_default();
            return Ok(Applied { live, last: None });
        }
        match attempt(live).await {
            Err(error) if is_stale(&error) && tries > 0 => {}
            result => return result,
        }
    }
}

async fn update(
    spoke: &Spoke,
    target: Target<'_>,
    desired: &Desired,
    live: Option<Value>,
    owner: &OwnerChange,
    history: History<'_>,
) -> Result<Value, ApiError> {
    match (plan_update(desired, live.as_ref(), owner, history), live) {
        (UpdatePlan::Create(object), _) => {
            let created = spoke.create(target, &object).await?;
            metrics::applied(Write::Create);
            Ok(created)
        }
        (UpdatePlan::Replace(object), _) => {
            let replaced = spoke.replace(target, &object).await?;
            metrics::applied(Write::Update);
            Ok(replaced)
        }
        (UpdatePlan::Recreate(object), live) => {
            // If a finalizer holds the old object, this fails and a later pass retries.
            let uid = live
                .as_ref()
                .and_then(|live| live["metadata"]["uid"].as_str());
            spoke.delete(target, uid.unwrap_or_default(), None).await?;
            let created = spoke.create(target, &object).await?;
            metrics::applied(Write::Update);
            Ok(created)
        }
        (UpdatePlan::Unchanged, live) => {
            metrics::applied(Write::None);
            Ok(live.unwrap_or_default())
        }
    }
}

/// Runs a server-side apply. A conflict with another manager is not retried.
///
/// Fields from the agent's earlier updates are taken over before every apply. With `first_pass`,
/// they are taken over even if the applied fields already match, because another strategy may have
/// added fields in the meantime.
pub(crate) async fn apply_on_server(
    spoke: &Spoke,
    target: Target<'_>,
    intent: &Arc<Intent>,
    owner: &OwnerChange,
    mut last: Option<LastIntent>,
    first_pass: bool,
    completion: &Completion,
) -> Result<Applied, ApplyError> {
    let attempt = |live| apply_intent(spoke, target, intent, live, owner, last.take(), first_pass);
    let is_stale = |error: &_| matches!(error, ApplyError::Api(error) if error.is_uid_mismatch());
    read_and_apply(spoke, target, completion, attempt, is_stale).await
}

/// Makes one attempt of [`apply_on_server`], for the object as it was read.
async fn apply_intent(
    spoke: &Spoke,
    target: Target<'_>,
    intent: &Arc<Intent>,
    live: Option<Value>,
    owner: &OwnerChange,
    last: Option<LastIntent>,
    first_pass: bool,
) -> Result<Applied, ApplyError> {
    let (mut live, mut plan) = planned(intent, live, last).await;
    let mut taken_over = false;
    let mut tries = CONFLICT_TRIES;
    while let (Ok(next), Some(object)) = (&plan, &live)
        && (first_pass || matches!(next, IntentPlan::Apply(_)))
        && tries > 0
        && let Some(patch) =
            takeover_patch(object, intent).or_else(|| release_patch(object, intent, owner))
    {
        tries -= 1;
        let current = match spoke.merge::<Value>(target, &patch).await {
            Ok(patched) => {
                taken_over = true;
                Some(patched)
            }
            Err(error) if error.is_conflict() && tries > 0 => spoke.get(target).await?,
            Err(error) => return Err(error.into()),
        };
        (live, plan) = planned(intent, current, None).await;
    }
    let (mut live, mut wrote) = match (plan?, live) {
        (IntentPlan::Unchanged, live) => {
            let wrote = if taken_over {
                Write::Update
            } else {
                Write::None
            };
            (live.unwrap_or_default(), wrote)
        }
        (IntentPlan::Apply(mut object), live) => {
            match &live {
                None => add_owner(&mut object, owner),
                Some(live) => require_uid(&mut object, live),
            }
            let write = live.map_or(Write::Create, |_| Write::Update);
            let applied = spoke
                .apply(target, &object, intent.manager(), intent.force())
                .await;
            let applied = match applied {
                Err(error) if conflicts_only_with_own_updates(intent.manager(), error.causes()) => {
                    spoke.apply(target, &object, intent.manager(), true).await?
                }
                applied => applied?,
            };
            (applied, write)
        }
    };
    let mut tries = CONFLICT_TRIES;
    while let Some(patch) =
        owner_patch(&live, owner).or_else(|| release_patch(&live, intent, owner))
    {
        tries -= 1;
        match spoke.merge(target, &patch).await {
            Ok(patched) => {
                live = patched;
                if wrote == Write::None {
                    wrote = Write::Update;
                }
                break;
            }
            // Another writer was faster, and the owner references may have changed.
            Err(error) if error.is_conflict() && tries > 0 => {
                live = spoke.get(target).await?.ok_or(error)?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    metrics::applied(wrote);
    let last = Some(Last::ServerSideApply(intent.applied(&live)));
    Ok(Applied { live, last })
}

/// The patch that makes the agent's former updates part of what it applies; `None` if there are none.
fn takeover_patch(live: &Value, intent: &Intent) -> Option<Value> {
    let fields = take_over_updates(live, intent.manager())?;
    Some(metadata_patch(live, "managedFields", &fields))
}

/// The patch that keeps the next apply from removing the owner reference, if it would.
fn release_patch(live: &Value, intent: &Intent, owner: &OwnerChange) -> Option<Value> {
    let fields = intent.release_owner(live, owner)?;
    Some(metadata_patch(live, "managedFields", &fields))
}

/// Replaces a whole list in the metadata, and therefore holds only for the object as it was read.
fn metadata_patch(live: &Value, field: &str, list: &impl Serialize) -> Value {
    let metadata = &live["metadata"];
    json!({"metadata": {
        "uid": metadata["uid"],
        "resourceVersion": metadata["resourceVersion"],
        field: list,
    }})
}

/// Plans the request, on a blocking thread if that may be slow.
pub(crate) async fn planned(
    intent: &Arc<Intent>,
    live: Option<Value>,
    last: Option<LastIntent>,
) -> (Option<Value>, Result<IntentPlan, IgnoreFieldsError>) {
    let (is_costly, intent) = (intent.is_costly(), Arc::clone(intent));
    let plan = move || {
        let plan = intent.plan(live.as_ref(), last.as_ref());
        (live, plan)
    };
    if is_costly {
        blocking(plan).await
    } else {
        plan()
    }
}

/// Corrects only the owner reference of a live object.
async fn own(
    spoke: &Spoke,
    target: Target<'_>,
    live: Value,
    owner: &OwnerChange,
) -> Result<Value, ApiError> {
    let Some(patch) = owner_patch(&live, owner) else {
        metrics::applied(Write::None);
        return Ok(live);
    };
    let patched = spoke.merge(target, &patch).await?;
    metrics::applied(Write::Update);
    Ok(patched)
}

/// Returns the patch that corrects the owner reference, if needed.
fn owner_patch(live: &Value, owner: &OwnerChange) -> Option<Value> {
    let metadata = &live["metadata"];
    let references = serde_json::from_value::<Option<Vec<_>>>(metadata["ownerReferences"].clone())
        .ok()
        .flatten()
        .unwrap_or_default();
    let references = owner.merge(&references)?;
    Some(metadata_patch(live, "ownerReferences", &references))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_strategy_that_is_not_there_is_named_and_never_taken_for_update() {
        let unknown = UpdateStrategyType::Unrecognized("Merge".to_owned());
        assert_eq!(
            Strategy::try_from(&unknown).unwrap_err().to_string(),
            "the update strategy Merge is not supported by this version of the agent"
        );
        assert_eq!(
            Strategy::try_from(&UpdateStrategyType::default()).unwrap(),
            Strategy::Update
        );
    }

    #[test]
    fn an_unknown_kind_has_upstreams_text() {
        let error = ApplyError::from(MapError::NoKind {
            kind: "Widget".to_owned(),
        });
        assert_eq!(
            error.to_string(),
            r#"the server doesn't have a resource type "Widget""#
        );
    }
}
