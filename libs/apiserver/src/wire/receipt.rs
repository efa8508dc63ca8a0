//! The least that a client needs to know of an object that it has: which state that is in now.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Fields<'a> {
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    uid: Option<&'a RawValue>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    resource_version: Option<&'a RawValue>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    generation: Option<&'a RawValue>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    finalizers: Option<&'a RawValue>,
}

/// Returns the receipt for an object with this metadata, both as JSON.
pub(crate) fn of(metadata: &[u8]) -> Bytes {
    let fields = serde_json::from_slice::<Fields<'_>>(metadata);
    let fields = fields.and_then(|it| serde_json::to_vec(&it));
    let head = br#"{"kind":"Receipt","apiVersion":"muster.dev/v1","metadata":"#;
    let kept = fields.as_deref().unwrap_or(metadata);
    [&head[..], kept, b"}"].concat().into()
}
