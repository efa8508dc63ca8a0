//! Authenticates and authorizes the client of a call.

use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::UserInfo;
use muster_pki::Certificate;
use tonic::Status;

use super::errors::denied;
use super::options::IsRevoked;
use super::reviews::{Reviews, Right, User};

/// The certificate of a connection, which the TLS handshake has verified.
pub(super) struct ClientCertificate {
    certificate: Certificate,
    user: Arc<User>,
    is_revoked: Option<IsRevoked>,
}

impl ClientCertificate {
    /// Returns `None` if the certificate names no user.
    pub(super) fn read(der: &[u8], is_revoked: Option<IsRevoked>) -> Option<Arc<Self>> {
        let certificate = Certificate::from_der(der).ok()?;
        let subject = certificate.subject.clone();
        let user = User::new(UserInfo {
            username: Some(Some(subject.common_name).filter(|name| !name.is_empty())?),
            groups: Some(
                [
                    subject.organizations,
                    vec!["system:authenticated".to_owned()],
                ]
                .concat(),
            ),
            ..UserInfo::default()
        });
        Some(Arc::new(Self {
            certificate,
            user,
            is_revoked,
        }))
    }

    /// A connection can outlive its certificate.
    fn user(&self) -> Result<Arc<User>, Status> {
        if Timestamp::now() > self.certificate.not_after {
            Err(Status::unauthenticated(
                "the client certificate has expired",
            ))
        } else if self
            .is_revoked
            .as_ref()
            .is_some_and(|it| it(&self.certificate))
        {
            Err(Status::unauthenticated("the client certificate is revoked"))
        } else {
            Ok(Arc::clone(&self.user))
        }
    }
}

/// The credentials of a call.
#[derive(Clone)]
pub(super) struct Caller {
    reviews: Arc<Reviews>,
    authorization: Option<HeaderValue>,
    certificate: Option<Arc<ClientCertificate>>,
}

impl Caller {
    pub(super) fn new(
        reviews: Arc<Reviews>,
        headers: &HeaderMap,
        certificate: Option<Arc<ClientCertificate>>,
    ) -> Self {
        let authorization = headers.get(AUTHORIZATION).cloned();
        Self {
            reviews,
            authorization,
            certificate,
        }
    }

    fn token(&self) -> Option<&str> {
        let (scheme, token) = self
            .authorization
            .as_ref()?
            .to_str()
            .ok()?
            .split_once(' ')?;
        Some(token.trim()).filter(|it| scheme.eq_ignore_ascii_case("bearer") && !it.is_empty())
    }

    /// Returns the user of the token or else that of the certificate, in OCM's order.
    pub(super) async fn user(&self) -> Result<Arc<User>, Status> {
        if let Some(token) = self.token()
            && let Some(user) = self.reviews.user(token).await?
        {
            return Ok(user);
        }
        match (&self.certificate, self.token()) {
            (Some(certificate), _) => certificate.user(),
            (None, Some(_)) => Err(Status::unauthenticated("token not authenticated")),
            (None, None) => Err(Status::unauthenticated("no token or client certificate")),
        }
    }

    /// Checks the login of a quiet call. A token can be revoked only by taking its rights. A certificate
    /// has its own revocation, so a fleet of idle agents causes no access reviews.
    pub(super) async fn recheck(&self, right: &Right) -> Result<(), Status> {
        let user = self.user().await?;
        match self.token() {
            Some(_) => self.authorize(&user, right).await,
            None => Ok(()),
        }
    }

    /// Checks what can be checked without asking the hub's API.
    pub(super) fn check_certificate(&self) -> Result<(), Status> {
        let only = self
            .certificate
            .as_ref()
            .filter(|_| self.authorization.is_none());
        only.map_or(Ok(()), |certificate| certificate.user().map(drop))
    }

    /// Fails unless `user`, the result of [`Self::user`], has a right.
    pub(super) async fn authorize(&self, user: &User, right: &Right) -> Result<(), Status> {
        if self.reviews.allows(user, right).await? {
            return Ok(());
        }
        Err(denied(format_args!(
            "user {:?} is not allowed to {right}",
            user.name()
        )))
    }
}
