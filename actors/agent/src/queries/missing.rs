//! The objects of the works that the hub lacks, as entries of `muster kept`.
//!
//! They stay on their records, so that a work which returns goes on where it was. A record is given up
//! only when a user deletes or forgets one of its objects.

use kube::ResourceExt;
use muster_api::work::AppliedManifestWork;
use muster_contract::kept::Kept;
use muster_contract::query::kept::Request;
use muster_work::ownership::{is_record, references_of};
use muster_work::protection::Origin;

use crate::client::applied_work::{self, Located, locate};
use crate::client::calls::ApiError;
use crate::client::kept;
use crate::client::spoke::Target;
use crate::env::Env;
use crate::pass::deletion;

const CAUSE: &str = "WorkMissing";

/// A record without a work, and the objects that no other record owns.
pub(super) struct Missing {
    pub(super) record: AppliedManifestWork,
    pub(super) entries: Vec<Kept>,
}

impl Missing {
    /// Returns `None` unless the hub lacks the record's work, and the request is about its set.
    pub(super) async fn of(
        env: &Env,
        record: AppliedManifestWork,
        request: &Request,
    ) -> Result<Option<Self>, ApiError> {
        let work = &record.spec.manifest_work_name;
        let is_wanted = env.claims.work(work).is_some()
            && applied_work::name_of(&env.identity, work) == record.name_any();
        // A work without a set is listed under its own namespace and name.
        let own = || format!("{}.{work}", env.cluster);
        let set = applied_work::set_of(&record).map_or_else(own, str::to_owned);
        let Some(since) = applied_work::missing_since(&record).filter(|_| {
            record.spec.agent_id == env.identity.agent_id
                && record.metadata.deletion_timestamp.is_none()
                && !is_wanted
                && request.is_about_set(&set)
        }) else {
            return Ok(None);
        };
        let (owner, mut entries) = (applied_work::owner(&record), Vec::new());
        for object in applied_work::recorded(&record) {
            if let Located::At(served, Some(live)) = locate(&env.spoke, object).await?
                && owner.owns(&live)
                && !(references_of(&live).iter()).any(|it| is_record(it) && it.uid != owner.uid)
            {
                let origin = Origin::of(object.into(), &live, applied_work::created_at(&record));
                entries.push(Kept {
                    set: set.clone(),
                    kind: live["kind"].as_str().unwrap_or_default().to_owned(),
                    object: Target::from(&served).entry(&live),
                    cause: CAUSE.to_owned(),
                    reason: format!("the hub lacks its work {work}"),
                    since,
                    adopted: origin == Origin::Adopted,
                });
            }
        }
        Ok(Some(Self { record, entries }))
    }

    /// Removes the record, and puts its objects on the list of kept objects.
    pub(super) async fn release(&self, env: &Env) -> Result<(), ApiError> {
        Box::pin(deletion::give_up(env, &self.record)).await?;
        for entry in &self.entries {
            kept::add(&env.writer, &env.identity.agent_id, entry).await?;
        }
        Ok(())
    }
}
