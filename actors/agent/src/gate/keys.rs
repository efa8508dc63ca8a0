//! Secures the [keys](muster_work::keys) that a deletion puts at risk.
//!
//! With the anchor as a second owner, a Secret that an operator has generated outlives its first
//! owner, also if the operator writes its own reference again.

use jiff::Timestamp;
use muster_contract::kept::Kept;
use muster_work::keys::{KEY_ANNOTATION, Key};
use muster_work::ownership::{Owner, is_anchor, references_of};
use muster_work::plan::step::{Step, metadata_patch};
use muster_work::removal::{Cause, Permit};
use serde_json::{Value, json};
use tracing::info;

use super::admission::Gate;
use crate::apply_error::ApplyError;
use crate::client::kept;
use crate::client::spoke::Target;

impl Gate<'_> {
    /// Must succeed before the object is deleted.
    pub(super) async fn keep_keys(&self, permit: &Permit) -> Result<(), ApplyError> {
        for key in permit.keys() {
            let target = Target {
                name: &key.name,
                ..Target::core("secrets", &key.namespace)
            };
            match Box::pin(self.keep_key(target, key, permit.cause())).await {
                Err(ApplyError::Denied(_)) => {}
                Err(ApplyError::Api(error)) if error.is_forbidden() => {}
                Err(error) => return Err(error),
                Ok(()) => continue,
            }
            if key.rescue.is_some() {
                return Err(ApplyError::KeyAtRisk(target.to_string()));
            }
        }
        Ok(())
    }

    async fn keep_key(
        &self,
        target: Target<'_>,
        key: &Key,
        cause: Cause,
    ) -> Result<(), ApplyError> {
        let (env, policy) = (self.env, self.limits.policy);
        let Some(secret) = env.spoke.get::<Value>(target).await? else {
            return Ok(());
        };
        let (mut gate, mut steps) = (Gate::new(env, self.limits, target), Vec::new());
        let mut references = references_of(&secret);
        if key.rescue.is_some() && !references.iter().any(is_anchor) {
            let owner = Owner {
                anchor: env.spoke.anchor().await?,
                ..Owner::default()
            };
            match owner.anchor_reference() {
                Some(anchor) => references.push(anchor),
                None => references.clear(),
            }
            let patch = metadata_patch(&secret, "ownerReferences", &references);
            steps.push(Step::Own(patch));
        }
        let names = key.claims.annotation_for(&secret);
        steps.extend(names.map(|it| Step::annotate(&secret, &json!({KEY_ANNOTATION: it}))));
        for step in steps {
            gate.admit(&step, Some(&secret)).await?;
            gate.send(&step, Some(&secret), false).await?;
        }
        let Some(why) = &key.rescue else {
            return Ok(());
        };
        info!(cluster = env.cluster.as_str(), object = %target, why, "kept object");
        if let Some(set) = policy.set {
            let entry = Kept {
                set: set.to_owned(),
                kind: "Secret".to_owned(),
                object: target.entry(&secret),
                cause: cause.as_str().to_owned(),
                reason: why.clone(),
                since: Timestamp::now(),
                adopted: false,
            };
            kept::add(&env.writer, &env.identity.agent_id, &entry).await?;
        }
        Ok(())
    }
}
