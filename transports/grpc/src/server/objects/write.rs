//! Writes an agent's object to the hub's API, as that agent.
//!
//! OCM's server writes with its own identity. Impersonation instead keeps the API's admission rules in
//! force, such as who may accept a cluster, and puts the true requester into a CSR.

use http::{HeaderName, HeaderValue};
use kube::api::{DynamicObject, Patch, PatchParams, PostParams, Request, TypeMeta};
use kube::{Api, ResourceExt};
use muster_api::constants::CLUSTER_NAME_LABEL_KEY;
use muster_apimachinery::validation::is_dns_subdomain;
use muster_cloudevents::{Action, EventType, SubResource};
use serde_json::json;
use tonic::Status;

use super::kind::{ADD_ON, EVENT, Kind, REQUEST, Scope};
use crate::server::errors::{bad_request, denied, from_api};
use crate::server::reviews::User;

/// Only OCM's own hub signs for this name.
const GRPC_SIGNER: &str = "open-cluster-management.io/grpc";
/// The signer of the CA that the hub's API and this server trust.
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

pub(super) async fn write(
    api: Api<DynamicObject>,
    kind: &Kind,
    cluster: &str,
    user: &User,
    event_type: &EventType,
    data: &[u8],
) -> Result<(), Status> {
    let mut object: DynamicObject = serde_json::from_slice(data).map_err(bad_request)?;
    let named = match kind.scope {
        Scope::Name => object.metadata.name.as_ref(),
        Scope::Label => object.labels().get(CLUSTER_NAME_LABEL_KEY),
        Scope::Namespace => object.metadata.namespace.as_ref(),
    };
    if named.is_none_or(|named| named != cluster) {
        return Err(denied(format_args!(
            "the {} is not of cluster {cluster}",
            kind.name
        )));
    }
    let resource = kind.resource();
    object.types = Some(TypeMeta {
        api_version: resource.api_version,
        kind: resource.kind,
    });
    if kind.name == REQUEST
        && let Some(signer) = object.data.pointer_mut("/spec/signerName")
        && signer == GRPC_SIGNER
    {
        *signer = CLIENT_SIGNER.into();
    }
    let mut request = request(&Request::new(api.resource_url()), kind, event_type, &object)?;
    impersonate(request.headers_mut(), user)
        .ok_or_else(|| bad_request("invalid user name or group"))?;
    match api.into_client().request_text(request).await {
        // An expired event needs no update, as upstream.
        Err(kube::Error::Api(status))
            if status.code == 404
                && kind.name == EVENT
                && event_type.action != Action::CreateRequest =>
        {
            Ok(())
        }
        result => result.map(drop).map_err(from_api),
    }
}

fn request(
    url: &Request,
    kind: &Kind,
    event_type: &EventType,
    object: &DynamicObject,
) -> Result<http::Request<Vec<u8>>, Status> {
    let (params, name) = (PostParams::default(), object.name_any());
    let body = serde_json::to_vec(object).map_err(bad_request)?;
    let is_status = event_type.sub_resource == SubResource::Status && kind.status.is_some();
    if event_type.action == Action::CreateRequest {
        url.create(&params, body)
    } else if !is_dns_subdomain(&name) {
        return Err(bad_request("metadata.name is not a DNS subdomain"));
    } else if kind.name == EVENT {
        let series = Patch::Merge(json!({"series": object.data["series"]}));
        url.patch(&name, &PatchParams::default(), &series)
    } else if is_status || kind.name == ADD_ON {
        url.replace_subresource("status", &name, &params, body)
    } else {
        url.replace(&name, &params, body)
    }
    .map_err(bad_request)
}

/// The user's extra attributes are left out, because each would need a right of its own.
fn impersonate(headers: &mut http::HeaderMap, user: &User) -> Option<()> {
    let groups = user.info.groups.iter().flatten();
    let groups = groups.map(|group| ("impersonate-group", group.as_str()));
    // Without a name, the request would be the hub's own.
    let name = Some(user.name()).filter(|name| !name.is_empty())?;
    for (header, value) in groups.chain([("impersonate-user", name)]) {
        headers.append(
            HeaderName::from_static(header),
            HeaderValue::from_str(value).ok()?,
        );
    }
    Some(())
}
