//! Keeps a work with the [guard](muster_contract::annotations::GUARD_LABEL) from replacing the values of others.

use muster_contract::annotations::GUARD_LABEL;
use serde_json::Value;

use super::state::{ObjectPlan, Phase};
use crate::adoption::{self, Refusal};
use crate::apply::Desired;
use crate::ownership::OwnerChange;
use crate::plan::goal::{Content, Want};
use crate::protection::is_intact;

impl ObjectPlan {
    /// Fails if the next write would replace a value that someone else has given the object.
    pub(super) fn spare_values(&self, manifest: &Desired, live: &Value) -> Result<(), Refusal> {
        if self.goal.may_overwrite || !self.goal.labels.contains_key(GUARD_LABEL) {
            return Ok(());
        }
        let difference = || adoption::overwrite(manifest, live);
        let refusal = match (&self.goal.want, &self.goal.owner) {
            (Want::Content(Content::CreateOnly(_)), _) => None,
            // An intact adopted object gets no forced apply until the server has named the conflicts.
            (Want::Content(Content::ServerSide(intent)), OwnerChange::Own(_)) => {
                let is_conflict =
                    is_intact(live) && self.phase == (Phase::Forcing { overwrites: true });
                let unnamed = || Refusal::Overwrites("values of another writer".to_owned());
                (is_conflict || intent.overwrites(live))
                    .then(|| difference().unwrap_or_else(unnamed))
            }
            _ if adoption::is_from_a_work(live) => None,
            _ => difference(),
        };
        refusal.map_or(Ok(()), Err)
    }
}
