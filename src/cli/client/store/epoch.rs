//! Marks works as restored. An agent then knows that the generations after the mark may not be those
//! that it has seen, however high they get. The consents of sets and works end, because their releases
//! may have been undone since the backup.

use std::process::ExitCode;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use kube::api::{ListParams, PartialObjectMeta, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use muster_api::constants::{CONSENT_ANNOTATION, EPOCH_ANNOTATION};
use muster_api::work::ManifestWork;
use muster_fleet::set::ManifestWorkReplicaSet;
use muster_query::carrier::OTHER_WORKS;
use muster_work::lineage::{Restore, SEND_BACK_ANNOTATION};
use serde_json::json;

use crate::cli::client::set::CONCURRENT_WRITES;
use crate::daemon;
use muster_ctl::access::HubArgs;
use muster_ctl::error::{CommandError, failed_to, finish};
use muster_ctl::output::print_line;
use muster_kubeclient::list_each;

/// One restore.
#[derive(Debug, Clone, Copy)]
pub(super) struct Epoch(Timestamp);

impl Epoch {
    pub(super) fn new() -> Self {
        Self(Timestamp::now())
    }

    /// Returns the value of [`EPOCH_ANNOTATION`] for a work that was restored to a generation.
    pub(super) fn mark(self, generation: Option<i64>) -> String {
        Restore::new(generation.unwrap_or_default(), self.0).0
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct NewEpochArgs {
    #[command(flatten)]
    hub: HubArgs,
}

impl NewEpochArgs {
    pub(in crate::cli) fn run(self) -> ExitCode {
        finish(daemon::block_on(Box::pin(self.mark_all())))
    }

    async fn mark_all(self) -> Result<(), CommandError> {
        let (client, epoch, mut works) = (self.hub.client().await?, Epoch::new(), Vec::new());
        end_consents(&client).await?;
        let api = Api::<PartialObjectMeta<ManifestWork>>::all(client.clone());
        let each = |it: PartialObjectMeta<_>| {
            works.push((it.namespace(), it.name_any(), it.metadata.generation));
        };
        list_each(&api, &ListParams::default().labels(OTHER_WORKS), each)
            .await
            .map_err(failed_to("list ManifestWorks"))?;
        let writes = stream::iter(&works).map(async |(cluster, name, generation)| {
            let cluster = cluster.as_deref().unwrap_or_default();
            let api = Api::<ManifestWork>::namespaced(client.clone(), cluster);
            let patch = Patch::Merge(json!({"metadata": {"annotations":
                {EPOCH_ANNOTATION: epoch.mark(*generation), CONSENT_ANNOTATION: null,
                 SEND_BACK_ANNOTATION: null}}}));
            match api
                .patch_metadata(name, &PatchParams::default(), &patch)
                .await
            {
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
                patched => patched
                    .map(drop)
                    .map_err(failed_to(format!("mark work {cluster}/{name}"))),
            }
        });
        writes
            .buffer_unordered(CONCURRENT_WRITES)
            .try_collect::<()>()
            .await?;
        print_line(format_args!("marked {} works as restored", works.len()))
    }
}

async fn end_consents(client: &Client) -> Result<(), CommandError> {
    let api = Api::<PartialObjectMeta<ManifestWorkReplicaSet>>::all(client.clone());
    let mut sets = Vec::new();
    let each = |it: PartialObjectMeta<_>| {
        if it.annotations().contains_key(CONSENT_ANNOTATION) {
            sets.push((it.namespace().unwrap_or_default(), it.name_any()));
        }
    };
    match list_each(&api, &ListParams::default(), each).await {
        // A store may hold only works.
        Err(kube::Error::Api(status)) if status.code == 404 => {}
        listed => listed.map_err(failed_to("list ManifestWorkReplicaSets"))?,
    }
    let patch = Patch::Merge(json!({"metadata": {"annotations": {CONSENT_ANNOTATION: null}}}));
    for (namespace, name) in sets {
        let api = Api::<ManifestWorkReplicaSet>::namespaced(client.clone(), &namespace);
        let patched = api
            .patch_metadata(&name, &PatchParams::default(), &patch)
            .await;
        patched.map_err(failed_to(format!(
            "end the consent of mwrs {namespace}/{name}"
        )))?;
    }
    Ok(())
}
