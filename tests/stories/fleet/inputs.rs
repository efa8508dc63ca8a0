//! What a cluster gets besides the manifests: a referenced password, and a value of its own.

use std::fmt;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::Value;

use super::version::login;
use crate::support::manifests::annotated;

/// The label of a cluster, and the annotation of the Secret that takes its value.
pub(super) const REGION: &str = "region";

/// What the application's Secret has in a cluster. A later value has a higher number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Inputs {
    pub(super) password: u32,
    pub(super) region: u32,
}

impl Inputs {
    pub(super) fn of(secret: &Secret) -> Option<Self> {
        let password = secret.data.as_ref()?.get("password")?;
        let region = secret.annotations().get(REGION)?.strip_prefix('r')?;
        Some(Self {
            password: std::str::from_utf8(&password.0).ok()?.parse().ok()?,
            region: region.parse().ok()?,
        })
    }
}

impl fmt::Display for Inputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "password {} and region {}", self.password, self.region)
    }
}

/// Returns the manifest of that Secret. No pod uses it, so a change restarts none.
pub(super) fn manifest() -> Value {
    annotated(login(), REGION, "${cluster.labels['region']}")
}
