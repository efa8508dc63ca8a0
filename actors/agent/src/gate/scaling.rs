//! Keeps the claims that the [scaling](muster_work::scaling) of a protected StatefulSet would delete.
//!
//! Kubernetes makes each such claim a dependent of its pod. With the anchor as a second owner, the
//! claim outlives the pod.

use jiff::Timestamp;
use muster_api::work::AppliedManifestResourceMeta;
use muster_contract::kept::Kept;
use muster_work::ownership::{Owner, is_anchor, is_record, references_of};
use muster_work::plan::step::{Step, metadata_patch};
use muster_work::protection::Origin;
use muster_work::removal::Keep;
use muster_work::scaling::Scaling;
use serde_json::Value;
use tracing::info;

use super::admission::Gate;
use crate::apply_error::ApplyError;
use crate::client::kept;
use crate::client::spoke::Target;

/// The cause in the list of kept objects.
const CAUSE: &str = "ScaledDown";

impl Gate<'_> {
    /// Must succeed before the StatefulSet is written.
    pub(super) async fn keep_claims(
        &self,
        set: &Value,
        scaling: Scaling,
    ) -> Result<(), ApplyError> {
        for name in scaling.leaving {
            if !Box::pin(self.set_anchor(set, name.clone(), true)).await? {
                return Err(ApplyError::ClaimAtRisk(name));
            }
        }
        for name in scaling.returning {
            Box::pin(self.set_anchor(set, name, false)).await?;
        }
        Ok(())
    }

    /// Gives a claim the anchor and an entry in the list of kept objects, or removes both. Returns
    /// `false` if a right is missing.
    async fn set_anchor(
        &self,
        set: &Value,
        name: String,
        is_kept: bool,
    ) -> Result<bool, ApplyError> {
        let (env, spoke) = (self.env, &self.env.writer);
        let mut object = AppliedManifestResourceMeta {
            group: String::new(),
            version: "v1".to_owned(),
            resource: "persistentvolumeclaims".to_owned(),
            namespace: self.target.namespace.to_owned(),
            name,
            uid: String::new(),
        };
        let claim: Value = match spoke.get(Target::from(&object)).await {
            Ok(Some(claim)) => claim,
            Ok(None) => return Ok(true),
            Err(error) if error.is_forbidden() => return Ok(false),
            Err(error) => return Err(error.into()),
        };
        let mut references = references_of(&claim);
        // A claim that a work owns outlives its pod without the anchor.
        if references.iter().any(is_record) || references.iter().any(is_anchor) == is_kept {
            return Ok(true);
        }
        let owner = Owner {
            anchor: spoke.anchor().await?,
            ..Owner::default()
        };
        let Some(anchor) = owner.anchor_reference() else {
            return Ok(false);
        };
        references.retain(|it| !is_anchor(it));
        references.extend(is_kept.then_some(anchor));
        let step = Step::Own(metadata_patch(&claim, "ownerReferences", &references));
        object.uid = claim["metadata"]["uid"].as_str().unwrap_or("").to_owned();
        let entry = Kept {
            set: self.limits.policy.set.unwrap_or_default().to_owned(),
            kind: "PersistentVolumeClaim".to_owned(),
            object,
            cause: CAUSE.to_owned(),
            reason: Keep::NoConsent.to_string(),
            since: Timestamp::now(),
            adopted: Origin::annotated(set) == Some(Origin::Adopted),
        };
        let mut gate = Gate::new(env, self.limits, Target::from(&entry.object));
        match gate.admit(&step, Some(&claim)).await {
            Err(ApplyError::Denied(_)) => return Ok(false),
            admitted => admitted?,
        };
        if is_kept {
            kept::add(spoke, &env.identity.agent_id, &entry).await?;
            let (cluster, object) = (env.cluster.as_str(), gate.target);
            info!(cluster, %object, why = entry.reason, "kept object");
        } else {
            kept::remove(spoke, &entry).await?;
        }
        match gate.send(&step, Some(&claim), false).await {
            Err(error) if error.is_forbidden() => {
                kept::remove(spoke, &entry).await?;
                Ok(false)
            }
            patched => Ok(patched.map(|_| true)?),
        }
    }
}
