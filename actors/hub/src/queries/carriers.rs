//! Creates and removes the [carriers](muster_query::carrier) of queries.

use futures::{StreamExt, stream};
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams,
};
use kube::core::PartialObjectMeta;
use kube::{Api, Client, ResourceExt};
use muster_api::work::ManifestWork;
use muster_kubeclient::list_each;
use muster_query::carrier::LABEL;
use serde_json::{Value, json};

/// The most writes of one query in flight. A set gets four times as many.
pub(super) const CONCURRENT_WRITES: usize = 8;

/// A carrier that exists, or may.
#[derive(Debug)]
pub(super) struct Carrier {
    /// The session that it belongs to.
    pub(super) id: String,
    pub(super) cluster: String,
    pub(super) is_deleted: bool,
}

/// Returns the works of a cluster, or of all.
pub(super) fn api(client: Client, cluster: Option<&str>) -> Api<DynamicObject> {
    let resource = ApiResource::erase::<ManifestWork>(&());
    match cluster {
        Some(cluster) => Api::namespaced_with(client, cluster, &resource),
        None => Api::all_with(client, &resource),
    }
}

fn name(id: &str) -> String {
    format!("muster-query-{id}")
}

/// Returns a carrier. Its label hides it from the readers of works.
pub(super) fn work(name: &str, id: &str, spec: &Value) -> DynamicObject {
    let resource = ApiResource::erase::<ManifestWork>(&());
    let mut work = DynamicObject::new(name, &resource).data(json!({"spec": spec}));
    work.labels_mut().insert(LABEL.to_owned(), id.to_owned());
    work
}

pub(super) async fn create(
    client: Client,
    id: &str,
    cluster: &str,
    spec: &Value,
) -> kube::Result<()> {
    let work = work(&name(id), id, spec);
    let api = api(client, Some(cluster));
    api.create(&PostParams::default(), &work).await.map(drop)
}

pub(super) async fn list(client: Client) -> kube::Result<Vec<Carrier>> {
    let (api, mut all) = (
        Api::<PartialObjectMeta<ManifestWork>>::all(client),
        Vec::new(),
    );
    list_each(&api, &ListParams::default().labels(LABEL), |work| {
        let id = work.labels().get(LABEL).cloned().unwrap_or_default();
        // The label alone does not make a user's work ours.
        all.extend((work.name_any() == name(&id)).then(|| Carrier {
            id,
            cluster: work.namespace().unwrap_or_default(),
            is_deleted: work.metadata.deletion_timestamp.is_some(),
        }));
    })
    .await?;
    Ok(all)
}

/// Deletes carriers. One that was deleted before no longer waits for its agent, because it holds an
/// answer and has no objects. The next sweep finds those that fail.
pub(super) async fn remove(client: Client, carriers: Vec<Carrier>) {
    let remove = |carrier: Carrier| {
        let (api, name) = (
            api(client.clone(), Some(&carrier.cluster)),
            name(&carrier.id),
        );
        async move {
            if carrier.is_deleted {
                let patch = Patch::Merge(json!({"metadata": {"finalizers": null}}));
                let _ = api
                    .patch_metadata(&name, &PatchParams::default(), &patch)
                    .await;
            } else {
                let _ = api.delete(&name, &DeleteParams::default()).await;
            }
        }
    };
    stream::iter(carriers)
        .for_each_concurrent(CONCURRENT_WRITES, remove)
        .await;
}
