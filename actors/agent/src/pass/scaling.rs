//! Keeps the claims that the [scaling](muster_work::scaling) of a protected StatefulSet would delete.
//!
//! Kubernetes makes each such claim a dependent of its pod. With the anchor as a second owner, the
//! claim outlives the pod.

use jiff::Timestamp;
use muster_api::work::AppliedManifestResourceMeta;
use muster_work::executor::{Rights, Verb};
use muster_work::kept::Kept;
use muster_work::ownership::{Owner, is_anchor, is_record, references_of};
use muster_work::protection::Origin;
use muster_work::removal::Keep;
use muster_work::scaling::Scaling;
use serde_json::Value;
use tracing::info;

use crate::client::kept;
use crate::client::spoke::{Target, metadata_patch};
use crate::env::Env;
use crate::pass::apply_error::ApplyError;
use crate::work::Work;

/// The cause in the list of kept objects.
const CAUSE: &str = "ScaledDown";

/// The work that updates an object of this namespace.
#[derive(Clone, Copy)]
pub(super) struct ClaimKeeper<'a> {
    pub(super) env: &'a Env,
    pub(super) work: &'a Work,
    pub(super) rights: &'a Rights,
    pub(super) namespace: &'a str,
}

impl ClaimKeeper<'_> {
    /// Must succeed before `new` is written over `live`.
    pub(super) async fn keep(self, live: &Value, new: &Value) -> Result<(), ApplyError> {
        if !self.work.policy().protects(live) {
            return Ok(());
        }
        let Scaling { leaving, returning } = Scaling::between(live, new);
        for name in leaving {
            if !Box::pin(self.set_anchor(live, name.clone(), true)).await? {
                return Err(ApplyError::ClaimAtRisk(name));
            }
        }
        for name in returning {
            Box::pin(self.set_anchor(live, name, false)).await?;
        }
        Ok(())
    }

    /// Gives a claim the anchor and an entry in the list, or takes both away. Returns `false` if a right
    /// is missing.
    async fn set_anchor(
        self,
        set: &Value,
        name: String,
        is_kept: bool,
    ) -> Result<bool, ApplyError> {
        let (env, spoke) = (self.env, &self.env.spoke);
        let mut object = AppliedManifestResourceMeta {
            group: String::new(),
            version: "v1".to_owned(),
            resource: "persistentvolumeclaims".to_owned(),
            namespace: self.namespace.to_owned(),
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
        // A work that has the claim itself keeps it.
        if references.iter().any(is_record) || references.iter().any(is_anchor) == is_kept {
            return Ok(true);
        }
        let owner = Owner {
            anchor: spoke.anchor().await?,
            ..Owner::default()
        };
        let may_patch = env.may(self.rights, Verb::Patch, (&object).into());
        let (true, Some(anchor)) = (may_patch.await?, owner.anchor_reference()) else {
            return Ok(false);
        };
        object.uid = claim["metadata"]["uid"].as_str().unwrap_or("").to_owned();
        let entry = Kept {
            set: self.work.set().unwrap_or_default().to_owned(),
            kind: "PersistentVolumeClaim".to_owned(),
            object,
            cause: CAUSE.to_owned(),
            reason: Keep::NoConsent.to_string(),
            since: Timestamp::now(),
            adopted: Origin::marked(set) == Some(Origin::Adopted),
        };
        if is_kept {
            kept::add(spoke, &entry).await?;
            let (cluster, object) = (env.cluster.as_str(), Target::from(&entry.object));
            info!(cluster, %object, why = entry.reason, "kept object");
            references.push(anchor);
        } else {
            kept::remove(spoke, &entry).await?;
            references.retain(|it| !is_anchor(it));
        }
        let patch = metadata_patch(&claim, "ownerReferences", &references);
        match spoke.merge::<Value>((&entry.object).into(), &patch).await {
            Err(error) if error.is_forbidden() => {
                kept::remove(spoke, &entry).await?;
                Ok(false)
            }
            patched => Ok(patched.map(|_| true)?),
        }
    }
}
