//! Carries out the steps of a [plan](muster_work::plan). No other module can write an object of a
//! work, because the methods of the [`Writer`](writer::Writer) that do are private to this one.

mod admission;
mod scaling;
pub(crate) mod writer;

use muster_work::plan::gate::Passage;
use muster_work::plan::step::Step;
use serde_json::Value;

pub(crate) use self::admission::Gate;
use self::admission::Stored;
use crate::apply_error::ApplyError;

impl Gate<'_> {
    /// Carries out a step on the object as it was read. Returns `None` if a dry run skips it.
    pub(crate) async fn pass(
        &mut self,
        step: &Step,
        live: Option<&Value>,
    ) -> Result<Option<Stored>, ApplyError> {
        match self.admit(step, live).await? {
            Passage::Skip => Ok(None),
            Passage::DryRun => Ok(Some(self.send(step, live, true).await?)),
            Passage::Send(scaling) => {
                if let Some(set) = live {
                    self.keep_claims(set, scaling).await?;
                }
                Ok(Some(self.send(step, live, false).await?))
            }
        }
    }
}
