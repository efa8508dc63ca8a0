//! Authenticates the requests of one HTTPS listener.

use std::fmt;
use std::sync::Arc;

use http::HeaderMap;
use jiff::Timestamp;
use muster_pki::Certificate;

use super::mirror::Mirror;
use crate::authn::{Authenticator, bearer_token};
use crate::authz::UserInfo;
use crate::model::standing::Standing;
use crate::store::Store;

/// Decides whether a client certificate is revoked, for every request and watch event.
#[derive(Clone)]
pub struct Revocation {
    /// A connection asks again only after a change of the `records`.
    pub is_revoked: Arc<dyn Fn(&Certificate) -> bool + Send + Sync>,
    /// All objects that the answer depends on.
    pub records: Mirror,
}

impl fmt::Debug for Revocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Revocation")
    }
}

/// The certificate of a connection, which the TLS handshake has verified.
pub(super) struct ClientCertificate {
    certificate: Certificate,
    pub(super) user: Arc<UserInfo>,
    revocation: Option<Revocation>,
    standing: Standing,
}

impl ClientCertificate {
    /// A connection can outlive its certificate.
    pub(super) fn is_valid(&self) -> bool {
        let is_honored = |it: &Revocation| {
            let decide = || !(it.is_revoked)(&self.certificate);
            self.standing.holds(it.records.changes(), decide)
        };
        Timestamp::now() <= self.certificate.not_after && self.revocation.iter().all(is_honored)
    }
}

/// The credentials that a listener accepts.
pub(super) struct Credentials {
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) revocation: Option<Revocation>,
    /// The user for requests without credentials, if those are accepted.
    pub(super) anonymous: Option<Arc<UserInfo>>,
}

impl Credentials {
    /// Returns `None` if the certificate names no user.
    pub(super) fn read_certificate(&self, der: &[u8]) -> Option<ClientCertificate> {
        let certificate = Certificate::from_der(der).ok()?;
        let user = UserInfo {
            username: Some(certificate.subject.common_name.clone())
                .filter(|name| !name.is_empty())?,
            groups: certificate.subject.organizations.clone(),
            ..UserInfo::default()
        };
        let (user, revocation) = (Arc::new(user.authenticated()), self.revocation.clone());
        Some(ClientCertificate {
            certificate,
            user,
            revocation,
            standing: Standing::default(),
        })
    }

    /// Authenticates a request without a valid certificate. Rejected credentials never fall back to
    /// the anonymous user.
    pub(super) fn user(
        &self,
        store: &Store,
        headers: &HeaderMap,
        has_certificate: bool,
    ) -> Option<Arc<UserInfo>> {
        match bearer_token(headers) {
            Some(token) => self.authenticator.user(store, token),
            None => self.anonymous.clone().filter(|_| !has_certificate),
        }
    }
}
