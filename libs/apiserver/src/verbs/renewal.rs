//! Renews a Lease with a request of a few bytes, and mostly without a write. See ADR 0047.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use memchr::{memchr, memmem};
use serde_json::json;

use super::call::{Answer, Call};
use super::patch::patch;
use crate::model::api_error::{ApiError, ApiResult};
use crate::resources::strategy::Part;
use crate::store::Stored;

/// The storage gets one renewal of a Lease in so many seconds. After a restart, that is what it shows.
const WRITE_INTERVAL: i64 = 600;
const FIELD: &[u8] = br#""renewTime":"#;

pub(crate) fn is_renewal(call: &Call) -> bool {
    call.content_type == muster_net::packing::RENEWAL && call.builtin_kind() == "Lease"
}

pub(crate) async fn renew(call: &Arc<Call>) -> ApiResult<Answer> {
    let time: MicroTime = serde_json::from_slice(&call.body)
        .map_err(|error| ApiError::bad_request(format!("spec.renewTime: {error}")))?;
    let stored = call.stored()?;
    if !call.dry_run() && keep_in_memory(call, &stored, &time).is_none() {
        let write = Call {
            content_type: "application/merge-patch+json".to_owned(),
            body: json!({"spec": {"renewTime": time}}).to_string().into(),
            user: Arc::clone(&call.user),
            manager: call.manager.clone(),
            on_worker: (call.on_worker.load(std::sync::atomic::Ordering::Relaxed)).into(),
            ..Call::of_server(&call.server, &call.def.key, &call.key())?
        };
        Box::pin(patch(&write, Part::Main)).await?;
    }
    Ok(Answer::NoContent)
}

/// Changes what readers get, and tells the follower. Returns `None` if the renewal has to be written.
fn keep_in_memory(call: &Call, stored: &Stored, time: &MicroTime) -> Option<()> {
    let room = call.server.renewals.reserve(call.name())?;
    let json = stored.bytes();
    let spec = stored.metadata_end();
    let start = spec + memmem::find(&json[spec..], FIELD)? + FIELD.len();
    let end = start + memchr(b'"', json.get(start + 1..)?)? + 2;
    let before: MicroTime = serde_json::from_slice(&json[start..end]).ok()?;
    if period(call.namespace(), &before) != period(call.namespace(), time) {
        return None;
    }
    let json = [
        &json[..start],
        &serde_json::to_vec(time).ok()?,
        &json[end..],
    ]
    .concat();
    let lease = serde_json::from_slice(&json).ok()?;
    let renewed = Stored::from_bytes(json.into(), &[]).ok()?;
    let store = &call.server.store;
    store
        .amend(&call.def.key, renewed)
        .then(|| drop(room.send(lease)))
}

/// Numbers the intervals between writes. Each namespace has its own, or a fleet would write at once.
fn period(namespace: &str, time: &MicroTime) -> i64 {
    let mut hasher = DefaultHasher::new();
    namespace.hash(&mut hasher);
    let offset = hasher.finish().cast_signed().rem_euclid(WRITE_INTERVAL);
    (time.0.as_second() + offset).div_euclid(WRITE_INTERVAL)
}
