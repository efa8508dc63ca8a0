//! Requests that create, patch and delete works.
//!
//! The aggregator describes a write as a [`WorkRequest`]. A worker encodes and sends it, and hashes
//! the spec in the response.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use kube::Api;
use kube::api::{DeleteParams, PostParams, Request};
use kube::core::Resource;
use muster_api::constants as names;
use muster_api::work::ManifestWork;
use muster_core::blueprint::{Blueprint, ClusterValues, Patcher, RenderError};
use muster_core::replicaset::{ReplicaSet, WorkAction, WorkFacts, WorkKey};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::views::{OwnedWork, WorkView};
use crate::write_error::WriteError;

/// The result of a successful write.
#[derive(Debug)]
pub(super) enum WriteOutcome {
    /// The stored work. `None` if it lacks the owner label.
    Work(Option<Box<WorkFacts>>),
    /// The deletion was accepted. The watch reports when the work is gone.
    DeleteAccepted,
    /// The work does not exist.
    Absent,
}

impl WriteOutcome {
    fn stored(work: WorkView) -> Self {
        let owned = OwnedWork::new(work).ok();
        Self::Work(owned.map(|owned| Box::new(owned.facts)))
    }
}

/// What the spec of one work is made from.
#[derive(Debug)]
pub(super) struct WorkTemplate {
    pub(super) blueprint: Arc<Blueprint>,
    pub(super) values: Option<Arc<ClusterValues>>,
}

/// A spec, and the annotations that go with it.
struct Rendered {
    spec: Arc<RawValue>,
    annotations: BTreeMap<&'static str, String>,
}

impl WorkTemplate {
    fn render(&self, cluster: &str) -> Result<Rendered, RenderError> {
        let patcher: Patcher = |object, patch| Ok(muster_apiserver::patch_object(object, patch)?);
        let (spec, stamp) = self
            .blueprint
            .render(cluster, self.values.as_deref(), patcher)?;
        let mut annotations = BTreeMap::from([(
            names::ROLLOUT_STARTED_ANNOTATION,
            Timestamp::now().to_string(),
        )]);
        annotations.extend(stamp.map(|stamp| (names::RENDERED_ANNOTATION, stamp.to_string())));
        Ok(Rendered { spec, annotations })
    }
}

/// A write of one work, not yet encoded.
#[derive(Debug)]
pub(super) enum WorkRequest {
    Create {
        labels: BTreeMap<String, String>,
        template: WorkTemplate,
    },
    Patch(WorkPatch),
    Delete,
}

impl WorkRequest {
    pub(super) fn new(action: &WorkAction, set: &ReplicaSet, template: WorkTemplate) -> Self {
        match action {
            WorkAction::Create { placement, .. } => Self::Create {
                labels: set.work_labels(placement),
                template,
            },
            WorkAction::Patch {
                key,
                placement,
                template: with_template,
            } => {
                let facts = set.work(key);
                let stale = facts.map(|facts| set.stale_labels(&facts.labels));
                let version = facts.and_then(|facts| facts.unannotated.as_deref());
                Self::Patch(WorkPatch {
                    stale_labels: stale.into_iter().flatten().cloned().collect(),
                    labels: set.work_labels(placement),
                    template: with_template.then_some(template),
                    was_rendered: facts.is_some_and(|facts| facts.inputs != 0),
                    unannotated_version: version.map(str::to_owned),
                })
            }
            WorkAction::Delete { .. } => Self::Delete,
        }
    }
}

/// The changes to an existing work.
#[derive(Debug)]
pub(super) struct WorkPatch {
    stale_labels: Vec<String>,
    labels: BTreeMap<String, String>,
    /// The new spec. `None` if only labels change.
    template: Option<WorkTemplate>,
    /// Whether the work has a stamp, which must not outlive the revision that it names.
    was_rendered: bool,
    /// The work's resource version, if it has no annotations.
    unannotated_version: Option<String>,
}

impl WorkPatch {
    fn metadata_operations(&self, rendered: Option<&Rendered>) -> Vec<serde_json::Value> {
        let mut operations = Vec::new();
        for label in &self.stale_labels {
            let path = metadata_path("labels", label);
            operations.push(json!({"op": "remove", "path": path}));
        }
        for (label, value) in &self.labels {
            let path = metadata_path("labels", label);
            operations.push(json!({"op": "add", "path": path, "value": value}));
        }
        if let Some(Rendered { annotations, .. }) = rendered {
            if self.was_rendered {
                let path = metadata_path("annotations", names::RENDERED_ANNOTATION);
                operations.push(json!({"op": "remove", "path": path}));
            }
            match &self.unannotated_version {
                None => operations.extend(annotations.iter().map(|(key, value)| {
                    json!({"op": "add", "path": metadata_path("annotations", key), "value": value})
                })),
                Some(version) => operations.extend([
                    // Do not overwrite annotations added in the meantime.
                    json!({"op": "test", "path": "/metadata/resourceVersion",
                                "value": version}),
                    json!({"op": "add", "path": "/metadata/annotations",
                                "value": annotations}),
                ]),
            }
        }
        operations
    }

    /// Encodes the changes as a JSON patch.
    fn encode(&self, cluster: &str) -> Result<Vec<u8>, WriteError> {
        #[derive(Serialize)]
        struct Spec<'a> {
            op: &'static str,
            path: &'static str,
            value: &'a RawValue,
        }
        let rendered = self
            .template
            .as_ref()
            .map(|it| it.render(cluster))
            .transpose()?;
        let mut body = b"[".to_vec();
        for operation in &self.metadata_operations(rendered.as_ref()) {
            serde_json::to_writer(&mut body, operation)?;
            body.push(b',');
        }
        if let Some(Rendered { spec: value, .. }) = &rendered {
            // Unlike "replace", "add" works whether or not the field exists.
            let (op, path) = ("add", "/spec");
            serde_json::to_writer(&mut body, &Spec { op, path, value })?;
        } else {
            body.pop(); // the trailing comma; there is always at least one operation
        }
        body.push(b']');
        Ok(body)
    }
}

/// Returns a JSON pointer (RFC 6901) to an entry of `labels` or `annotations`.
fn metadata_path(map: &str, key: &str) -> String {
    let key = key.replace('~', "~0").replace('/', "~1");
    format!("/metadata/{map}/{key}")
}

/// Encodes a new work.
fn encode_work(
    key: &WorkKey,
    labels: &BTreeMap<String, String>,
    Rendered { spec, annotations }: Rendered,
) -> serde_json::Result<Vec<u8>> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Body<'a> {
        api_version: std::borrow::Cow<'a, str>,
        kind: std::borrow::Cow<'a, str>,
        metadata: Meta<'a>,
        spec: &'a RawValue,
    }
    #[derive(Serialize)]
    struct Meta<'a> {
        namespace: &'a str,
        name: &'a str,
        labels: &'a BTreeMap<String, String>,
        annotations: BTreeMap<&'a str, String>,
    }
    let body = Body {
        api_version: ManifestWork::api_version(&()),
        kind: ManifestWork::kind(&()),
        metadata: Meta {
            namespace: &key.cluster,
            name: &key.name,
            labels,
            annotations,
        },
        spec: &spec,
    };
    serde_json::to_vec(&body)
}

/// Encodes and sends one write. Runs on a worker.
pub(super) async fn send(
    client: kube::Client,
    key: WorkKey,
    owner: String,
    request: WorkRequest,
) -> Result<WriteOutcome, WriteError> {
    let url = ManifestWork::url_path(&(), Some(&key.cluster));
    match request {
        WorkRequest::Create { labels, template } => {
            let body = encode_work(&key, &labels, template.render(&key.cluster)?)?;
            let request = Request::new(url).create(&PostParams::default(), body)?;
            match client.request::<WorkView>(request).await {
                Ok(work) => Ok(WriteOutcome::stored(work)),
                Err(kube::Error::Api(status)) if status.is_already_exists() => {
                    adopt(client, &key, &owner).await
                }
                Err(error) => Err(error.into()),
            }
        }
        WorkRequest::Patch(changes) => {
            let path = format!("{url}/{}", key.name);
            let request = http::Request::patch(path)
                .header(http::header::CONTENT_TYPE, "application/json-patch+json")
                .header(http::header::ACCEPT, "application/json")
                .body(changes.encode(&key.cluster)?)?;
            match client.request::<WorkView>(request).await {
                Ok(work) => Ok(WriteOutcome::stored(work)),
                // Deleted in the meantime. The next reconcile recreates it.
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(WriteOutcome::Absent),
                Err(error) => Err(error.into()),
            }
        }
        WorkRequest::Delete => {
            let works: Api<WorkView> = Api::namespaced(client, &key.cluster);
            match works.delete(&key.name, &DeleteParams::default()).await {
                Ok(_) => Ok(WriteOutcome::DeleteAccepted),
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(WriteOutcome::Absent),
                Err(error) => Err(error.into()),
            }
        }
    }
}

/// Adopts an existing work of the desired name if it has this set's owner label.
async fn adopt(
    client: kube::Client,
    key: &WorkKey,
    owner: &str,
) -> Result<WriteOutcome, WriteError> {
    let works: Api<WorkView> = Api::namespaced(client, &key.cluster);
    let work = works.get(&key.name).await?;
    let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
    let labels = Resource::meta(&work).labels.as_ref();
    if labels
        .and_then(|labels| labels.get(label))
        .map(String::as_str)
        == Some(owner)
    {
        Ok(WriteOutcome::stored(work))
    } else {
        Err(WriteError::WorkNotOwned(format!(
            "{}/{}",
            key.cluster, key.name
        )))
    }
}
