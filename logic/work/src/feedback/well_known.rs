//! Built-in feedback values for well-known kinds.

use std::sync::LazyLock;

use serde_json::Value;

use super::value_query::ValueQuery;
use muster_contract::manifest::Gvk;

struct Kind {
    gvk: Gvk<'static>,
    values: Vec<ValueQuery>,
}

/// Returns the values of a kind in reporting order, or `None` if the kind is not well-known.
pub(super) fn values_for(gvk: Gvk<'_>) -> Option<&'static [ValueQuery]> {
    KINDS
        .iter()
        .find(|kind| kind.gvk == gvk)
        .map(|kind| kind.values.as_slice())
}

/// Returns whichever replica counts an object of an unlisted kind has.
///
/// Differs from upstream: there, any other kind is an error. We follow the status feedback design,
/// which defines these values for every kind and omits missing ones.
pub(super) fn common_values(object: &Value) -> impl Iterator<Item = (&'static str, i64)> {
    REPLICAS.iter().filter_map(|&(name, path)| {
        let field = path.strip_prefix(".status.")?;
        Some((name, object.get("status")?.get(field)?.as_i64()?))
    })
}

const REPLICAS: &[(&str, &str)] = &[
    ("ReadyReplicas", ".status.readyReplicas"),
    ("Replicas", ".status.replicas"),
    ("AvailableReplicas", ".status.availableReplicas"),
];

/// Upstream knows `Deployment`, `DaemonSet`, `Job` and `Pod`, in exactly these versions
/// (`pkg/work/spoke/statusfeedback/rules/rule.go`).
///
/// Differs from upstream: we add `StatefulSet`, `CronJob`, `PersistentVolumeClaim` and `Service`.
static KINDS: LazyLock<Vec<Kind>> = LazyLock::new(|| {
    let apps = |kind| Gvk {
        group: "apps",
        version: "v1",
        kind,
    };
    let batch = |kind| Gvk {
        group: "batch",
        version: "v1",
        kind,
    };
    let core = |kind| Gvk {
        group: "",
        version: "v1",
        kind,
    };
    let replicas = REPLICAS;
    [
        (apps("Deployment"), replicas),
        (apps("StatefulSet"), replicas),
        (
            apps("DaemonSet"),
            &[
                ("NumberReady", ".status.numberReady"),
                ("DesiredNumberScheduled", ".status.desiredNumberScheduled"),
                ("NumberAvailable", ".status.numberAvailable"),
            ],
        ),
        (
            batch("Job"),
            &[
                (
                    "JobComplete",
                    r#".status.conditions[?(@.type=="Complete")].status"#,
                ),
                ("JobSucceeded", ".status.succeeded"),
            ],
        ),
        (
            batch("CronJob"),
            &[
                ("LastScheduleTime", ".status.lastScheduleTime"),
                ("LastSuccessfulTime", ".status.lastSuccessfulTime"),
            ],
        ),
        (
            core("Pod"),
            &[
                (
                    "PodReady",
                    r#".status.conditions[?(@.type=="Ready")].status"#,
                ),
                ("PodPhase", ".status.phase"),
            ],
        ),
        (core("PersistentVolumeClaim"), &[("Phase", ".status.phase")]),
        (
            core("Service"),
            &[
                ("LoadBalancerIP", ".status.loadBalancer.ingress[*].ip"),
                (
                    "LoadBalancerHostname",
                    ".status.loadBalancer.ingress[*].hostname",
                ),
            ],
        ),
    ]
    .into_iter()
    .map(|(gvk, values)| Kind {
        gvk,
        values: values.iter().map(|value| query(gvk, value)).collect(),
    })
    .collect()
});

fn query(gvk: Gvk<'static>, (name, path): &(&str, &str)) -> ValueQuery {
    ValueQuery {
        // Report only the first address of a load balancer.
        first_only: gvk.kind == "Service",
        ..ValueQuery::new(name, path)
    }
}
