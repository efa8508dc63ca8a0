//! Signs approved certificate requests, and removes old requests and expired bootstrap tokens.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use muster_pki::PkiError;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::authn::bootstrap_token;
use crate::authn::identity::Identity;
use crate::model::api_error::ApiResult;
use crate::model::object::{self, Json};
use crate::model::unreadable;
use crate::resources::builtin::SECRETS;
use crate::store::{ObjectId, Scope, Stored};
use crate::verbs::certificates::{CLIENT_SIGNER, REQUESTS, parse_request};
use crate::verbs::internal;
use crate::verbs::state::ServerState;

/// The interval at which all requests are checked, which also retries failed writes.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// A queue that overflows only brings the next sweep forward.
const QUEUE_EVENTS: usize = 4096;
/// How long requests are kept after a decision, and without one, as in kube-controller-manager.
const KEEP_DECIDED: SignedDuration = SignedDuration::from_hours(1);
const KEEP_PENDING: SignedDuration = SignedDuration::from_hours(24);
const CLIENT_AUTH: &str = "client auth";
const USAGES: [&str; 3] = [CLIENT_AUTH, "digital signature", "key encipherment"];

#[derive(Debug, thiserror::Error)]
enum SignError {
    #[error("spec.usages must contain {CLIENT_AUTH:?}, and nothing beyond {USAGES:?}")]
    Usages,
    #[error("spec.request: {0}")]
    Request(#[from] PkiError),
}

/// The signer `kubernetes.io/kube-apiserver-client`.
pub(crate) struct Signer {
    pub(crate) server: Arc<ServerState>,
    pub(crate) identity: Arc<Identity>,
    /// The longest validity of a certificate.
    pub(crate) lifetime: Duration,
}

impl Signer {
    /// Runs until the future is dropped.
    pub(crate) async fn run(self) {
        let (store, requests) = (&self.server.store, Arc::from(REQUESTS));
        while !self.server.stopping.is_cancelled() {
            let (all, revision) = store.list(REQUESTS, &Scope::All);
            let subscription = store.watch(&requests, Scope::All, Some(revision), QUEUE_EVENTS);
            for request in all {
                report(self.reconcile(request).await);
            }
            self.remove_expired_tokens().await;
            let Ok(subscription) = subscription else {
                continue;
            };
            let follow = async {
                subscription.events.ready().await;
                while let Some(event) = subscription.events.pop() {
                    if !event.removed {
                        report(self.reconcile(event.object.clone()).await);
                    }
                    subscription.events.ready().await;
                }
            };
            tokio::select! {
                () = follow => tokio::task::yield_now().await,
                () = sleep(SWEEP_INTERVAL) => {}
            }
        }
    }

    async fn reconcile(&self, stored: Arc<Stored>) -> ApiResult<()> {
        tokio::task::consume_budget().await;
        let (request, now) = (stored.value(), Timestamp::now());
        if is_outdated(&request, now) {
            return internal::delete(&self.server, REQUESTS, stored, None).await;
        }
        let conditions = request.at("status.conditions").items();
        let has = |kind: &str| {
            conditions
                .iter()
                .any(|it| it["type"] == kind && it["status"] == "True")
        };
        if request.at("spec.signerName") != CLIENT_SIGNER
            || !request.at("status.certificate").is_null()
            || !has("Approved")
            || has("Denied")
            || has("Failed")
        {
            return Ok(());
        }
        let id = ObjectId {
            resource: REQUESTS.into(),
            key: stored.key.clone(),
        };
        let record = |object: &mut Value| match self.sign(&request, now) {
            Ok(certificate) => object["status"].set("certificate", STANDARD.encode(certificate)),
            Err(error) => object["status"].add_item(
                "conditions",
                json!({
                    "type": "Failed", "status": "True", "reason": "SignerValidationFailure",
                    "message": error.to_string(),
                    "lastUpdateTime": object::now(), "lastTransitionTime": object::now(),
                }),
            ),
        };
        internal::edit(&self.server, &id, &stored, record).await
    }

    /// The certificate is not backdated, so that its start tells when it was issued.
    fn sign(&self, request: &Value, now: Timestamp) -> Result<String, SignError> {
        let usages = request.at("spec.usages").items();
        if !usages.iter().any(|usage| usage == CLIENT_AUTH)
            || !usages.iter().all(|usage| USAGES.contains(&usage.text()))
        {
            return Err(SignError::Usages);
        }
        let asked = request
            .at("spec.expirationSeconds")
            .as_u64()
            .map(Duration::from_secs);
        let lifetime = asked.map_or(self.lifetime, |asked| asked.min(self.lifetime));
        let until = now.checked_add(lifetime).unwrap_or(Timestamp::MAX);
        Ok(self
            .identity
            .client_issuer()
            .issue(&parse_request(request)?, now..until)?)
    }

    async fn remove_expired_tokens(&self) {
        let scope = Scope::Namespace(bootstrap_token::NAMESPACE.into());
        for secret in self.server.store.list(SECRETS, &scope).0 {
            if secret.field("type") == bootstrap_token::SECRET_TYPE
                && unreadable::catch(|| secret.value())
                    .is_ok_and(|it| bootstrap_token::has_expired(&it, Timestamp::now()))
            {
                report(internal::delete(&self.server, SECRETS, secret, None).await);
            }
        }
    }
}

fn report(result: ApiResult<()>) {
    if let Err(error) = result {
        tracing::debug!(
            error = error.message,
            "failed to write for the signer, retrying"
        );
    }
}

fn is_outdated(request: &Value, now: Timestamp) -> bool {
    let is_older = |time: &Value, age| {
        time.text()
            .parse()
            .is_ok_and(|time| now.duration_since(time) > age)
    };
    let mut conditions = request.at("status.conditions").items().iter();
    let is_decided = |condition: &Value| {
        condition["type"] != "Approved" || !request.at("status.certificate").is_null()
    };
    conditions.any(|it| is_decided(it) && is_older(&it["lastUpdateTime"], KEEP_DECIDED))
        || is_older(request.at("metadata.creationTimestamp"), KEEP_PENDING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_kept_for_an_hour_after_their_decision_or_else_for_a_day() {
        let start = Timestamp::UNIX_EPOCH;
        let decided = |kind: &str| json!([{"type": kind, "lastUpdateTime": start}]);
        for (status, hours) in [
            (json!({}), 24),
            (json!({"conditions": decided("Approved")}), 24),
            (
                json!({"conditions": decided("Approved"), "certificate": "x"}),
                1,
            ),
            (json!({"conditions": decided("Denied")}), 1),
        ] {
            let request = json!({"metadata": {"creationTimestamp": start}, "status": status});
            let end = start + SignedDuration::from_hours(hours);
            assert!(!is_outdated(&request, end), "{request}");
            assert!(
                is_outdated(&request, end + SignedDuration::from_secs(1)),
                "{request}"
            );
        }
    }
}
