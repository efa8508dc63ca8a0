//! Finds the data that a Secret with kept values may be the key to. If the Secret went first, the next
//! apply would generate new values, which do not fit that data.

use std::collections::HashSet;

use muster_api::work::AppliedManifestResourceMeta;
use muster_contract::inventory::Item;
use muster_contract::manifest::Gvk;
use muster_work::plan::gate::Limits;
use muster_work::protection::{deletes_its_claims, is_container, is_storage, may_hold_data};
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::spoke::{Detail, Target};
use crate::client::{inventory, kept};
use crate::env::Env;
use crate::pass::ancestry::{Fate, Owners};
use crate::pass::contents::{CLAIMS, is_terminating, name_of, uid_of};

/// A search for the data of a set that stays.
pub(super) struct Search<'a> {
    pub(super) env: &'a Env,
    pub(super) limits: Limits<'a>,
    /// The UIDs of the data that does not count, because it goes with the Secret.
    pub(super) going: &'a HashSet<String>,
}

impl Search<'_> {
    /// Names one of these objects that exists and is data.
    pub(super) async fn among(
        &self,
        objects: &[AppliedManifestResourceMeta],
    ) -> Result<Option<String>, ApiError> {
        for target in objects.iter().map(Target::from) {
            let id = target.id();
            if !may_hold_data(id) || is_container(id) {
                continue;
            }
            let is_data = |live: Value| {
                let hazard = self
                    .limits
                    .kinds
                    .hazard(id.group, Gvk::of(&live).kind, &live);
                (is_storage(id) || deletes_its_claims(&live) || hazard.is_some())
                    && !is_terminating(&live)
                    && !self.going.contains(uid_of(&live))
            };
            match self.env.spoke.get(target).await {
                Ok(live) => {
                    if live.is_some_and(is_data) {
                        return Ok(Some(target.to_string()));
                    }
                }
                Err(error) if error.is_forbidden() || error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Names data that the set goes on to want, or has left earlier.
    pub(super) async fn in_set(&self, remaining: &[Item]) -> Result<Option<String>, ApiError> {
        let spoke = &self.env.spoke;
        let mut left = kept::list(spoke).await?;
        left.retain(|it| Some(&*it.set) == self.limits.policy.set);
        let mut objects: Vec<_> = left.into_iter().map(|it| it.object).collect();
        for item in remaining {
            objects.extend(inventory::resolve(spoke, item).await.ok());
        }
        self.among(&objects).await
    }

    /// Names a claim beside the Secret that no other set has. A claim that a StatefulSet or an operator
    /// has created does not name its set.
    pub(super) async fn in_namespace(&self, namespace: &str) -> Result<Option<String>, ApiError> {
        let spoke = &self.env.spoke;
        let listed = spoke.list(Target::core(CLAIMS, namespace), Detail::Metadata);
        let claims: Vec<Value> = match listed.await {
            Err(error) if error.is_forbidden() => {
                return Ok(Some("whatever the agent may not list".to_owned()));
            }
            listed => listed?,
        };
        // Read the owners again, because the removal may have deleted one since it last read them.
        let mut owners = Owners::default();
        for claim in &claims {
            if !is_terminating(claim)
                && !self.going.contains(uid_of(claim))
                && !self.limits.policy.is_of_another_set(claim)
                && owners.ancestry(spoke, claim).await?.fate != Fate::Collected
            {
                return Ok(Some(format!("{CLAIMS} {namespace}/{}", name_of(claim))));
            }
        }
        Ok(None)
    }
}
