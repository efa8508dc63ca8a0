//! Carries out the steps of a [plan](muster_work::plan). No other module can write an object of a work,
//! because the methods of the [`Writer`](writer::Writer) that do are private to this one. Nor can
//! another module ask for an executor's rights: it reads through the [`Reader`].

mod admission;
mod keys;
mod reader;
mod risks;
mod scaling;
pub(crate) mod writer;

use muster_work::plan::gate::Passage;
use muster_work::plan::risk::assess;
use muster_work::plan::step::Step;
use serde_json::Value;

pub(crate) use self::admission::Gate;
use self::admission::Stored;
pub(crate) use self::reader::{Collection, Reader, Sight};
use crate::apply_error::ApplyError;

impl Gate<'_> {
    /// Carries out a step on the object as it was read. Returns `None` if a dry run skips it.
    pub(crate) async fn pass(
        &mut self,
        step: &Step,
        live: Option<&Value>,
    ) -> Result<Option<Stored>, ApplyError> {
        let passage = self.admit(step, live).await?;
        if passage == Passage::Skip {
            return Ok(None);
        }
        if let Some(risk) = assess(step, self.target.id(), live, self.limits) {
            Box::pin(self.avert(risk, live)).await?;
        }
        if let Step::Delete(permit) = step {
            self.keep_keys(permit).await?;
        }
        Ok(Some(
            self.send(step, live, passage == Passage::DryRun).await?,
        ))
    }
}
