//! `muster rollout approve --restore`: lets the clusters that a restore holds go back to the backup.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams};
use muster_api::work::ManifestWork;
use muster_contract::annotations::{RULES_CHANGED_ANNOTATION, SEND_BACK_ANNOTATION};
use muster_contract::safeguard::is_ignored;
use muster_fleet::rollout::WorkConditions;
use muster_inspect::explain::FetchedWork;
use serde_json::json;

use crate::error::{CommandError, failed_to};
use crate::target::{CONCURRENT_WRITES, Target};
use crate::works::Detail;

/// With no `clusters`, it sends back all that are held.
pub(super) async fn run(target: &Target, clusters: &[String]) -> Result<String, CommandError> {
    target.get().await?;
    let (mut works, mut held) = (Vec::new(), BTreeSet::new());
    let mut unreachable = None;
    let each = |work| {
        let work = FetchedWork::read(work);
        let is_meant = clusters.is_empty() || clusters.iter().any(|it| it == work.cluster());
        if is_meant && WorkConditions::read(&work.status.conditions).is_held {
            held.insert(work.cluster().to_owned());
            let (labels, generation) = (work.metadata.labels.as_ref(), work.metadata.generation);
            let conditions = &work.status.conditions;
            if labels
                .zip(generation)
                .is_some_and(|it| is_ignored(it.0, conditions, it.1))
            {
                unreachable = Some(work.cluster().to_owned());
            }
        }
        works.push((work.cluster().to_owned(), work.metadata));
    };
    target.works(Detail::Conditions, each).await?;
    if let Some(other) = clusters.iter().find(|it| !held.contains(*it)) {
        return Err(target.refused(format_args!("cluster {other} is not held after a restore")));
    } else if let Some(cluster) = unreachable {
        return Err(target.refused(format_args!(
            "the transport of cluster {cluster} carries no approval; ship a release instead"
        )));
    } else if held.is_empty() {
        return Err(target.refused("no cluster is held after a restore"));
    }
    // Only the first work of a large set reports the hold, and each needs the approval.
    works.retain(|it| held.contains(&it.0));
    let now = Timestamp::now();
    let writes = stream::iter(works).map(|(cluster, work)| {
        let api = Api::<ManifestWork>::namespaced(target.access.client.clone(), &cluster);
        let approval = format!("{}@{now}", work.generation.unwrap_or_default());
        // The second annotation starts the cluster's deadline.
        let annotations = json!({SEND_BACK_ANNOTATION: approval, RULES_CHANGED_ANNOTATION: now});
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        let name = work.name.unwrap_or_default();
        async move {
            let params = PatchParams::default();
            let patched = api.patch_metadata(&name, &params, &patch).await;
            (patched.map(drop)).map_err(failed_to(format!("annotate work {cluster}/{name}")))
        }
    });
    writes
        .buffer_unordered(CONCURRENT_WRITES)
        .try_collect::<()>()
        .await?;
    let names = Vec::from_iter(held).join(", ");
    Ok(format!("{target}: sent back to the backup: {names}"))
}
