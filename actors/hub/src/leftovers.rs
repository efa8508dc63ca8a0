//! Deletes the parts, Secrets and placements that `muster apply` has written and no set uses.
//!
//! They exist before the write of their set, which may be refused or never come. So one goes only if
//! two rounds in a row find it unused. Each round also removes the carriers that have expired.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::core::PartialObjectMeta;
use kube::{Api, Client, Resource, ResourceExt};
use muster_api::constants::{PART_OF_LABEL, REPLICA_SET_REVISION_LABEL};
use muster_api::placement::Placement;
use muster_fleet::application::STAGED_LABEL;
use muster_fleet::controller::SetView;
use muster_fleet::replicaset::former_placements;
use muster_fleet::replicaset::stored_variations;
use muster_kubeclient::api_text::text;
use muster_kubeclient::list_each;
use serde::de::DeserializeOwned;
use tracing::{info, warn};

use crate::queries::carriers;

/// The UIDs of the objects that a round has found unused.
pub(super) type Unused = BTreeSet<String>;

/// An object that `muster apply` has written.
struct Staged {
    name: String,
    uid: String,
    /// Whether it is a part, or the Secret of one.
    is_part: bool,
}

/// Such objects of one namespace.
#[derive(Default)]
struct Candidates {
    parts: Vec<Staged>,
    secrets: Vec<Staged>,
    placements: Vec<Staged>,
}

/// Runs one round. `before` is the result of the previous one.
pub(super) async fn collect(client: Client, before: Unused) -> Unused {
    if let Err(error) = Box::pin(carriers::expire(client.clone(), Timestamp::now())).await {
        let error = text(&error);
        warn!(error, "failed to look for expired carriers, retrying");
    }
    let mut all = BTreeMap::<String, Candidates>::new();
    list::<ControllerRevision>(&client, &mut all, |it| &mut it.parts).await;
    list::<Secret>(&client, &mut all, |it| &mut it.secrets).await;
    list::<Placement>(&client, &mut all, |it| &mut it.placements).await;
    let mut unused = Unused::new();
    for (namespace, mut found) in all {
        if let Err(error) = Box::pin(found.drop_used(&client, &namespace)).await {
            let error = text(&error);
            warn!(namespace, error, "failed to look for leftovers, retrying");
            continue;
        }
        delete::<Secret>(&client, &namespace, &found.secrets, &before).await;
        delete::<ControllerRevision>(&client, &namespace, &found.parts, &before).await;
        delete::<Placement>(&client, &namespace, &found.placements, &before).await;
        let each = [found.parts, found.secrets, found.placements];
        unused.extend(each.into_iter().flatten().map(|it| it.uid));
    }
    unused
}

async fn list<K>(
    client: &Client,
    all: &mut BTreeMap<String, Candidates>,
    of_kind: fn(&mut Candidates) -> &mut Vec<Staged>,
) where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let api = Api::<PartialObjectMeta<K>>::all(client.clone());
    let params = ListParams::default().labels(STAGED_LABEL);
    let listed = list_each(&api, &params, |it| {
        of_kind(all.entry(it.namespace().unwrap_or_default()).or_default()).push(Staged {
            name: it.name_any(),
            uid: it.uid().unwrap_or_default(),
            is_part: it.labels().contains_key(PART_OF_LABEL),
        });
    });
    match Box::pin(listed).await {
        Ok(()) => {}
        // A hub can run without rights to revisions and Secrets.
        Err(kube::Error::Api(status)) if status.is_forbidden() => {}
        Err(error) => {
            let (kind, error) = (K::kind(&()), text(&error));
            warn!(%kind, error, "failed to look for leftovers, retrying");
        }
    }
}

impl Candidates {
    /// Any set of the namespace can refer to them. Revisions are read after the sets, so a part that
    /// a set has just left is found in them.
    async fn drop_used(&mut self, client: &Client, namespace: &str) -> kube::Result<()> {
        let sets = Api::<SetView>::namespaced(client.clone(), namespace);
        list_each(&sets, &ListParams::default(), |set| self.drop_used_by(&set)).await?;
        if self.parts.is_empty() && !self.secrets.iter().any(|it| it.is_part) {
            return Ok(());
        }
        let revisions = Api::<ControllerRevision>::namespaced(client.clone(), namespace);
        let params = ListParams::default().labels(REPLICA_SET_REVISION_LABEL);
        list_each(&revisions, &params, |revision| {
            let stored = stored_variations(&revision);
            let is_unused = |part: &Staged| {
                stored
                    .as_ref()
                    .is_some_and(|it| !it.parts.contains(&part.name))
            };
            self.parts.retain(is_unused);
            self.secrets.retain(|it| !it.is_part || is_unused(it));
        })
        .await
    }

    fn drop_used_by(&mut self, set: &SetView) {
        let mut placements = former_placements(set.metadata.annotations.as_ref());
        placements.extend(set.spec.placement_refs.iter().map(|it| it.name.as_str()));
        self.placements
            .retain(|it| !placements.contains(&&*it.name));
        let options = set.spec.options.clone();
        let Ok(options) = options.with_annotations(set.metadata.annotations.as_ref()) else {
            // It could mean any of them.
            self.parts.clear();
            self.secrets.clear();
            return;
        };
        let parts = options.parts.unwrap_or_default();
        self.parts.retain(|it| !parts.contains(&it.name));
        self.secrets.retain(|it| !parts.contains(&it.name));
        let secrets = options.secret_refs.unwrap_or_default();
        self.secrets
            .retain(|own| secrets.iter().all(|it| it.name != own.name));
    }
}

/// Deletes those of `unused` that were unused `before`, too.
async fn delete<K>(client: &Client, namespace: &str, unused: &[Staged], before: &Unused)
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let (api, kind) = (
        Api::<K>::namespaced(client.clone(), namespace),
        K::kind(&()),
    );
    for Staged { name, uid, .. } in unused.iter().filter(|it| before.contains(&it.uid)) {
        let same = DeleteParams::default().preconditions(Preconditions {
            uid: Some(uid.clone()),
            resource_version: None,
        });
        match Box::pin(api.delete(name, &same)).await {
            Ok(_) => info!(%kind, namespace, name, "deleted a leftover of muster apply"),
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {}
            Err(error) => {
                let error = text(&error);
                warn!(%kind, namespace, name, error, "failed to delete a leftover, retrying");
            }
        }
    }
}
