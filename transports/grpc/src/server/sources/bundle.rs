//! How the work of a source is kept in the hub, and how that source sees it.
//!
//! The hub's work is named by the resource ID. The source's own name, labels and annotations are in
//! one annotation, so that the hub's controllers do not act on them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use muster_api::work::ManifestWork;
use muster_cloudevents::work::{self, DATA_TYPE_ANNOTATION, Form};
use muster_cloudevents::{Action, Stamp};
use serde_json::{Value, json};

/// The label with the source that a work came from over gRPC.
pub const SOURCE_LABEL: &str = "muster.dev/grpc-source";
/// Annotation on a work from a source over gRPC: the metadata that the source gave it, as JSON.
const METADATA_ANNOTATION: &str = "muster.dev/source-metadata";

/// Converts a decoded spec event into the work to store.
pub(super) fn to_stored(source: &str, work: ManifestWork) -> ManifestWork {
    let ObjectMeta {
        name,
        namespace,
        uid,
        mut labels,
        mut annotations,
        ..
    } = work.metadata;
    // Decoding adds these for agents.
    labels.get_or_insert_default().remove(work::SOURCE_LABEL);
    annotations
        .get_or_insert_default()
        .remove(DATA_TYPE_ANNOTATION);
    let own = json!({"name": name, "labels": labels, "annotations": annotations});
    ManifestWork {
        metadata: ObjectMeta {
            name: uid,
            namespace,
            labels: Some([(SOURCE_LABEL.to_owned(), source.to_owned())].into()),
            annotations: Some([(METADATA_ANNOTATION.to_owned(), own.to_string())].into()),
            ..ObjectMeta::default()
        },
        spec: work.spec,
        status: None,
    }
}

pub(super) fn source_of(stored: &ManifestWork) -> &str {
    stored.labels().get(SOURCE_LABEL).map_or("", String::as_str)
}

/// Returns a stored work as its source knows it.
pub(super) fn from_stored(stored: ManifestWork) -> ManifestWork {
    let own = stored.annotations().get(METADATA_ANNOTATION);
    let own: ObjectMeta = own
        .and_then(|it| serde_json::from_str(it).ok())
        .unwrap_or_default();
    let meta = stored.metadata;
    ManifestWork {
        metadata: ObjectMeta {
            uid: meta.name,
            namespace: meta.namespace,
            generation: meta.generation,
            creation_timestamp: meta.creation_timestamp,
            deletion_timestamp: meta.deletion_timestamp,
            ..own
        },
        ..stored
    }
}

/// Returns the payload of the spec event of a work, or `null` if it has no valid one.
pub(super) fn spec_payload(work: &ManifestWork) -> Value {
    let work = ManifestWork::new("", work.spec.clone());
    let event = work::encode_spec(
        Form::Bundles,
        Stamp::now(),
        "",
        Action::UpdateRequest,
        &work,
    );
    let payload = event
        .ok()
        .and_then(|event| serde_json::from_slice(&event.data).ok());
    payload.unwrap_or_default()
}
