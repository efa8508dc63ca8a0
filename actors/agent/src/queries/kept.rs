//! Answers `muster kept`: lists, deletes or forgets what protected sets have left on the cluster.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet, VecDeque};

use jiff::Timestamp;
use muster_api::work::AppliedManifestWork;
use muster_contract::consent::{Consent, Scope, key_of};
use muster_contract::kept::Kept;
use muster_contract::query::kept::{Action, Entry, Request};
use muster_work::executor::Rights;
use muster_work::ownership::{is_record, references_of};
use muster_work::plan::departure::Tier;
use muster_work::plan::gate::Limits;
use muster_work::plan::step::Step;
use muster_work::protection::{Policy, annotations_on_leaving, has_kept_values, is_container};
use muster_work::removal::{Cause, Keep, Removal};
use serde_json::Value;

use super::missing::Missing;
use crate::apply_error::ApplyError;
use crate::client::applied_work::{Located, locate};
use crate::client::calls::ApiError;
use crate::client::kept;
use crate::client::spoke::{Detail, Target};
use crate::env::Env;
use crate::gate::Gate;
use crate::pass::judge::{Holder, Judge, Terms};
use crate::pass::occupants::{Container, Remover};

/// The records without a work that still own listed objects, by the UID of each object.
type Holders = HashMap<String, Holder>;

/// Carries out a request, and returns the entries that it covers and that are still listed.
pub(super) async fn answer(
    env: &Env,
    request: &Request,
    rights: &Rights,
) -> Result<Vec<Entry>, ApiError> {
    let records: Vec<AppliedManifestWork> =
        env.spoke.list(Target::record(""), Detail::Full).await?;
    let (mut all, mut holders) = (Vec::new(), HashMap::new());
    for record in records {
        all.extend(Kept::read_for(&record, &env.identity.agent_id));
        let Some(missing) = Box::pin(Missing::of(env, record, request)).await? else {
            continue;
        };
        let is_order = matches!(
            request.action,
            Action::Delete { .. } | Action::Forget { .. }
        );
        if is_order && missing.entries.iter().any(|it| request.is_about(it)) {
            Box::pin(missing.release(env)).await?;
        } else {
            let uids = missing.entries.iter().map(|it| it.object.uid.clone());
            holders.extend(uids.map(|uid| (uid, Holder::of(&missing.record))));
        }
        all.extend(missing.entries);
    }
    // An object that was kept once, and that a work has adopted since, has an outdated entry.
    all.sort_by_key(|it| Reverse(it.since));
    let mut seen = HashSet::new();
    all.retain(|it| seen.insert(it.object.uid.clone()));
    all.sort_by(|a, b| a.object.cmp(&b.object));
    let (mut meant, mut staying): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|it| request.is_about(it));
    meant.sort_by_key(|it| Tier::of((&it.object).into()));
    let (mut left, mut going) = (Vec::new(), HashSet::new());
    let mut turns: VecDeque<_> = meant.into_iter().map(|it| (it, true)).collect();
    while let Some((one, is_first_turn)) = turns.pop_front() {
        let (action, mut is_key) = (&request.action, false);
        let others = Others {
            staying: &staying,
            going: &going,
            holders: &holders,
        };
        let processed = Box::pin(process(env, action, rights, &one, others, &mut is_key)).await;
        let entry = match processed {
            // The key gets a second turn, because its claims may yet be deleted with their Namespace.
            Ok(_) if is_key && is_first_turn => {
                turns.push_back((one, false));
                continue;
            }
            Err(error) if error.is_unreachable() => return Err(error),
            Err(error) => Some(Entry::blocked(one.clone(), error)),
            Ok(entry) => entry,
        };
        match entry {
            Some(entry) => {
                going.extend(entry.blocker.is_none().then(|| one.object.uid.clone()));
                staying.extend(entry.blocker.is_some().then_some(one));
                left.push(entry);
            }
            None => kept::remove(&env.writer, &one).await?,
        }
    }
    Ok(left)
}

/// Returns whether this is the object that was kept, and no work has adopted it since.
fn is_still_kept(kept: &Kept, live: &Value, holders: &Holders) -> bool {
    let holder = holders.get(&kept.object.uid).map(|it| &it.owner.uid);
    live["metadata"]["uid"] == *kept.object.uid
        && live["metadata"]["deletionTimestamp"].is_null()
        && !references_of(live)
            .iter()
            .any(|it| is_record(it) && Some(&it.uid) != holder)
}

/// Makes a kept object foreign again.
async fn abandon(env: &Env, rights: &Rights, kept: &Kept) -> Result<(), ApplyError> {
    if let Located::At(served, Some(live)) = locate(&env.spoke, &kept.object).await?
        && is_still_kept(kept, &live, &Holders::new())
        && let Some(annotations) = annotations_on_leaving(&live, "").filter(|_| !kept.adopted)
    {
        let limits = Limits::new(rights, Policy::default());
        let mut gate = Gate::new(env, limits, Target::from(&served));
        gate.pass(&Step::annotate(&live, &annotations), Some(&live))
            .await?;
    }
    Ok(())
}

/// The other entries of the list, as far as a request has dealt with them.
struct Others<'a> {
    /// The entries that stay. No Namespace or CRD is deleted while it contains one of them.
    staying: &'a [Kept],
    /// The UIDs of the entries that the same command would delete first.
    going: &'a HashSet<String>,
    holders: &'a Holders,
}

/// Returns `None` if the object no longer belongs on the list.
/// Sets `is_key` if only a claim keeps the object.
async fn process(
    env: &Env,
    action: &Action,
    rights: &Rights,
    kept: &Kept,
    others: Others<'_>,
    is_key: &mut bool,
) -> Result<Option<Entry>, ApiError> {
    let Others {
        staying,
        going,
        holders,
    } = others;
    if matches!(action, Action::Forget { .. }) {
        // Errors are ignored, so that a user can always take an entry off the list.
        let _ = Box::pin(abandon(env, rights, kept)).await;
        return Ok(None);
    }
    let (served, live) = match locate(&env.spoke, &kept.object).await? {
        Located::At(served, Some(live)) if is_still_kept(kept, &live, holders) => (served, live),
        Located::At(..) | Located::Gone => return Ok(None),
        Located::OutOfReach => {
            let why = "no version of it is served";
            return Ok(Some(Entry::blocked(kept.clone(), why)));
        }
    };
    let time = match action {
        Action::Delete { time, .. } => *time,
        Action::Inspect { .. } => Timestamp::MAX,
        Action::List | Action::Forget { .. } => return Ok(Some(Entry::new(kept.clone()))),
    };
    let consent = Consent::new(Scope::Cleanup, time, [&key_of(&live)]);
    let limits = Limits::new(rights, Policy::default());
    let terms = Terms {
        consent: Some(&consent),
        ..Terms::new(Some(Cause::KeptDeleted), limits)
    };
    let holder = holders.get(&kept.object.uid).cloned().unwrap_or_default();
    let remover = Remover::Works {
        works: &[],
        records: std::slice::from_ref(&holder.owner.name),
        set: None,
        remaining: &[],
        may_wait: false,
    };
    let mut judge = Judge::new(env, terms, remover);
    judge.going.clone_from(going);
    let of_set = (staying.iter()).filter(|it| it.set == kept.set && has_kept_values(&live));
    judge.kept.extend(of_set.map(|it| it.object.clone()));
    let container = Container {
        id: (&served).into(),
        live: &live,
    };
    let inside = |it: &&Kept| is_container(container.id) && container.contains(&it.object);
    for other in staying.iter().filter(inside) {
        let found = locate(&env.spoke, &other.object).await?;
        if matches!(found, Located::At(_, Some(live)) if is_still_kept(other, &live, holders)) {
            judge.kept.push(other.object.clone());
            break;
        }
    }
    let verdict = judge.judge(&served, &live, &holder).await?;
    *is_key = matches!(verdict.removal, Removal::Release(Keep::Key(_), _));
    let changed = || Entry::blocked(kept.clone(), "it has changed meanwhile");
    Ok(match verdict.removal {
        Removal::Delete(_) if matches!(action, Action::Inspect { .. }) => Some(Entry {
            contents: verdict.contents.describe((&served).into()),
            ..Entry::new(kept.clone())
        }),
        Removal::Delete(permit) => {
            let mut gate = Gate::new(env, limits, Target::from(&served));
            let stored = gate.pass(&Step::Delete(permit), Some(&live)).await;
            stored
                .map_err(ApplyError::into_request)?
                .is_none_or(|it| !it.is_accepted)
                .then(changed)
        }
        Removal::Release(why, _) => Some(Entry::blocked(kept.clone(), why)),
        Removal::Forget | Removal::Wait(_) => Some(changed()),
    })
}
