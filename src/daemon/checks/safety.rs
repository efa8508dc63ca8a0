//! Names the safe behaviours that are off.

use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use kube::{Api, Client};

use super::report::Report;
use muster_settings::{Hub, HubApi, HubDefaults, Settings};

const NAME: &str = "defaults";

pub(super) async fn check_safety(
    client: &Client,
    settings: Option<&Settings>,
    report: &mut Report,
) -> kube::Result<()> {
    let Some(Settings { hub, .. }) = settings else {
        return Ok(());
    };
    check_settings(hub, report);
    let bindings = Api::<ValidatingAdmissionPolicyBinding>::all(client.clone());
    if hub.restrict_approvals
        && hub.api == HubApi::Kubeconfig
        && bindings
            .get_metadata_opt("muster-approvals")
            .await?
            .is_none()
    {
        let problem = "hub.restrict_approvals is true, but Kubernetes does not enforce it";
        report.fail("approvals", problem, "apply deploy/policies/approvals.yaml");
    }
    Ok(())
}

fn check_settings(hub: &Hub, report: &mut Report) {
    let off = [
        (hub.defaults == HubDefaults::Ocm, "hub.defaults is ocm"),
        (!hub.protect_data, "hub.protect_data is false"),
        (hub.min_success_time.is_zero(), "hub.min_success_time is 0s"),
        (
            !hub.mass_removal_require_approval,
            "hub.mass_removal_require_approval is false",
        ),
    ];
    let off: Vec<_> = off.iter().filter(|it| it.0).map(|it| it.1).collect();
    if off.is_empty() {
        report.ok(NAME, "safe");
    } else {
        report.warn(NAME, off.join("; "), "remove that from the hub's settings");
    }
}
