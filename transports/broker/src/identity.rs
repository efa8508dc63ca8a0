//! Client authentication.
//!
//! A client is identified by a known certificate name, else by user and password if it sends them,
//! else as anonymous if that is allowed. So a client with an unrelated certificate can still log
//! in, and a wrong password never falls back to anonymous.
//!
//! ```
//! use muster_broker::Identities;
//! use muster_cloudevents::access::Principal;
//!
//! let identities = Identities::default().certificate("hub", Principal::Source("hub1".into()))?;
//! let plain_text = identities.user("edge-1", "secret", Principal::Agent("edge-1".into()));
//! assert!(plain_text.is_err()); // passwords must be hashed
//! # Ok::<(), muster_broker::IdentityError>(())
//! ```

use std::collections::HashMap;
use std::net::IpAddr;

use muster_api::agent_user::cluster_of;
use muster_cloudevents::access::Principal;

use crate::client_ids::ClientIds;
use crate::password::{Hash, HashError};
use crate::verifier::{LoginResult, Verifier};

/// The identities that a broker accepts.
#[derive(Debug, Default)]
pub struct Identities {
    users: HashMap<String, (Hash, Principal)>,
    certificates: HashMap<String, Principal>,
    anonymous: Option<Principal>,
    /// The hash that unknown users are checked against, so that timing reveals nothing.
    decoy: Option<Hash>,
    verifier: Verifier,
    client_ids: ClientIds,
}

/// An invalid identity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The password hash is invalid.
    #[error("user {user:?}: {source}")]
    Hash {
        /// The user.
        user: String,
        /// The cause.
        source: HashError,
    },
    /// A duplicate name.
    #[error("{what} {name:?} is listed twice")]
    Duplicate {
        /// A user, a certificate or a client id.
        what: &'static str,
        /// Its name.
        name: String,
    },
}

/// An authenticated client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Its user or certificate name. `None` for anonymous clients.
    pub(crate) name: Option<String>,
    /// The hash that its password has matched.
    hash: Option<Hash>,
    pub(crate) principal: Principal,
}

impl Identity {
    /// Returns whether its name is that in a certificate.
    pub(crate) const fn is_certified(&self) -> bool {
        self.name.is_some() && self.hash.is_none()
    }
}

/// Why authentication failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unknown {
    Credentials,
    /// Too many logins are waiting for verification.
    Busy,
    Certificate,
    Anonymous,
}

impl Identities {
    /// Adds a user with a password hash from [`hash_password`](crate::hash_password).
    ///
    /// # Errors
    ///
    /// Fails if the hash is not argon2 or the user already exists.
    pub fn user(
        mut self,
        name: &str,
        hash: &str,
        principal: Principal,
    ) -> Result<Self, IdentityError> {
        let hash = Hash::parse(hash).map_err(|source| IdentityError::Hash {
            user: name.to_owned(),
            source,
        })?;
        self.decoy.get_or_insert_with(|| hash.clone());
        self.know(name, &principal);
        match self.users.insert(name.to_owned(), (hash, principal)) {
            None => Ok(self),
            Some(_) => Err(IdentityError::Duplicate {
                what: "user",
                name: name.to_owned(),
            }),
        }
    }

    /// Accepts certificates with this common name. OCM's agent certificates
    /// (`system:open-cluster-management:<cluster>:<agent>`) need no entry.
    ///
    /// # Errors
    ///
    /// Fails if the name already exists.
    pub fn certificate(
        mut self,
        common_name: &str,
        principal: Principal,
    ) -> Result<Self, IdentityError> {
        self.know(common_name, &principal);
        match self.certificates.insert(common_name.to_owned(), principal) {
            None => Ok(self),
            Some(_) => Err(IdentityError::Duplicate {
                what: "certificate",
                name: common_name.to_owned(),
            }),
        }
    }

    /// Reserves a client id for a principal. Ids derived from its name, such as
    /// `edge-1-work-agent`, need no entry.
    ///
    /// # Errors
    ///
    /// Fails if another principal has the client id.
    pub fn client_id(
        mut self,
        client_id: &str,
        principal: &Principal,
    ) -> Result<Self, IdentityError> {
        if self.client_ids.list(client_id, principal) {
            return Ok(self);
        }
        Err(IdentityError::Duplicate {
            what: "client id",
            name: client_id.to_owned(),
        })
    }

    fn know(&mut self, login: &str, principal: &Principal) {
        self.client_ids.name(login, principal);
        if let Principal::Agent(name) | Principal::Source(name) = principal {
            self.client_ids.name(name, principal);
        }
    }

    /// Records that certificates can identify unlisted clusters.
    pub(crate) fn expect_unlisted(&mut self) {
        self.client_ids.open();
    }

    /// Returns whether the client may use this client id.
    pub(crate) fn may_use(&self, identity: &Identity, client_id: &str) -> bool {
        let login = identity.name.as_deref();
        self.client_ids
            .may_use(&identity.principal, login, client_id)
    }

    /// Accepts anonymous clients as this principal.
    #[must_use]
    pub fn allow_anonymous(mut self, principal: Principal) -> Self {
        if let Principal::Agent(name) | Principal::Source(name) = &principal {
            self.client_ids.name(name, &principal);
        }
        self.anonymous = Some(principal);
        self
    }

    /// Returns all configured principals, each with a label for error messages.
    pub(crate) fn principals(&self) -> impl Iterator<Item = (String, &Principal)> {
        let users = self.users.iter();
        let users = users.map(|(name, (_, principal))| (format!("user {name:?}"), principal));
        let certificates = self.certificates.iter();
        let certificates =
            certificates.map(|(name, principal)| (format!("certificate {name:?}"), principal));
        let anonymous = self.anonymous.iter();
        let anonymous = anonymous.map(|principal| ("anonymous clients".to_owned(), principal));
        users.chain(certificates).chain(anonymous)
    }

    pub(crate) fn has_certificates(&self) -> bool {
        !self.certificates.is_empty()
    }

    /// Authenticates a client by its certificate name and credentials.
    pub(crate) async fn identify(
        &self,
        from: IpAddr,
        common_name: Option<&str>,
        user: Option<&str>,
        password: Option<&[u8]>,
    ) -> Result<Identity, Unknown> {
        if let Some(name) = common_name
            && let Some(principal) = self.holder(name)
        {
            return Ok(Identity {
                name: Some(name.to_owned()),
                hash: None,
                principal,
            });
        }
        // A password without a user is a login, too.
        if user.is_some() || password.is_some() {
            let user = user.unwrap_or_default();
            let password = password.unwrap_or_default();
            return self.login(from, user, password).await;
        }
        match &self.anonymous {
            Some(principal) => Ok(Identity {
                name: None,
                hash: None,
                principal: principal.clone(),
            }),
            None if common_name.is_some() => Err(Unknown::Certificate),
            None => Err(Unknown::Anonymous),
        }
    }

    /// Returns whether a client that other identities have authenticated has the same entry here.
    pub(crate) fn accepts(&self, identity: &Identity) -> bool {
        let principal = match (&identity.name, &identity.hash) {
            (Some(user), Some(hash)) => {
                let entry = self.users.get(user).filter(|(own, _)| own == hash);
                entry.map(|(_, principal)| principal.clone())
            }
            (Some(common_name), None) => self.holder(common_name),
            (None, _) => self.anonymous.clone(),
        };
        principal.as_ref() == Some(&identity.principal)
    }

    fn holder(&self, common_name: &str) -> Option<Principal> {
        let known = self.certificates.get(common_name).cloned();
        known.or_else(|| cluster_of(common_name).map(|name| Principal::Agent(name.to_owned())))
    }

    async fn login(&self, from: IpAddr, user: &str, password: &[u8]) -> Result<Identity, Unknown> {
        let known = self.users.get(user);
        let Some(hash) = known.map(|(hash, _)| hash).or(self.decoy.as_ref()) else {
            return Err(Unknown::Credentials);
        };
        match (
            self.verifier.verify(from, user, hash, password).await,
            known,
        ) {
            (LoginResult::Right, Some((_, principal))) => Ok(Identity {
                name: Some(user.to_owned()),
                hash: Some(hash.clone()),
                principal: principal.clone(),
            }),
            (LoginResult::Busy, _) => Err(Unknown::Busy),
            (LoginResult::Right | LoginResult::Wrong, _) => {
                self.verifier.slow_down(from).await;
                Err(Unknown::Credentials)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn agent(name: &str) -> Principal {
        Principal::Agent(name.to_owned())
    }

    /// A hash that costs next to nothing.
    fn hash(password: &str) -> String {
        use argon2::password_hash::{PasswordHasher, SaltString};
        let params = argon2::Params::new(8, 1, 1, None).unwrap();
        let salt = SaltString::encode_b64(b"salt of a test").unwrap();
        argon2::Argon2::new(argon2::Algorithm::Argon2id, argon2::Version::V0x13, params)
            .hash_password(password.as_bytes(), &salt)
            .unwrap()
            .to_string()
    }

    fn known() -> Identities {
        Identities::default()
            .user("one", &hash("secret"), agent("c1"))
            .unwrap()
            .certificate("hub", Principal::Source("hub1".to_owned()))
            .unwrap()
    }

    #[test]
    fn certificates_of_ocm_name_their_cluster() {
        for (name, cluster) in [
            ("system:open-cluster-management:c1:agent-x", Some("c1")),
            ("system:open-cluster-management:c1", None),
            ("system:open-cluster-management:c1:", None),
            ("system:open-cluster-management::agent", None),
            ("system:open-cluster-management:c1:addon:x", None),
            ("system:open-cluster-managementc1:agent", None),
            ("c1", None),
        ] {
            assert_eq!(cluster_of(name), cluster, "{name}");
        }
    }

    #[tokio::test]
    async fn a_known_certificate_comes_first_then_the_password() {
        let known = known();
        let by = async |name, user: Option<&str>, password: Option<&str>| {
            let password = password.map(str::as_bytes);
            let identity = known.identify(HERE, name, user, password).await;
            identity.map(|identity| identity.principal)
        };
        let source = Ok(Principal::Source("hub1".to_owned()));
        assert_eq!(by(Some("hub"), None, None).await, source);
        assert_eq!(by(Some("hub"), Some("one"), Some("no")).await, source);
        let ocm = Some("system:open-cluster-management:c2:a");
        assert_eq!(by(ocm, None, None).await, Ok(agent("c2")));
        let login = by(Some("other"), Some("one"), Some("secret")).await;
        assert_eq!(login, Ok(agent("c1")));
        assert_eq!(
            by(Some("other"), None, None).await,
            Err(Unknown::Certificate)
        );
        assert_eq!(by(None, None, None).await, Err(Unknown::Anonymous));
    }

    /// This holds even if anonymous clients are allowed.
    #[tokio::test]
    async fn a_failed_login_never_falls_back() {
        for known in [known(), known().allow_anonymous(Principal::Everything)] {
            for (user, password) in [
                (Some("one"), Some("wrong")),
                (Some("one"), None),
                (Some("two"), Some("secret")),
                (Some(""), Some("secret")),
                (None, Some("secret")),
            ] {
                let found = known
                    .identify(HERE, None, user, password.map(str::as_bytes))
                    .await;
                assert_eq!(found, Err(Unknown::Credentials), "{user:?} {password:?}");
            }
        }
    }

    /// An unknown user must take as long as a known one.
    #[test]
    fn unknown_users_are_verified_against_a_real_hash() {
        let known = known();
        assert_eq!(known.decoy.unwrap().0, known.users["one"].0.0);
    }

    #[test]
    fn duplicate_names_and_invalid_hashes_are_rejected() {
        let error = known().user("one", &hash("x"), agent("c2")).unwrap_err();
        assert_eq!(error.to_string(), "user \"one\" is listed twice");
        let error = known().certificate("hub", agent("c2")).unwrap_err();
        assert_eq!(error.to_string(), "certificate \"hub\" is listed twice");
        let error = known().user("two", "secret", agent("c2")).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("user \"two\": not an argon2 hash")
        );
    }
}
