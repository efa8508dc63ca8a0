//! Signed JSON Web Tokens (RFC 7519) and the key sets that verify them (RFC 7517).
//!
//! The algorithms are those of kube-apiserver's OIDC authenticator, except ES512. There is no
//! `none` and no HMAC, so a public key can never serve as a shared secret.

use std::panic::RefUnwindSafe;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jiff::Timestamp;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Key, PkiError};

/// The size limit of a token. Identity providers put at most a few hundred groups into one.
pub const MAX_TOKEN_BYTES: usize = 32 << 10;
/// A token without a key ID is tried against every key.
pub const MAX_KEYS: usize = 32;
/// How far the issuer's clock may be ahead, in seconds.
const LEEWAY_SECONDS: i64 = 60;

/// Why a token was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It does not have the form of a JWT, or is too large.
    #[error("the token is not a JSON Web Token")]
    Malformed,
    /// No key of the set has signed it.
    #[error("the token is not signed by a known key")]
    Signature,
    /// It is from another issuer.
    #[error("the token is from another issuer")]
    Issuer,
    /// It is for another audience.
    #[error("the token is for another audience")]
    Audience,
    /// It has expired, is not valid yet, or has no expiry.
    #[error("the token has expired or is not valid yet")]
    Time,
}

/// What a token must match.
#[derive(Debug, Clone, Copy)]
pub struct Expected<'a> {
    /// The claim `iss`.
    pub issuer: &'a str,
    /// One entry of the claim `aud`.
    pub audience: &'a str,
    /// The current time.
    pub now: Timestamp,
}

/// A public key. Fields of other key types are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Jwk {
    kid: String,
    kty: String,
    r#use: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl Jwk {
    fn verify(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> Option<()> {
        let decode = |text: &str| BASE64.decode(text).ok();
        let rsa = |parameters| {
            let (n, e) = (decode(&self.n)?, decode(&self.e)?);
            RsaPublicKeyComponents { n, e }
                .verify(parameters, message, signed)
                .ok()
        };
        let ecdsa = |parameters| {
            let point = [vec![4], decode(&self.x)?, decode(&self.y)?].concat();
            UnparsedPublicKey::new(parameters, point)
                .verify(message, signed)
                .ok()
        };
        match (self.kty.as_str(), algorithm) {
            ("RSA", "RS256") => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            ("RSA", "RS384") => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            ("RSA", "RS512") => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            ("RSA", "PS256") => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            ("RSA", "PS384") => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            ("RSA", "PS512") => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            ("EC", "ES256") => ecdsa(&signature::ECDSA_P256_SHA256_FIXED),
            ("EC", "ES384") => ecdsa(&signature::ECDSA_P384_SHA384_FIXED),
            _ => None,
        }
    }
}

/// The public keys of an issuer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct KeySet {
    keys: Vec<Jwk>,
    #[serde(skip)]
    refresh: Refresh,
}

/// Asks for newer keys. It plays no part in comparing sets.
#[derive(Clone, Default)]
struct Refresh(Option<Arc<dyn Fn() + Send + Sync + RefUnwindSafe>>);

impl std::fmt::Debug for Refresh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Refresh")
    }
}

impl PartialEq for Refresh {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Refresh {}

impl KeySet {
    /// Sets what [`Self::request_refresh`] calls.
    #[must_use]
    pub fn with_refresh(
        mut self,
        refresh: impl Fn() + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        self.refresh = Refresh(Some(Arc::new(refresh)));
        self
    }

    /// Asks the owner of the set to look for newer keys. Returns whether it has one.
    pub fn request_refresh(&self) -> bool {
        self.refresh.0.as_ref().map(|refresh| refresh()).is_some()
    }

    /// Parses a JWKS document. Keys for encryption are left out.
    ///
    /// # Errors
    ///
    /// Fails unless it has between one and [`MAX_KEYS`] signing keys.
    pub fn parse(json: &[u8]) -> Result<Self, PkiError> {
        let mut set: Self = serde_json::from_slice(json).map_err(PkiError::malformed("key set"))?;
        set.keys
            .retain(|key| matches!(key.r#use.as_str(), "" | "sig"));
        if !(1..=MAX_KEYS).contains(&set.keys.len()) {
            let why = format!(
                "it has {} signing keys, expected 1 to {MAX_KEYS}",
                set.keys.len()
            );
            return Err(PkiError::malformed("key set")(why));
        }
        Ok(set)
    }

    /// Verifies a token and returns its claims.
    ///
    /// # Errors
    ///
    /// Fails unless a key of this set has signed it, it matches `expected`, and it expires.
    pub fn verify(&self, token: &str, expected: Expected<'_>) -> Result<Value, TokenError> {
        let parts = token
            .rsplit_once('.')
            .filter(|_| token.len() <= MAX_TOKEN_BYTES);
        let (message, signed) = parts.ok_or(TokenError::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(TokenError::Malformed)?;
        let decode = |part| BASE64.decode(part).map_err(|_| TokenError::Malformed);
        let parse = |part| {
            serde_json::from_slice::<Value>(&decode(part)?).map_err(|_| TokenError::Malformed)
        };
        let (header, claims, signed) = (parse(header)?, parse(claims)?, decode(signed)?);
        // The cheap check comes first, so that the tokens of other issuers cost no verification.
        if claims["iss"] != expected.issuer {
            return Err(TokenError::Issuer);
        }
        let algorithm = header["alg"].as_str().unwrap_or_default();
        let is_named = |key: &&Jwk| header["kid"].as_str().is_none_or(|id| id == key.kid);
        let mut keys = self.keys.iter().filter(is_named);
        if !keys.any(|key| key.verify(algorithm, message.as_bytes(), &signed).is_some()) {
            return Err(TokenError::Signature);
        }
        let audiences = match &claims["aud"] {
            Value::Array(all) => all,
            one => std::slice::from_ref(one),
        };
        if !audiences
            .iter()
            .any(|audience| audience == expected.audience)
        {
            return Err(TokenError::Audience);
        }
        let now = expected.now.as_second();
        let has_begun = |from: &Value| {
            from.as_i64()
                .is_some_and(|from| from <= now + LEEWAY_SECONDS)
        };
        let is_current = claims["exp"].as_i64().is_some_and(|until| now < until)
            && claims.get("nbf").is_none_or(has_begun);
        if is_current {
            Ok(claims)
        } else {
            Err(TokenError::Time)
        }
    }
}

/// Signs tokens with ES256.
#[derive(Debug)]
pub struct Signer {
    key: EcdsaKeyPair,
    public: KeySet,
}

impl Signer {
    /// Creates a signer.
    ///
    /// # Errors
    ///
    /// Fails if the system has no randomness.
    pub fn new(key: &Key) -> Result<Self, PkiError> {
        let (algorithm, random) = (
            &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
            SystemRandom::new(),
        );
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, &key.to_der(), &random);
        // The point follows one byte that marks it as uncompressed.
        let (x, y) = key.0.public_key_raw()[1..].split_at(32);
        let public = Jwk {
            kid: key.fingerprint(),
            kty: "EC".to_owned(),
            x: BASE64.encode(x),
            y: BASE64.encode(y),
            ..Jwk::default()
        };
        Ok(Self {
            key: pair.map_err(|error| PkiError::Sign(error.to_string()))?,
            public: KeySet {
                keys: vec![public],
                ..KeySet::default()
            },
        })
    }

    /// Returns the key set that verifies its tokens.
    pub const fn key_set(&self) -> &KeySet {
        &self.public
    }

    /// Returns that key set as a JWKS document.
    pub fn jwks(&self) -> Value {
        let Jwk { kid, kty, x, y, .. } = &self.public.keys[0];
        json!({"keys": [{"kid": kid, "kty": kty, "crv": "P-256", "x": x, "y": y}]})
    }

    /// Returns a token with these claims.
    ///
    /// # Errors
    ///
    /// Fails if the system has no randomness.
    pub fn sign(&self, claims: &Value) -> Result<String, PkiError> {
        let header = json!({"alg": "ES256", "kid": self.public.keys[0].kid});
        let message = [&header, claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let signed = self.key.sign(&SystemRandom::new(), message.as_bytes());
        let signed = signed.map_err(|error| PkiError::Sign(error.to_string()))?;
        Ok(format!("{message}.{}", BASE64.encode(signed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer() -> Signer {
        Signer::new(&Key::generate().unwrap()).unwrap()
    }

    fn expected() -> Expected<'static> {
        Expected {
            issuer: "https://issuer",
            audience: "muster",
            now: Timestamp::from_second(1_000).unwrap(),
        }
    }

    fn claims() -> Value {
        json!({"iss": "https://issuer", "aud": "muster", "exp": 1_001})
    }

    #[test]
    fn every_claim_is_checked() {
        let signer = signer();
        let keys = KeySet::parse(signer.jwks().to_string().as_bytes()).unwrap();
        for (claim, value, error) in [
            ("aud", json!(["other", "muster"]), None),
            ("nbf", json!(1_060), None),
            ("iss", json!("https://other"), Some(TokenError::Issuer)),
            ("aud", json!(["other"]), Some(TokenError::Audience)),
            ("aud", Value::Null, Some(TokenError::Audience)),
            ("exp", json!(1_000), Some(TokenError::Time)),
            ("exp", json!("9999"), Some(TokenError::Time)),
            ("exp", Value::Null, Some(TokenError::Time)),
            ("nbf", json!(1_061), Some(TokenError::Time)),
            ("nbf", json!("0"), Some(TokenError::Time)),
            (
                "large",
                json!("x".repeat(MAX_TOKEN_BYTES)),
                Some(TokenError::Malformed),
            ),
        ] {
            let mut claims = claims();
            claims[claim] = value;
            let token = signer.sign(&claims).unwrap();
            assert_eq!(keys.verify(&token, expected()).err(), error, "{claim}");
        }
    }

    #[test]
    fn forged_tokens_are_rejected() {
        let (signer, other) = (signer(), signer());
        let token = signer.sign(&claims()).unwrap();
        let [header, payload, signature] = token.split('.').collect::<Vec<_>>()[..] else {
            panic!("{token}")
        };
        let mut admin = claims();
        admin["sub"] = json!("admin");
        let encode = |part: Value| BASE64.encode(part.to_string());
        for forged in [
            other.sign(&claims()).unwrap(),
            format!("{header}.{}.{signature}", encode(admin)),
            format!("{}.{payload}.", encode(json!({"alg": "none"}))),
            format!("{}.{payload}.{signature}", encode(json!({"alg": "HS256"}))),
        ] {
            assert_eq!(
                signer.key_set().verify(&forged, expected()),
                Err(TokenError::Signature)
            );
        }
        for malformed in ["", "a.b", "a.b.c.d", "!.!.!"] {
            assert_eq!(
                signer.key_set().verify(malformed, expected()),
                Err(TokenError::Malformed)
            );
        }
    }

    /// OpenSSL made the key and the signatures.
    #[test]
    fn rsa_tokens_are_verified() {
        let fixture: Value = serde_json::from_str(include_str!("rsa_tokens.json")).unwrap();
        let keys = KeySet::parse(fixture.to_string().as_bytes()).unwrap();
        for algorithm in ["RS256", "RS512", "PS256"] {
            let token = fixture[algorithm].as_str().unwrap();
            assert_eq!(keys.verify(token, expected()), Ok(claims()), "{algorithm}");
        }
    }

    #[test]
    fn a_key_set_needs_a_bounded_number_of_signing_keys() {
        let parse = |keys: Vec<Value>| KeySet::parse(json!({"keys": keys}).to_string().as_bytes());
        assert!(parse(vec![json!({"use": "enc"})]).is_err());
        assert!(parse(vec![json!({}); MAX_KEYS]).is_ok());
        assert!(parse(vec![json!({}); MAX_KEYS + 1]).is_err());
        assert!(KeySet::parse(b"<html>").is_err());
    }
}
