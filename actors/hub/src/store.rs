//! What the hub's actors need of an embedded API server.

use muster_api::constants as names;
use muster_apiserver::{ApiServerBuilder, SharedSpecs};

const WORKS: &str = "manifestworks.work.open-cluster-management.io";
const SETS: &str = "manifestworkreplicasets.work.open-cluster-management.io";
const SET_LABEL: &str = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;

/// What a fix, a rollback or a narrower selection may create.
const NEEDED_FOR_CHANGES: &[(&str, Option<&str>)] = &[
    ("controllerrevisions.apps", None),
    ("secrets", None),
    ("leases.coordination.k8s.io", None),
    ("placements.cluster.open-cluster-management.io", None),
    (
        "placementdecisions.cluster.open-cluster-management.io",
        None,
    ),
    (SETS, None),
    (WORKS, Some(SET_LABEL)),
    (WORKS, Some(muster_contract::query::carrier::LABEL)),
];

/// Has a server store each large spec of works and sets once, however many objects have it.
pub fn share_specs(builder: ApiServerBuilder) -> ApiServerBuilder {
    builder
        .keep_room_for(NEEDED_FOR_CHANGES)
        .share_specs(SharedSpecs {
            resource: WORKS,
            outline: muster_inspect::outline::outline,
            // The stamp starts with the revision, which names the values of its Secrets.
            origin: |all| all.get(names::RENDERED_ANNOTATION)?.split('.').next(),
            generated_label: Some(SET_LABEL),
        })
        .share_specs(SharedSpecs {
            resource: SETS,
            outline: |_| Some("{}".to_owned()),
            origin: |_| None,
            generated_label: None,
        })
}
