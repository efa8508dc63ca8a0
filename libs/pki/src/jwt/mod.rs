//! Signed JSON Web Tokens (RFC 7519) and the key sets that verify them (RFC 7517).

mod signatures;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Key, PkiError};

/// The size limit of a token, which has room for 1,000 groups with names of 140 bytes.
pub const MAX_TOKEN_BYTES: usize = 192 << 10;
/// A token without a key ID is tried against every key.
pub const MAX_KEYS: usize = 32;
/// How far the issuer's clock may be ahead, in seconds.
const LEEWAY_SECONDS: u64 = 60;

/// Why a token was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It does not have the form of a JWT, or needs an extension.
    #[error("the token is not a JSON Web Token, or has a critical header")]
    Malformed,
    /// It exceeds [`MAX_TOKEN_BYTES`].
    #[error("the token is larger than {} KiB", MAX_TOKEN_BYTES >> 10)]
    TooLarge,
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

impl From<jsonwebtoken::errors::Error> for TokenError {
    fn from(error: jsonwebtoken::errors::Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => Self::Signature,
            ErrorKind::InvalidIssuer => Self::Issuer,
            ErrorKind::InvalidAudience => Self::Audience,
            ErrorKind::ExpiredSignature | ErrorKind::ImmatureSignature => Self::Time,
            ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
                match &**claim {
                    "iss" => Self::Issuer,
                    "aud" => Self::Audience,
                    _ => Self::Time,
                }
            }
            _ => Self::Malformed,
        }
    }
}

/// Returns what a token claims, whether or not it is valid.
///
/// # Errors
///
/// Fails if the token is malformed or too large.
pub fn unverified_claims(token: &str) -> Result<Value, TokenError> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(TokenError::TooLarge);
    }
    Ok(jsonwebtoken::dangerous::insecure_decode_claims(token)?)
}

/// The public keys of an issuer, with their IDs.
#[derive(Debug, Clone, Default)]
pub struct KeySet(Vec<(Option<String>, DecodingKey)>);

impl KeySet {
    /// Parses a JWKS document. Keys for encryption and keys of unknown types are left out.
    ///
    /// # Errors
    ///
    /// Fails unless it has between one and [`MAX_KEYS`] signing keys.
    pub fn parse(json: &[u8]) -> Result<Self, PkiError> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let Document { keys } =
            serde_json::from_slice(json).map_err(PkiError::malformed("key set"))?;
        let signing = keys
            .iter()
            .filter(|it| it["use"] != "enc" && it["kty"] != "oct");
        let read = |key| {
            let key = Jwk::deserialize(key).ok()?;
            Some((key.common.key_id.clone(), DecodingKey::from_jwk(&key).ok()?))
        };
        let keys: Vec<_> = signing.filter_map(read).collect();
        if !(1..=MAX_KEYS).contains(&keys.len()) {
            let why = format!(
                "it has {} signing keys, expected 1 to {MAX_KEYS}",
                keys.len()
            );
            return Err(PkiError::malformed("key set")(why));
        }
        Ok(Self(keys))
    }

    /// Verifies a token and returns its claims.
    ///
    /// # Errors
    ///
    /// Fails unless a key of this set has signed it, it is from the `issuer` for one of the
    /// `audiences`, and it has an expiry that lies ahead.
    pub fn verify(
        &self,
        token: &str,
        issuer: &str,
        audiences: &[impl ToString],
    ) -> Result<Value, TokenError> {
        // The cheap check comes first, so that the tokens of other issuers cost no verification.
        if unverified_claims(token)?["iss"] != issuer {
            return Err(TokenError::Issuer);
        }
        signatures::install();
        let header = jsonwebtoken::decode_header(token)?;
        let mut rules = Validation::new(header.alg);
        rules.set_required_spec_claims(&["exp", "aud"]);
        rules.set_audience(audiences);
        // The leeway is only for the start of a token.
        (rules.leeway, rules.validate_nbf) = (LEEWAY_SECONDS, true);
        rules.reject_tokens_expiring_in_less_than = LEEWAY_SECONDS + 1;
        let named = self
            .0
            .iter()
            .filter(|it| header.kid.is_none() || it.0 == header.kid);
        let mut results = named.map(|it| Ok(jsonwebtoken::decode(token, &it.1, &rules)?.claims));
        let decided = results.find(|it| *it != Err(TokenError::Signature));
        decided.unwrap_or(Err(TokenError::Signature))
    }
}

/// Signs tokens with ES256.
#[derive(Debug)]
pub struct Signer {
    key: EncodingKey,
    header: Header,
    jwks: Value,
    public: KeySet,
}

impl Signer {
    /// Creates a signer.
    ///
    /// # Errors
    ///
    /// Fails if the key is unusable.
    pub fn new(key: &Key) -> Result<Self, PkiError> {
        // The point follows one byte that marks it as uncompressed.
        let (x, y) = key.0.public_key_raw()[1..].split_at(32);
        let jwks = json!({"keys": [{"kid": key.fingerprint(), "kty": "EC", "crv": "P-256",
            "x": BASE64.encode(x), "y": BASE64.encode(y)}]});
        Ok(Self {
            key: EncodingKey::from_ec_der(&key.to_der()),
            header: Header {
                kid: Some(key.fingerprint()),
                ..Header::new(Algorithm::ES256)
            },
            public: KeySet::parse(jwks.to_string().as_bytes())?,
            jwks,
        })
    }

    /// Returns the key set that verifies its tokens.
    pub const fn key_set(&self) -> &KeySet {
        &self.public
    }

    /// Returns that key set as a JWKS document.
    pub fn jwks(&self) -> Value {
        self.jwks.clone()
    }

    /// Returns a token with these claims.
    ///
    /// # Errors
    ///
    /// Fails if the system has no randomness.
    pub fn sign(&self, claims: &Value) -> Result<String, PkiError> {
        signatures::install();
        let signed = jsonwebtoken::encode(&self.header, claims, &self.key);
        signed.map_err(|error| PkiError::Sign(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer() -> Signer {
        Signer::new(&Key::generate().unwrap()).unwrap()
    }

    fn verify(keys: &KeySet, token: &str) -> Result<Value, TokenError> {
        keys.verify(token, "https://issuer", &["unused", "muster"])
    }

    fn in_seconds(seconds: i64) -> Value {
        (jiff::Timestamp::now().as_second() + seconds).into()
    }

    fn claims() -> Value {
        json!({"iss": "https://issuer", "aud": "muster", "exp": in_seconds(600)})
    }

    #[test]
    fn every_claim_is_checked() {
        let signer = signer();
        for (claim, value, error) in [
            ("aud", json!(["other", "muster"]), None),
            ("nbf", in_seconds(60), None),
            ("exp", json!(99_999_999_999.5), None),
            ("iss", json!("https://other"), Some(TokenError::Issuer)),
            ("aud", json!(["other"]), Some(TokenError::Audience)),
            ("aud", Value::Null, Some(TokenError::Audience)),
            ("exp", in_seconds(0), Some(TokenError::Time)),
            ("exp", json!("99999999999"), Some(TokenError::Time)),
            ("exp", Value::Null, Some(TokenError::Time)),
            ("nbf", in_seconds(600), Some(TokenError::Time)),
            ("nbf", json!("0"), Some(TokenError::Time)),
            (
                "large",
                json!("x".repeat(MAX_TOKEN_BYTES)),
                Some(TokenError::TooLarge),
            ),
        ] {
            let mut claims = claims();
            claims[claim] = value;
            let token = signer.sign(&claims).unwrap();
            assert_eq!(verify(signer.key_set(), &token).err(), error, "{claim}");
        }
    }

    #[test]
    fn forged_tokens_are_rejected() {
        let (mut signer, other) = (signer(), signer());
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
            format!("{}.{payload}.{signature}", encode(json!({"alg": "HS256"}))),
        ] {
            assert_eq!(
                verify(signer.key_set(), &forged),
                Err(TokenError::Signature)
            );
        }
        let unsigned = format!("{}.{payload}.", encode(json!({"alg": "none"})));
        signer.header.crit = Some(vec!["unknown".to_owned()]);
        let critical = signer.sign(&claims()).unwrap();
        for malformed in ["", "a.b", "a.b.c.d", "!.!.!", &unsigned, &critical] {
            assert_eq!(
                verify(signer.key_set(), malformed),
                Err(TokenError::Malformed)
            );
        }
    }

    /// OpenSSL made the key and the signatures. The time of a token counts only after its signature.
    #[test]
    fn rsa_tokens_are_verified() {
        let fixture: Value = serde_json::from_str(include_str!("rsa_tokens.json")).unwrap();
        let keys = KeySet::parse(fixture.to_string().as_bytes()).unwrap();
        for algorithm in ["RS256", "RS512", "PS256"] {
            let token = fixture[algorithm].as_str().unwrap();
            assert_eq!(verify(&keys, token), Err(TokenError::Time), "{algorithm}");
            let [header, _, signature] = token.split('.').collect::<Vec<_>>()[..] else {
                panic!("{token}")
            };
            let forged = format!(
                "{header}.{}.{signature}",
                BASE64.encode(claims().to_string())
            );
            assert_eq!(verify(&keys, &forged), Err(TokenError::Signature));
        }
    }

    #[test]
    fn a_key_set_needs_a_bounded_number_of_signing_keys() {
        let parse = |keys: Vec<Value>| KeySet::parse(json!({"keys": keys}).to_string().as_bytes());
        let key = signer().jwks()["keys"][0].take();
        let mut for_encryption = key.clone();
        for_encryption["use"] = "enc".into();
        let refusal = |parsed: Result<KeySet, PkiError>| parsed.err().unwrap().to_string();
        let none = refusal(parse(vec![
            for_encryption,
            json!({"kty": "oct", "k": "YQ"}),
        ]));
        assert!(none.contains("it has 0 signing keys"), "{none}");
        assert!(parse(vec![json!({"kty": "new"}), key.clone()]).is_ok());
        assert!(parse(vec![key.clone(); MAX_KEYS]).is_ok());
        let many = refusal(parse(vec![key; MAX_KEYS + 1]));
        assert!(
            many.contains(&format!("it has {} signing keys", MAX_KEYS + 1)),
            "{many}"
        );
        let page = refusal(KeySet::parse(b"<html>"));
        assert!(
            page.contains("key set") && page.contains("expected value"),
            "{page}"
        );
    }
}
