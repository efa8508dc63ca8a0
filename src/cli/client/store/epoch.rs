//! Annotates sets and works as restored. An agent then knows that the generations after the annotation may not be
//! those that it has seen, however high they get.

use std::process::ExitCode;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_contract::annotations::{CONSENT_ANNOTATION, EPOCH_ANNOTATION, SEND_BACK_ANNOTATION};
use muster_contract::query::carrier::OTHER_WORKS;
use muster_contract::restore::Restore;
use muster_ctl::access::HubArgs;
use muster_ctl::error::{CommandError, failed_to, finish};
use muster_ctl::output::print_line;
use muster_ctl::target::CONCURRENT_WRITES;
use muster_fleet::release::OUTDATED_ANNOTATION;
use serde_json::{Value, json};

use super::kinds::{SETS, WORKS, resource};
use crate::daemon;

/// One restore.
#[derive(Debug, Clone, Copy)]
pub(super) struct Epoch(Timestamp);

impl Epoch {
    pub(super) fn new() -> Self {
        Self(Timestamp::now())
    }

    /// Returns the merge patch for the annotations of an object that was restored to a generation.
    /// Consents and approvals end: what they were given for may have been undone since the backup.
    pub(super) fn annotations(self, resource: &str, generation: Option<i64>) -> Option<Value> {
        let (key, value) = match resource {
            WORKS => (
                EPOCH_ANNOTATION,
                Restore::new(generation.unwrap_or_default(), self.0).0,
            ),
            // A restart or a rotated Secret would otherwise count as an order to go back.
            SETS => (OUTDATED_ANNOTATION, generation.unwrap_or(1).to_string()),
            _ => return None,
        };
        Some(json!({key: value, CONSENT_ANNOTATION: null, SEND_BACK_ANNOTATION: null}))
    }

    /// Annotates the objects of one kind, and returns their number.
    async fn annotate_all(
        self,
        client: &Client,
        kind: &ApiResource,
    ) -> Result<usize, CommandError> {
        let all = Api::<DynamicObject>::all_with(client.clone(), kind);
        let objects = match all
            .list_metadata(&ListParams::default().labels(OTHER_WORKS))
            .await
        {
            // A store may hold only works.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(0),
            listed => {
                listed
                    .map_err(failed_to(format!("list {}", kind.plural)))?
                    .items
            }
        };
        let writes = stream::iter(&objects).map(async |object| {
            let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, kind);
            let annotations = self.annotations(&resource(kind), object.metadata.generation);
            let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
            match api
                .patch_metadata(&name, &PatchParams::default(), &patch)
                .await
            {
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
                patched => (patched.map(drop))
                    .map_err(failed_to(format!("mark {} {namespace}/{name}", kind.kind))),
            }
        });
        writes
            .buffer_unordered(CONCURRENT_WRITES)
            .try_collect::<()>()
            .await?;
        Ok(objects.len())
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct NewEpochArgs {
    #[command(flatten)]
    hub: HubArgs,
}

impl NewEpochArgs {
    pub(in crate::cli) fn run(self) -> ExitCode {
        finish(daemon::block_on(Box::pin(async {
            let (client, epoch) = (self.hub.client().await?, Epoch::new());
            let sets = ApiResource::erase::<ManifestWorkReplicaSet>(&());
            epoch.annotate_all(&client, &sets).await?;
            let works = ApiResource::erase::<ManifestWork>(&());
            let works = epoch.annotate_all(&client, &works).await?;
            print_line(format_args!("marked {works} works as restored"))
        })))
    }
}
