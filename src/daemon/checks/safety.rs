//! Names the safe behaviours and the guards that are off, and the issuers whose logins would fail.

use kube::Client;

use super::report::Report;
use crate::daemon::policies;
use crate::provider::Provider;
use muster_settings::{Hub, HubDefaults, Settings};

const NAME: &str = "defaults";

pub(super) async fn check_safety(
    client: &Client,
    settings: Option<&Settings>,
    report: &mut Report,
) -> kube::Result<()> {
    if let Some(settings) = settings {
        check_settings(&settings.hub, report);
    }
    if policies::is_embedded(client).await? {
        return Ok(());
    }
    for (name, hint, objects) in [
        (
            "policies",
            "apply deploy/policies/hub.yaml, which needs Kubernetes 1.30",
            policies::of_hub(&[]),
        ),
        (
            "approvals",
            "apply deploy/policies/approvals.yaml, which needs Kubernetes 1.30",
            settings.map(policies::of_approvals).unwrap_or_default(),
        ),
    ] {
        let missing = Box::pin(policies::missing(client, &objects)).await?;
        if !missing.is_empty() {
            report.fail(
                name,
                format_args!("Kubernetes does not enforce {}", missing.join(", ")),
                hint,
            );
        }
    }
    Ok(())
}

pub(super) async fn check_issuers(settings: &Settings, report: &mut Report) {
    for provider in settings.all_issuers().into_iter().map(Provider) {
        match Box::pin(provider.keys()).await {
            Ok(_) => report.ok(
                "issuers",
                format_args!("got the keys of {}", provider.0.url),
            ),
            Err(error) => report.fail("issuers", error, "check the issuer's url, jwks and ca_file"),
        }
    }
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
