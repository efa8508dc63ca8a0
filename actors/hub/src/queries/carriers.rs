//! Creates and removes [carriers](muster_contract::query::carrier).

use std::time::Duration;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use kube::api::{
    DeleteParams, DynamicObject, ListParams, ObjectMeta, Patch, PatchParams, PostParams,
};
use kube::core::PartialObjectMeta;
use kube::{Api, Client, ResourceExt};
use muster_api::work::ManifestWork;
use muster_contract::query::carrier::{self, LABEL, Purpose};
use muster_kubeclient::list_each;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

/// The most writes of one query in flight. A set gets four times as many.
pub(super) const CONCURRENT_WRITES: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A carrier that exists, or may.
#[derive(Debug)]
pub(super) struct Carrier {
    pub(super) purpose: Purpose,
    /// The request that it belongs to.
    pub(super) id: String,
    pub(super) cluster: String,
    pub(super) is_deleted: bool,
}

/// Returns the works of a cluster, or of all.
pub(crate) fn api(client: Client, cluster: Option<&str>) -> Api<DynamicObject> {
    match cluster {
        Some(cluster) => Api::namespaced_with(client, cluster, &carrier::resource()),
        None => Api::all_with(client, &carrier::resource()),
    }
}

pub(super) async fn create(
    client: Client,
    id: &str,
    cluster: &str,
    spec: &Value,
) -> kube::Result<()> {
    let work = carrier::work(Purpose::Query, id, spec);
    let api = api(client, Some(cluster));
    api.create(&PostParams::default(), &work).await.map(drop)
}

/// What has come of one carrier.
pub(crate) enum Reply<T> {
    Answered(T),
    /// A cluster has no namespace for works before it is accepted.
    NotAccepted,
    Late,
}

/// Creates a carrier, waits until `read` finds an answer in its status, and deletes it.
pub(crate) async fn exchange<T>(
    api: Api<DynamicObject>,
    work: DynamicObject,
    limit: Duration,
    read: fn(&Value) -> Option<T>,
) -> kube::Result<Reply<T>> {
    let name = work.name_any();
    let asked = async {
        match api.create(&PostParams::default(), &work).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => {}
            Err(kube::Error::Api(status)) if status.is_not_found() => {
                return Ok(Reply::NotAccepted);
            }
            created => drop(created?),
        }
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(answer) = read(&api.get(&name).await?.data["status"]) {
                return Ok(Reply::Answered(answer));
            }
        }
    };
    let reply = timeout(limit, Box::pin(asked)).await;
    let _ = api.delete(&name, &DeleteParams::default()).await;
    let Ok(reply) = reply else {
        // It has no objects, so it need not wait for its agent.
        let patch = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        let _ = (api.patch_metadata(&name, &PatchParams::default(), &patch)).await;
        return Ok(Reply::Late);
    };
    reply
}

pub(super) async fn list(
    client: Client,
    includes: impl Fn(Purpose, &ObjectMeta) -> bool + Send + Sync,
) -> kube::Result<Vec<Carrier>> {
    let (api, mut all) = (
        Api::<PartialObjectMeta<ManifestWork>>::all(client),
        Vec::new(),
    );
    list_each(&api, &ListParams::default().labels(LABEL), |work| {
        let purpose = Purpose::of(&work.metadata).filter(|it| includes(*it, &work.metadata));
        all.extend(purpose.map(|purpose| Carrier {
            purpose,
            id: work.labels().get(LABEL).cloned().unwrap_or_default(),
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
        let api = api(client.clone(), Some(&carrier.cluster));
        let name = carrier.purpose.name(&carrier.id);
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

/// Removes the carriers that nobody waits for.
pub(crate) async fn expire(client: Client, now: Timestamp) -> kube::Result<()> {
    let expired = list(client.clone(), move |_, work| {
        carrier::is_expired(work, now)
    })
    .await?;
    remove(client, expired).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use muster_apiserver::ApiServer;
    use muster_contract::query::carrier::MAX_AGE;

    use super::*;

    #[tokio::test]
    async fn carriers_of_every_purpose_expire_without_their_agent() {
        let crds = muster_api::crds::hub().into_iter();
        let server = crds.fold(
            ApiServer::builder(),
            muster_apiserver::ApiServerBuilder::crd,
        );
        let server = server.build().await.unwrap();
        let works = api(server.client(), Some("default"));
        let mut all = [
            Purpose::Query,
            Purpose::Kept,
            Purpose::DryRun(3),
            Purpose::Query,
        ]
        .map(|it| carrier::work(it, "a", &json!({})));
        all[3].metadata.name = Some("of-a-user".to_owned());
        for mut work in all {
            work.finalizers_mut().push("test/agent".to_owned());
            works.create(&PostParams::default(), &work).await.unwrap();
        }
        let left_after = async |now| {
            for _round in 0..2 {
                expire(server.client(), now).await.unwrap();
            }
            let left = works.list(&ListParams::default()).await.unwrap();
            left.iter().map(ResourceExt::name_any).collect::<Vec<_>>()
        };
        assert_eq!(left_after(Timestamp::now()).await.len(), 4);
        assert_eq!(
            left_after(Timestamp::now() + 2 * MAX_AGE).await,
            ["of-a-user"]
        );
        server.shutdown().await;
    }
}
