//! Converts the stored objects of earlier releases when the hub starts: it moves the values of Secrets out
//! of parts.
//!
//! The data of a ControllerRevision is immutable, so such a part is deleted and created again. Its
//! Secret comes first. If the hub stops in between, the next start restores the part from that.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams, PostParams, Preconditions};
use kube::core::PartialObjectMeta;
use kube::{Api, Client, Resource, ResourceExt};
use muster_api::constants::PART_OF_LABEL;
use muster_fleet::application::{conceal_part, part_in, reveal_part};
use muster_kubeclient::list_each;
use tracing::{debug, info, warn};

use crate::write_error::WriteError;

/// The namespaces and names of objects.
type Found = BTreeSet<(String, String)>;

/// Converts all parts, and tries again after `pause` until none is left.
pub(super) async fn run(client: Client, pause: Duration) {
    while !Box::pin(conceal(&client)).await {
        tokio::time::sleep(pause).await;
    }
}

/// Returns whether no part shows values any longer.
async fn conceal(client: &Client) -> bool {
    let parts = match Box::pin(list::<ControllerRevision>(client)).await {
        Ok(parts) => parts,
        Err(error) => {
            let error = WriteError::from(error).text();
            debug!(error, "failed to list the parts, retrying");
            return false;
        }
    };
    // A hub can run without rights to Secrets.
    let secrets = Box::pin(list::<Secret>(client)).await.unwrap_or_default();
    let mut is_done = true;
    for place @ (namespace, name) in &(&parts | &secrets) {
        let part = Part {
            parts: Api::namespaced(client.clone(), namespace),
            secrets: Api::namespaced(client.clone(), namespace),
            name,
        };
        let done = if parts.contains(place) {
            Box::pin(part.replace()).await
        } else {
            Box::pin(part.restore()).await
        };
        if let Some(error) = done.err().filter(|it| !it.is_not_found()) {
            let error = error.text();
            warn!(
                namespace,
                name, error, "failed to move the values out of a part, retrying"
            );
            is_done = false;
        }
    }
    is_done
}

async fn list<K>(client: &Client) -> kube::Result<Found>
where
    K: Resource<DynamicType = ()> + Clone + std::fmt::Debug + serde::de::DeserializeOwned,
{
    let (api, mut all) = (
        Api::<PartialObjectMeta<K>>::all(client.clone()),
        Found::new(),
    );
    list_each(&api, &ListParams::default().labels(PART_OF_LABEL), |it| {
        all.insert((it.namespace().unwrap_or_default(), it.name_any()));
    })
    .await?;
    Ok(all)
}

fn if_new<T>(created: kube::Result<T>) -> kube::Result<()> {
    match created {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        created => created.map(drop),
    }
}

struct Part<'a> {
    parts: Api<ControllerRevision>,
    secrets: Api<Secret>,
    name: &'a str,
}

impl Part<'_> {
    async fn replace(&self) -> Result<(), WriteError> {
        let mut part = self.parts.get(self.name).await?;
        let same = DeleteParams::default().preconditions(Preconditions {
            uid: part.uid(),
            resource_version: None,
        });
        let Some(secret) = conceal_part(&mut part) else {
            return Ok(());
        };
        let params = PostParams::default();
        if_new(self.secrets.create(&params, &secret).await)?;
        // Another Secret may have had the name.
        reveal_part(&mut part.clone(), &self.secrets.get(self.name).await?)?;
        self.parts.delete(self.name, &same).await?;
        if_new(self.parts.create(&params, &part).await)?;
        info!(
            namespace = part.namespace(),
            name = self.name,
            "moved the values of a part into a Secret"
        );
        Ok(())
    }

    async fn restore(&self) -> Result<(), WriteError> {
        if let Some(mut part) = part_in(&self.secrets.get(self.name).await?)
            && conceal_part(&mut part).is_some()
        {
            if_new(self.parts.create(&PostParams::default(), &part).await)?;
        }
        Ok(())
    }
}
