//! Certificates, signing requests and tokens, which come from clients that are not yet trusted.

use muster_fuzz::Corpus;
use muster_pki::jwt::{KeySet, Signer};
use muster_pki::{Authority, Certificate, Key, SigningRequest};
use muster_registration::names::agent_subject;
use serde_json::json;

#[test]
fn fuzz_certificates_and_requests() {
    let ca = Authority::generate().unwrap();
    let request = SigningRequest::create(&agent_subject("edge", "a"), ca.key()).unwrap();
    let der = [ca.pem(), &request].map(|text| pem::parse(text).unwrap().into_contents());
    Corpus::text(der).fuzz(|input| {
        let _ = Certificate::from_der(input).map(|it| (it.key_id(), it.issuer_key_id()));
        let _ = SigningRequest::parse(
            pem::encode(&pem::Pem::new("CERTIFICATE REQUEST", input)).as_bytes(),
        );
    });
}

fn signed() -> (Signer, String) {
    let signer = Signer::new(&Key::generate().unwrap()).unwrap();
    let token = signer
        .sign(&json!({"iss": "hub", "aud": ["api"], "sub": "a", "exp": u32::MAX}))
        .unwrap();
    (signer, token)
}

/// A token that differs from the signed one is never valid.
#[test]
fn fuzz_tokens() {
    let (signer, token) = signed();
    Corpus::text([token.clone()])
        .short_run(1_000)
        .fuzz_text(|text| {
            assert_eq!(
                signer.key_set().verify(text, "hub", &["api"]).is_ok(),
                text == token
            );
        });
}

#[test]
fn fuzz_key_sets() {
    let (signer, token) = signed();
    Corpus::json([signer.jwks()]).short_run(500).fuzz(|input| {
        let _ = KeySet::parse(input).map(|keys| keys.verify(&token, "hub", &["api"]));
    });
}
