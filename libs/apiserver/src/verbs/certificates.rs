//! kube-apiserver's admission plugins for certificate requests: `CertificateApproval`,
//! `CertificateSigning` and `CertificateSubjectRestriction`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_pki::{PkiError, SigningRequest};
use serde_json::Value;

use super::call::Call;
use crate::authz::MASTERS;
use crate::authz::attributes::{Attributes, ResourceAccess};
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::object::{self, Json};

pub(crate) const REQUESTS: &str = "certificatesigningrequests.certificates.k8s.io";
pub(crate) const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// Parses `spec.request`.
pub(crate) fn parse_request(object: &Value) -> Result<SigningRequest, PkiError> {
    SigningRequest::parse(
        &STANDARD
            .decode(object.at("spec.request").text())
            .unwrap_or_default(),
    )
}

/// Checks a write to a certificate request. Other objects pass.
pub(super) fn admit(call: &Call, new: &Value, old: Option<&Value>) -> ApiResult<()> {
    if &*call.def.key != REQUESTS {
        return Ok(());
    }
    let signer = new.at("spec.signerName").text();
    let changes = |path| old.is_some_and(|old| old.at(path) != new.at(path));
    let why = match call.subresource() {
        None if old.is_none() && signer == CLIENT_SIGNER && asks_for_masters(new) => {
            format!("use of {signer} signer with {MASTERS} group is not allowed")
        }
        Some("approval") if !may_use(call, "approve", signer) => {
            format!("user not permitted to approve requests with signerName {signer:?}")
        }
        Some("status")
            if (changes("status.certificate") || changes("status.conditions"))
                && !may_use(call, "sign", signer) =>
        {
            format!("user not permitted to sign requests with signerName {signer:?}")
        }
        _ => return Ok(()),
    };
    Err(ApiError::forbidden(
        &call.subject(object::meta_str(new, "name")),
        &why,
    ))
}

fn asks_for_masters(object: &Value) -> bool {
    let groups = parse_request(object).map(|request| request.subject.organizations);
    groups.is_ok_and(|groups| groups.iter().any(|group| group == MASTERS))
}

/// A role names a signer, or all signers of a domain as `example.org/*`.
fn may_use(call: &Call, verb: &str, signer: &str) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    [signer.to_owned(), format!("{domain}/*")]
        .into_iter()
        .any(|name| {
            let asked = Attributes::Resource(ResourceAccess {
                verb: verb.to_owned(),
                group: call.def.group.clone(),
                resource: "signers".to_owned(),
                name,
                ..ResourceAccess::default()
            });
            call.server.authorizer.decide(&call.user, &asked).allowed
        })
}
