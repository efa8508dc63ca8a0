//! Garbage collection and namespace termination.

use std::sync::Arc;

use futures::StreamExt;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, Secret};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::runtime::controller::Action;
use kube::runtime::{Controller, watcher};
use kube::{Api, Resource, ResourceExt};
use muster_apiserver::{ApiServer, GarbageCollection, Storage};
use serde_json::{Value, json};

use crate::support::{SOON, config_map, create_namespace, refused};

const HOLD: &str = "example.com/hold";

struct Maps(Api<ConfigMap>);

async fn start() -> (kube::Client, Maps) {
    let options = GarbageCollection {
        orphan_after: vec![HOLD.to_owned()],
    };
    let client = ApiServer::builder()
        .garbage_collection(options)
        .build()
        .await
        .unwrap()
        .client();
    create_namespace(&client, "test").await;
    (client.clone(), Maps(Api::namespaced(client, "test")))
}

impl Maps {
    /// Creates or updates a ConfigMap. Its owners' foreground deletions wait for it.
    async fn put(&self, name: &str, owners: &[&ConfigMap], finalizers: &[&str]) -> ConfigMap {
        let reference = |owner: &&ConfigMap| {
            json!({"apiVersion": "v1", "kind": "ConfigMap",
            "name": owner.name_any(), "uid": owner.uid(), "blockOwnerDeletion": true})
        };
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name,
            "finalizers": finalizers,
            "ownerReferences": owners.iter().map(reference).collect::<Value>()}});
        self.0
            .patch(name, &PatchParams::apply("test"), &Patch::Apply(map))
            .await
            .unwrap()
    }

    async fn delete(&self, name: &str, params: DeleteParams) {
        self.0.delete(name, &params).await.unwrap();
    }

    /// Returns each remaining name and its number of owners, once the paused runtime is idle.
    async fn settled(&self) -> String {
        tokio::time::sleep(SOON).await;
        let list = self.0.list(&ListParams::default()).await.unwrap();
        list.iter()
            .map(|map| format!("{}:{}", map.name_any(), map.owner_references().len()))
            .collect::<Vec<_>>()
            .join(" ")
    }
}

#[tokio::test(start_paused = true)]
async fn dependents_go_with_their_last_owner() {
    let (_, maps) = start().await;
    let (a, b) = (maps.put("a", &[], &[]).await, maps.put("b", &[], &[]).await);
    let child = maps.put("child", &[&a, &b], &[]).await;
    maps.put("grandchild", &[&child], &[]).await;
    maps.delete("a", DeleteParams::background()).await;
    assert_eq!(maps.settled().await, "b:0 child:1 grandchild:1");
    maps.delete("b", DeleteParams::background()).await;
    maps.put("a", &[], &[]).await;
    maps.put("child-of-the-old-a", &[&a], &[]).await;
    assert_eq!(maps.settled().await, "a:0");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_scoped_object_outlives_a_namespaced_owner() {
    let (client, maps) = start().await;
    let owner = maps.put("a", &[], &[]).await;
    let object = json!({"metadata": {"name": "owned", "ownerReferences": [
        {"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": owner.uid()}]}});
    let (namespaces, object) = (
        Api::<Namespace>::all(client),
        serde_json::from_value(object),
    );
    let params = PostParams::default();
    let created = namespaces.create(&params, &object.unwrap()).await.unwrap();
    maps.delete("a", DeleteParams::background()).await;
    assert_eq!(maps.settled().await, "");
    assert_eq!(namespaces.get("owned").await.unwrap(), created);
}

#[tokio::test(start_paused = true)]
async fn a_foreground_deletion_waits_for_all_descendants() {
    let (_, maps) = start().await;
    let child = maps
        .put("child", &[&maps.put("a", &[], &[]).await], &[])
        .await;
    maps.put("grandchild", &[&child], &[HOLD]).await;
    maps.delete("a", DeleteParams::foreground()).await;
    assert_eq!(maps.settled().await, "a:0 child:1 grandchild:1");
    maps.put("grandchild", &[&child], &[]).await;
    assert_eq!(maps.settled().await, "");
}

#[tokio::test(start_paused = true)]
async fn a_cycle_does_not_block_a_foreground_deletion() {
    let (_, maps) = start().await;
    let b = maps.put("b", &[&maps.put("a", &[], &[]).await], &[]).await;
    maps.put("a", &[&b], &[]).await;
    maps.delete("a", DeleteParams::foreground()).await;
    assert_eq!(maps.settled().await, "");
}

#[tokio::test(start_paused = true)]
async fn orphans_stay_and_a_controller_cannot_miss_the_finalizer() {
    let (_, maps) = start().await;
    maps.put("child", &[&maps.put("a", &[], &[HOLD]).await], &[])
        .await;
    maps.delete("a", DeleteParams::orphan()).await;
    assert_eq!(maps.settled().await, "a:0 child:0");
    assert_eq!(
        maps.0.get("a").await.unwrap().finalizers(),
        [HOLD, "orphan"]
    );
    maps.put("a", &[], &[]).await;
    assert_eq!(maps.settled().await, "child:0");
}

#[tokio::test(start_paused = true)]
async fn a_terminating_namespace_says_what_it_waits_for() {
    let (client, maps) = start().await;
    let namespaces = Api::<Namespace>::all(client);
    maps.put("a", &[], &[]).await;
    maps.put("held", &[], &[HOLD]).await;
    namespaces
        .delete("test", &DeleteParams::default())
        .await
        .unwrap();
    assert_eq!(maps.settled().await, "held:0");
    assert_eq!(
        refused(
            maps.0
                .create(&PostParams::default(), &config_map("b", ""))
                .await
        )
        .code,
        403
    );
    let status = json!(namespaces.get("test").await.unwrap().status).to_string();
    assert!(
        status.contains("example.com/hold in 1 resource instances"),
        "{status}"
    );
    maps.put("held", &[], &[]).await;
    assert_eq!(maps.settled().await, "");
    assert!(namespaces.get_opt("test").await.unwrap().is_none());
}

#[tokio::test]
async fn collection_resumes_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let builder = || ApiServer::builder().storage(Storage::Redb(dir.path().join("db")));
    let server = builder().build().await.unwrap();
    let maps = Maps(Api::default_namespaced(server.client()));
    let child = maps
        .put("child", &[&maps.put("a", &[], &[]).await], &[])
        .await;
    maps.delete("a", DeleteParams::background()).await;
    server.shutdown().await;

    let server = builder()
        .garbage_collection(GarbageCollection::default())
        .build()
        .await
        .unwrap();
    let uid = child.uid().unwrap();
    let gone = kube::runtime::wait::await_condition(
        Api::<ConfigMap>::default_namespaced(server.client()),
        "child",
        kube::runtime::conditions::is_deleted(&uid),
    );
    tokio::time::timeout(SOON, gone).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_kube_runtime_controller_restores_what_it_owns() {
    async fn reconcile(secret: Arc<Secret>, maps: Arc<Api<ConfigMap>>) -> kube::Result<Action> {
        let mut map = config_map("copy", "");
        map.owner_references_mut()
            .extend(secret.controller_owner_ref(&()));
        maps.patch("copy", &PatchParams::apply("copier"), &Patch::Apply(map))
            .await?;
        Ok(Action::await_change())
    }
    let (client, maps) = start().await;
    let secrets = Api::<Secret>::namespaced(client, "test");
    let controller = Controller::new(
        secrets.clone(),
        watcher::Config::default().streaming_lists(),
    )
    .owns(maps.0.clone(), watcher::Config::default());
    tokio::spawn(
        controller
            .run(
                reconcile,
                |_, _, _| Action::await_change(),
                Arc::new(maps.0.clone()),
            )
            .count(),
    );
    let secret = serde_json::from_value(json!({"metadata": {"name": "source"}})).unwrap();
    secrets
        .create(&PostParams::default(), &secret)
        .await
        .unwrap();
    assert_eq!(maps.settled().await, "copy:1");
    maps.delete("copy", DeleteParams::default()).await;
    assert_eq!(maps.settled().await, "copy:1");
    secrets
        .delete("source", &DeleteParams::default())
        .await
        .unwrap();
    assert_eq!(maps.settled().await, "");
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_pod_does_not_wait_for_a_kubelet() {
    let (client, maps) = start().await;
    let pods = Api::<Pod>::namespaced(client, "test");
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}});
    pods.patch("p", &PatchParams::apply("test"), &Patch::Apply(pod))
        .await
        .unwrap();
    pods.delete("p", &DeleteParams::default()).await.unwrap();
    maps.settled().await;
    assert_eq!(pods.get_opt("p").await.unwrap(), None);
}
