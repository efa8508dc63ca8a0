//! A service that has no Kubernetes API. It sends a ConfigMap to a cluster over MQTT, and waits until
//! the cluster has applied it. Its works are in `works.redb`.
//!
//! ```sh
//! cargo run -p muster-workclient --example without_kubernetes -- localhost:1883 edge-1
//! ```

use kube::api::{Patch, PatchParams};
use kube::runtime::wait::await_condition;
use kube::{Api, Client};
use muster_api::conditions::TRUE;
use muster_api::work::ManifestWork;
use muster_workclient::{SourceSettings, StoreSettings, WorkClient};
use serde_json::json;

type Error = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: without_kubernetes BROKER CLUSTER";
    let (broker, cluster) = arguments.next().zip(arguments.next()).ok_or(usage)?;
    let settings = SourceSettings::Mqtt {
        source: "greeter".to_owned(),
        broker: Some(broker),
        config_file: None,
        store: StoreSettings::default(),
    };
    let works = WorkClient::builder(settings.driver()?).build().await?;
    greet(works.client(), &cluster).await?;
    println!("{cluster} has applied the greeting");
    works.close().await;
    Ok(())
}

async fn greet(client: Client, cluster: &str) -> Result<(), Error> {
    let work = json!({
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": "greeting"},
        "spec": {"workload": {"manifests": [{
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"namespace": "default", "name": "greeting"},
            "data": {"text": "hello"},
        }]}},
    });
    let works: Api<ManifestWork> = Api::namespaced(client, cluster);
    let params = PatchParams::apply("greeter");
    works
        .patch("greeting", &params, &Patch::Apply(work))
        .await?;
    let is_applied = |work: Option<&ManifestWork>| {
        let status = work.and_then(|work| work.status.as_ref());
        let mut conditions = status.into_iter().flat_map(|status| &status.conditions);
        conditions.any(|condition| condition.type_ == "Applied" && condition.status == TRUE)
    };
    await_condition(works, "greeting", is_applied).await?;
    Ok(())
}

#[cfg(test)]
#[path = "../tests/support/fleet.rs"]
mod fleet;

#[tokio::test]
async fn the_greeting_reaches_its_cluster() -> Result<(), Error> {
    let (driver, agent) = fleet::start("edge-1").await?;
    let works = WorkClient::builder(driver).build().await?;
    tokio::try_join!(
        greet(works.client(), "edge-1"),
        fleet::apply(&agent, "greeting")
    )?;
    Ok(())
}
