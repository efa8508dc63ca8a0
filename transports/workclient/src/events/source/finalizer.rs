//! The finalizer of works on a hub: it holds a work until its agent has cleaned up.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Api;
use kube::api::{Patch, PatchParams};
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::RawManifestWork;
use serde_json::json;

/// Maximum number of attempts when writes conflict.
const MAX_ATTEMPTS: usize = 5;

/// Whether the work needs a patch. A finalizer cannot be added once deletion has begun.
pub(super) fn needs_patch(meta: &ObjectMeta, wanted: bool) -> bool {
    let mut finalizers = meta.finalizers.iter().flatten();
    let present = finalizers.any(|name| name == MANIFEST_WORK_FINALIZER);
    if wanted {
        !present && meta.deletion_timestamp.is_none()
    } else {
        present
    }
}

/// Adds or removes the finalizer of the work last read as `meta`, retrying on conflicts. Returns
/// the updated work, or `None` if it was deleted or replaced.
pub(super) async fn set(
    api: &Api<RawManifestWork>,
    mut meta: ObjectMeta,
    wanted: bool,
) -> Result<Option<RawManifestWork>, kube::Error> {
    let name = meta.name.take().unwrap_or_default();
    let mut attempt = 1;
    loop {
        let mut finalizers = meta.finalizers.unwrap_or_default();
        finalizers.retain(|name| name != MANIFEST_WORK_FINALIZER);
        if wanted {
            finalizers.push(MANIFEST_WORK_FINALIZER.to_owned());
        }
        let metadata = json!({
            "uid": meta.uid,
            "resourceVersion": meta.resource_version,
            "finalizers": finalizers,
        });
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        match api.patch(&name, &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
            Err(kube::Error::Api(status)) if status.code == 409 && attempt < MAX_ATTEMPTS => {
                attempt += 1;
            }
            result => return result.map(Some),
        }
        let current = api.get_opt(&name).await?;
        match current.filter(|work| work.metadata.uid == meta.uid) {
            Some(work) if needs_patch(&work.metadata, wanted) => meta = work.metadata,
            settled => return Ok(settled),
        }
    }
}
