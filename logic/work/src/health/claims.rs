//! The health of PersistentVolumeClaims.

use serde_json::Value;

use super::object::Object;
use super::state::Health;

/// The scheduler sets it once a pod needs the volume.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

pub(super) fn claim(object: Object<'_>) -> Health {
    match (object.text("/status/phase"), class_of(object)) {
        ("Bound", _) => Health::Succeeded,
        ("Lost", _) => Health::failed("Lost", "its volume no longer exists"),
        (_, "") => Health::progressing("Pending", "it waits for a volume"),
        (_, class) => Health::progressing(
            "Pending",
            format_args!("it waits for a volume of StorageClass {class}"),
        ),
    }
}

fn class_of(claim: Object<'_>) -> &str {
    claim.text("/spec/storageClassName")
}

/// Returns the StorageClass of an unbound claim that may only be waiting for its first pod.
pub fn class_to_check(claim: &Value) -> Option<&str> {
    let object = Object(claim);
    let is_unrequested = claim["apiVersion"] == "v1"
        && claim["kind"] == "PersistentVolumeClaim"
        && claim["metadata"]["annotations"][SELECTED_NODE].is_null()
        && object.text("/spec/volumeName").is_empty()
        && !object.has("/metadata/deletionTimestamp");
    Some(class_of(object)).filter(|class| is_unrequested && !class.is_empty())
}

/// Returns whether a StorageClass binds no claim before a pod mounts it.
pub fn waits_for_consumer(class: &Value) -> bool {
    class["volumeBindingMode"] == "WaitForFirstConsumer"
}

/// Returns whether one of the pods of its namespace mounts a claim.
pub fn is_mounted(claim: &Value, pods: &[Value]) -> bool {
    let name = Object(claim).text("/metadata/name");
    pods.iter()
        .flat_map(|pod| Object(pod).items("/spec/volumes"))
        .any(|volume| volume.text("/persistentVolumeClaim/claimName") == name)
}
