//! Checks that the namespaces of teams keep pods from reaching their nodes.

use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::teams::{EXECUTORS_NAMESPACE, pod_security};
use muster_kubeclient::list_each;

use super::report::{Report, some_of};

/// Says nothing on a hub without teams.
pub(super) async fn check_teams(client: &Client, report: &mut Report) -> kube::Result<()> {
    let api = Api::<ManifestWorkReplicaSet>::namespaced(client.clone(), EXECUTORS_NAMESPACE);
    let (mut teams, mut without) = (0_usize, Vec::new());
    list_each(&api, &ListParams::default(), |set| {
        teams += 1;
        without.extend(pod_security(&set).is_none().then(|| set.name_any()));
    })
    .await?;
    if !without.is_empty() {
        report.warn(
            "teams",
            format_args!(
                "without Pod Security, so members can take over nodes: {}",
                some_of(&without)
            ),
            "run muster team create again with --pod-security baseline",
        );
    } else if teams > 0 {
        report.ok(
            "teams",
            format_args!("{teams} of {teams} have a level of Pod Security"),
        );
    }
    Ok(())
}
