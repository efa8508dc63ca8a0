//! The credentials of a kubeconfig's user at one moment. No error quotes them.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::HeaderValue;
use jiff::Timestamp;
use kube::config::AuthInfo;
use muster_net::pem;
use rustls::InconsistentKeys;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use secrecy::ExposeSecret;

use crate::login_error::LoginError;
use crate::plugin::Issued;

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) authorization: Option<HeaderValue>,
    /// The client certificate and its key, as PEM.
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl Credentials {
    /// Returns whether the user's plugin is asked. As in kubectl, a token goes first.
    pub(crate) const fn needs_plugin(user: &AuthInfo) -> bool {
        user.exec.is_some() && user.token.is_none() && user.token_file.is_none()
    }

    /// Reads the user's files, and adds what its plugin has issued.
    pub(crate) fn read(user: &AuthInfo, issued: &Issued) -> Result<Self, LoginError> {
        let key_data = user
            .client_key_data
            .as_ref()
            .map(ExposeSecret::expose_secret);
        let identity = match (&issued.client_certificate_data, &issued.client_key_data) {
            (None, None) => (
                data_or_file(
                    "client-certificate",
                    user.client_certificate_data.as_deref(),
                    user.client_certificate.as_deref(),
                )?,
                data_or_file("client-key", key_data, user.client_key.as_deref())?,
            ),
            (chain, key) => (chain.clone().map(Into::into), key.clone().map(Into::into)),
        };
        if identity.0.is_some() != identity.1.is_some() {
            return Err(LoginError::HalfPair);
        }
        let token = issued
            .token
            .clone()
            .map_or_else(|| token(user), |it| Ok(Some(it)))?;
        let authorization = match (token, &user.username, &user.password) {
            (Some(token), ..) if !token.trim().is_empty() => {
                Some(format!("Bearer {}", token.trim()))
            }
            (_, Some(name), Some(password)) => {
                let pair = format!("{name}:{}", password.expose_secret());
                Some(format!("Basic {}", STANDARD.encode(pair)))
            }
            _ => None,
        };
        let authorization = authorization.map(HeaderValue::try_from).transpose();
        let mut authorization = authorization.map_err(|_| LoginError::Token)?;
        if let Some(header) = &mut authorization {
            header.set_sensitive(true);
        }
        Ok(Self {
            authorization,
            identity: identity.0.zip(identity.1),
        })
    }

    /// Returns the client certificate for TLS, if there is one.
    pub(crate) fn certificate(&self) -> Result<Option<Arc<SingleCertAndKey>>, LoginError> {
        let Some((chain, key)) = &self.identity else {
            return Ok(None);
        };
        let chain = pem::certificates(chain).map_err(|_| LoginError::Certificate)?;
        let key = pem::private_key(key).map_err(|_| LoginError::Key)?;
        let key = rustls::crypto::ring::sign::any_supported_type(&key)
            .map_err(|_| LoginError::KeyType)?;
        let pair = CertifiedKey::new(chain, key);
        // The check cannot read X.509 v1, which servers accept.
        if pair.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err(LoginError::OtherKey);
        }
        Ok(Some(Arc::new(pair.into())))
    }
}

fn token(user: &AuthInfo) -> Result<Option<String>, LoginError> {
    if let Some(provider) = user.auth_provider.as_ref().filter(|it| it.name == "oidc") {
        // A refresh can invalidate the refresh token that kubectl has.
        let token = provider.config.get("id-token");
        let token = token
            .filter(|token| !has_expired(token))
            .ok_or(LoginError::IdToken)?;
        return Ok(Some(token.clone()));
    }
    let inline = user.token.as_ref().map(|it| it.expose_secret().to_owned());
    match user.token_file.as_ref().filter(|it| !it.is_empty()) {
        Some(file) => muster_privatefiles::read_text(file)
            .or_else(|error| inline.ok_or_else(|| unreadable("tokenFile", file, &error)))
            .map(Some),
        None => Ok(inline),
    }
}

fn has_expired(jwt: &str) -> bool {
    let expiry = || {
        let claims = URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?;
        serde_json::from_slice::<serde_json::Value>(&claims).ok()?["exp"].as_i64()
    };
    expiry().is_some_and(|seconds| seconds <= Timestamp::now().as_second())
}

fn data_or_file(
    key: &'static str,
    data: Option<&str>,
    file: Option<&str>,
) -> Result<Option<Vec<u8>>, LoginError> {
    let is_set = |text: &&str| !text.is_empty();
    if let Some(data) = data.filter(is_set) {
        let decoded = STANDARD.decode(data.split_whitespace().collect::<String>());
        return Ok(Some(decoded.map_err(|_| LoginError::Base64(key))?));
    }
    let read = |file| std::fs::read(file).map_err(|error| unreadable(key, file, &error));
    file.filter(is_set).map(read).transpose()
}

fn unreadable(key: &'static str, file: &str, error: &std::io::Error) -> LoginError {
    let (file, why) = (file.to_owned(), error.to_string());
    LoginError::File { key, file, why }
}
