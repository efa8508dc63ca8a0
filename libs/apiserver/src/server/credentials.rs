//! Authenticates the requests of one HTTPS listener.

use std::fmt;
use std::sync::Arc;

use http::HeaderMap;
use jiff::Timestamp;
use muster_pki::Certificate;

use crate::authn::{Authenticator, bearer_token};
use crate::authz::UserInfo;
use crate::store::Store;

/// Decides whether a client certificate is revoked. It runs for every request and watch event, so
/// it must be fast.
#[derive(Clone)]
pub struct Revocation(pub Arc<dyn Fn(&Certificate) -> bool + Send + Sync>);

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
}

impl ClientCertificate {
    /// A connection can outlive its certificate.
    pub(super) fn is_valid(&self) -> bool {
        let is_revoked = |revocation: &Revocation| revocation.0(&self.certificate);
        Timestamp::now() <= self.certificate.not_after && !self.revocation.iter().any(is_revoked)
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
