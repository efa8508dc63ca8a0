//! Checks the rights of a work's executor.

use muster_api::work::ManifestResourceMeta;
use muster_work::executor::{self, Denial, Verb, verbs_to_apply};
use muster_work::feedback::Feedback;
use muster_work::manifest_config::EffectiveConfig;
use serde_json::Value;

use super::live::id_of;
use crate::cache::access::Reviews;
use crate::client::calls::ApiError;
use crate::client::spoke::Target;
use crate::pass::apply_error::ApplyError;
use crate::pass::state::Pass;

impl Pass<'_> {
    /// Checks that the executor, if any, may apply the manifest or read the object. On a denial,
    /// also returns the message for hidden values.
    pub(super) async fn executor_may(
        &mut self,
        meta: &ManifestResourceMeta,
        config: EffectiveConfig<'_>,
        touches: bool,
        grants: Option<Value>,
    ) -> (Result<(), ApplyError>, Option<Feedback>) {
        let hide = |error: String| Feedback {
            errors: vec![error],
            ..Feedback::default()
        };
        let executor = match self.executor.clone() {
            None => return (Ok(()), None),
            Some(Ok(executor)) => executor,
            Some(Err(error)) => return (Err(error.into()), Some(hide(error.to_string()))),
        };
        let questions = Reviews {
            spoke: &self.env.spoke,
            access: &self.env.access,
            executor: &executor,
            target: Target::from(meta),
        };
        let goes_with_work = !self.orphans.contains(id_of(meta));
        let reads = !config.feedback_rules.is_empty()
            || !config.condition_rules.is_empty()
            || self.extras.checks_health;
        let verbs: &[Verb] = match (touches, reads) {
            (true, _) => verbs_to_apply(goes_with_work),
            (false, true) => &[Verb::Get],
            (false, false) => &[],
        };
        let asked = async {
            let mut allowed = questions.may(verbs).await?;
            if let (Ok(()), Some(manifest)) = (&allowed, grants) {
                allowed = questions.may_grant(&manifest).await?;
            }
            let readable = match &allowed {
                Err(Denial::Verb(Verb::Get)) => false,
                Err(_) if reads => questions.may(&[Verb::Get]).await?.is_ok(),
                _ => true,
            };
            Ok::<_, ApiError>((allowed, readable))
        };
        match asked.await {
            Ok((Ok(()), _)) => (Ok(()), None),
            Ok((Err(denial), readable)) => {
                self.requeue.denied = true;
                let text = executor::denial_message(&executor, id_of(meta), &denial);
                let hidden = || hide(executor::read_denied_message(&executor, id_of(meta)));
                (Err(ApplyError::Denied(text)), (!readable).then(hidden))
            }
            Err(error) => {
                self.failed(&error);
                let text = error.to_string();
                (Err(ApplyError::Review(error)), Some(hide(text)))
            }
        }
    }
}
