//! Tells whether the pods of workloads have been restarted.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::live::LIMIT;
use super::rest::Rest;
use super::waiting::eventually;

/// Waits until the workloads have rolled out, and returns their pods as `NAME UID`. Without a
/// namespace, those of the whole cluster.
pub(crate) async fn settled(rest: &Rest, namespace: Option<&str>) -> Result<BTreeSet<String>> {
    let scope = namespace.map_or_else(String::new, |it| format!("namespaces/{it}/"));
    eventually(LIMIT, "the workloads to roll out", || async {
        let mut wanted = 0;
        for resource in ["deployments", "statefulsets", "daemonsets"] {
            for workload in items(rest, &format!("/apis/apps/v1/{scope}{resource}")).await? {
                let status = &workload["status"];
                let count = |field: &str| status[field].as_u64().unwrap_or_default();
                let replicas = workload["spec"]["replicas"].as_u64();
                let replicas = replicas.unwrap_or_else(|| count("desiredNumberScheduled"));
                ensure!(
                    status["observedGeneration"] == workload["metadata"]["generation"]
                        && count("updatedReplicas") + count("updatedNumberScheduled") == replicas
                        && count("readyReplicas") + count("numberReady") == replicas,
                    "{} has {status}",
                    workload["metadata"]["name"]
                );
                wanted += replicas;
            }
        }
        let all = items(rest, &format!("/api/v1/{scope}pods")).await?;
        let pods = all.iter().map(|it| &it["metadata"]);
        let pods = pods.filter(|it| it["ownerReferences"][0]["apiVersion"] == "apps/v1");
        let pods: BTreeSet<_> = pods
            .map(|it| format!("{} {}", it["name"], it["uid"]))
            .collect();
        ensure!(u64::try_from(pods.len())? == wanted, "{pods:?}");
        Ok(pods)
    })
    .await
}

async fn items(rest: &Rest, path: &str) -> Result<Vec<Value>> {
    let mut list = rest.get(path).await?.ok()?;
    Ok(serde_json::from_value(list["items"].take())?)
}
