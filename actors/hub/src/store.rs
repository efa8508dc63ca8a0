//! What the hub's actors need of an embedded API server.

use muster_api::constants as names;
use muster_apiserver::{ApiServerBuilder, SharedSpecs};

/// Has a server store each large spec of works and sets once, however many objects have it.
pub fn share_specs(builder: ApiServerBuilder) -> ApiServerBuilder {
    builder
        .share_specs(SharedSpecs {
            resource: "manifestworks.work.open-cluster-management.io",
            outline: muster_inspect::outline::outline,
            generated_label: Some(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY),
        })
        .share_specs(SharedSpecs {
            resource: "manifestworkreplicasets.work.open-cluster-management.io",
            outline: |_| Some("{}".to_owned()),
            generated_label: None,
        })
}
