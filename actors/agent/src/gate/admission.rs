//! Asks for the rights that a step needs, has it [admitted](admit), and sends it.

use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_work::executor::{Denial, Rights, Verb, denial_message, read_denied_message};
use muster_work::plan::gate::{Limits, Passage, Refusal, admit, verbs};
use muster_work::plan::step::{Step, Write};
use muster_work::protection::ANNOTATION_MANAGER;
use serde_json::Value;
use tracing::info;

use super::reader::Reader;
use crate::apply_error::ApplyError;
use crate::cache::access::Reviews;
use crate::client::calls::ApiError;
use crate::client::spoke::Target;
use crate::env::Env;
use crate::metrics;

/// What has come of a step.
#[derive(Debug)]
pub(crate) struct Stored {
    /// The object, unless it is gone.
    pub(crate) live: Option<Value>,
    pub(crate) warnings: String,
    /// False for a deletion of an object that has changed or gone since it was read.
    pub(crate) is_accepted: bool,
}

/// Checks and sends the writes to one object.
pub(crate) struct Gate<'a> {
    pub(super) env: &'a Env,
    pub(super) limits: Limits<'a>,
    pub(super) target: Target<'a>,
    /// The verbs that the executor is known to have on the object.
    granted: Vec<Verb>,
}

impl<'a> Gate<'a> {
    pub(crate) const fn new(env: &'a Env, limits: Limits<'a>, target: Target<'a>) -> Self {
        Self {
            env,
            limits,
            target,
            granted: Vec::new(),
        }
    }

    /// Fails unless the executor, if there is one, has these verbs on the object.
    pub(crate) async fn require(&mut self, verbs: &[Verb]) -> Result<(), ApplyError> {
        for verb in verbs.iter().filter(|_| !self.limits.rights.is_agent()) {
            if !self.has(*verb).await? {
                return Err(self.denied(&Denial::Verb(*verb)));
            }
        }
        Ok(())
    }

    /// Fails unless the executor, if there is one, may learn anything about the object.
    pub(crate) async fn require_sight(&mut self) -> Result<(), ApplyError> {
        let result = self.require(&[Verb::Get]).await;
        result.map_err(|error| match (self.limits.rights, error) {
            (Rights::Executor(executor), ApplyError::Denied(_)) => {
                ApplyError::Denied(read_denied_message(executor, self.target.id()))
            }
            (_, error) => error,
        })
    }

    async fn has(&mut self, verb: Verb) -> Result<bool, ApplyError> {
        if !self.granted.contains(&verb) {
            let reader = Reader::new(self.env, self.limits.rights);
            let may = reader.may(verb, self.target).await;
            self.granted
                .extend(may.map_err(ApplyError::Review)?.then_some(verb));
        }
        Ok(self.granted.contains(&verb))
    }

    fn denied(&self, denial: &Denial) -> ApplyError {
        ApplyError::Denied(match self.limits.rights {
            Rights::Executor(executor) => denial_message(executor, self.target.id(), denial),
            Rights::Agent | Rights::Nothing => "the executor is invalid".to_owned(),
        })
    }

    pub(super) async fn admit(
        &mut self,
        step: &Step,
        live: Option<&Value>,
    ) -> Result<Passage, ApplyError> {
        for verb in verbs(step, live) {
            self.has(*verb).await?;
        }
        let passage = admit(step, live, self.limits, &self.granted).map_err(|it| match it {
            Refusal::Denied(verb) => self.denied(&Denial::Verb(verb)),
            Refusal::Frozen(end) => ApplyError::Frozen(end),
            Refusal::Undecided => ApplyError::Terminating(self.target.to_string()),
        })?;
        // Only the server knows whether a role grants more than the executor has.
        if let (Step::Create(write) | Step::Update(write), Rights::Executor(executor)) =
            (step, self.limits.rights)
        {
            let reviews = Reviews {
                spoke: &self.env.spoke,
                access: &self.env.access,
                executor,
                target: self.target,
            };
            let allowed = Box::pin(reviews.may_grant(&write.object)).await;
            allowed
                .map_err(ApplyError::Review)?
                .map_err(|it| self.denied(&it))?;
        }
        Ok(passage)
    }

    pub(super) async fn send(
        &self,
        step: &Step,
        live: Option<&Value>,
        dry_run: bool,
    ) -> Result<Stored, ApiError> {
        let (writer, target) = (&self.env.writer, self.target);
        let (live, warnings) = match step {
            Step::Create(write) => match writer.write(target, write, true, dry_run).await {
                // The namespace may be among the manifests, and a dry run has not created it.
                Err(error) if dry_run && error.is_missing_namespace() => {
                    (write.object.clone(), String::new())
                }
                written => written?,
            },
            Step::Update(write) | Step::Withdraw(write) => {
                writer.write(target, write, false, dry_run).await?
            }
            Step::Try(object) => {
                let write = Write::plain(object.clone());
                writer.write(target, &write, true, true).await?
            }
            Step::Annotate(patch)
            | Step::Own(patch)
            | Step::LetGo(patch)
            | Step::Release { patch, .. } => {
                let only_annotates = matches!(step, Step::Annotate(_));
                let manager = if only_annotates {
                    ANNOTATION_MANAGER
                } else {
                    DEFAULT_FIELD_MANAGER
                };
                (
                    writer.patch(target, None, manager, patch).await?,
                    String::new(),
                )
            }
            Step::Delete(permit) => {
                // The delete fails if the object has changed, since another work may have become an owner.
                let text = |field| live?["metadata"][field].as_str();
                let (uid, version) = (text("uid").unwrap_or_default(), text("resourceVersion"));
                let is_accepted = writer
                    .remove(target, uid, version, permit.orphans())
                    .await?;
                if is_accepted {
                    let (cluster, cause) = (self.env.cluster.as_str(), permit.cause());
                    info!(cluster, object = %target, cause = cause.as_str(), "deleted object");
                    metrics::deleted(cause);
                }
                // Most objects go at once. Checking now saves a pass and a short-lived status.
                return Ok(Stored {
                    live: writer.get(target).await?,
                    warnings: String::new(),
                    is_accepted,
                });
            }
        };
        Ok(Stored {
            live: Some(live),
            warnings,
            is_accepted: true,
        })
    }
}
