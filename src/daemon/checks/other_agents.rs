//! Looks for a second agent that writes to the same cluster.

use std::collections::{BTreeSet, HashMap};

use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::work::AppliedManifestWork;
use muster_kubeclient::list_each;
use muster_work::lineage::MISSING_ANNOTATION;

use super::report::{Report, some_of};

/// The pods in which OCM's operator runs a work agent: in the mode Singleton, and in the others.
const OCM_AGENTS: &str = "app in (klusterlet-agent, klusterlet-manifestwork-agent)";

pub(super) async fn check(client: &Client, cluster: &str, report: &mut Report) -> kube::Result<()> {
    let (name, hint) = (
        format!("{cluster}: other agents"),
        "stop one of them; see docs/migration.md",
    );
    let (mut writers, mut rivals) = (HashMap::new(), BTreeSet::new());
    let visit = |record: AppliedManifestWork| {
        let has_work = !record.annotations().contains_key(MISSING_ANNOTATION);
        let agent = record.spec.agent_id;
        let live = record
            .status
            .filter(|it| has_work && it.eviction_start_time.is_none());
        for it in live.into_iter().flat_map(|it| it.applied_resources) {
            // Agents of two hubs may well share a namespace.
            if it.resource != "namespaces" {
                let object = format!("{} {}/{}", it.resource, it.namespace, it.name);
                let first = writers.entry((it.group, object.clone()));
                if *first.or_insert_with(|| agent.clone()) != agent {
                    rivals.insert(object);
                }
            }
        }
    };
    list_each(&Api::all(client.clone()), &ListParams::default(), visit).await?;
    let rivals = Vec::from_iter(rivals);
    if !rivals.is_empty() {
        let message = format!(
            "agents with different IDs have applied {}",
            some_of(&rivals)
        );
        report.fail(&name, message, hint);
    }

    // Agents of one hub share their records, so those do not show the second one.
    let (flag, mut pods) = (format!("--spoke-cluster-name={cluster}"), Vec::new());
    let visit = |pod: Pod| {
        let containers = pod.spec.iter().flat_map(|it| &it.containers);
        let mut arguments = containers.flat_map(|it| it.args.iter().flatten());
        let phase = pod.status.as_ref().and_then(|it| it.phase.as_deref());
        if phase == Some("Running") && arguments.any(|it| *it == flag) {
            pods.push(format!(
                "{}/{}",
                pod.namespace().unwrap_or_default(),
                pod.name_any()
            ));
        }
    };
    let params = ListParams::default().labels(OCM_AGENTS);
    list_each(&Api::all(client.clone()), &params, visit).await?;
    if !pods.is_empty() {
        report.fail(
            name,
            format_args!("OCM's work agent runs in {}", some_of(&pods)),
            hint,
        );
    } else if rivals.is_empty() {
        report.ok(name, "none found in the cluster");
    }
    Ok(())
}
