//! Requests that create, patch and delete works.
//!
//! The controller describes a write as a [`WorkRequest`]. A worker encodes and sends it, and reduces
//! the response, for which the outline of the spec suffices.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Request};
use kube::core::Resource;
use muster_api::constants as names;
use muster_api::work::{ManifestWork, RawManifestWork};
use muster_apiserver::SentSpec;
use muster_contract::annotations::{
    CONSENT_ANNOTATION, HOOK_EVENT_ANNOTATION, MIN_SUCCESS_ANNOTATION, REMOVAL_ANNOTATION,
    ROLLBACK_ANNOTATION, ROLLOUT_STARTED_ANNOTATION, RULES_CHANGED_ANNOTATION, TEMPLATE_ANNOTATION,
    UNDO_ANNOTATION, WANTED_ANNOTATION,
};
use muster_contract::freeze::FROZEN_UNTIL_ANNOTATION;
use muster_contract::safeguard::SAFEGUARD_ANNOTATION;
use muster_fleet::blueprint::Patcher;
use muster_fleet::controller::{Rendered, WorkPatch, WorkRequest, WriteOutcome};
use muster_fleet::replicaset::WorkKey;
use muster_kubeclient::{ask_for_outlines, with_outlines};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::survey;
use crate::views::{OwnedWork, WorkView};
use crate::write_error::WriteError;

const PATCHER: Patcher = |object, patch| Ok(muster_apiserver::patch_object(object, patch)?);

fn stored(work: WorkView) -> WriteOutcome {
    let owned = OwnedWork::new(work).ok();
    WriteOutcome::Work(owned.map(|owned| Box::new(owned.facts)))
}

/// The operations of a JSON patch, each followed by a comma. A patch of a spec has about thirty, so they
/// are encoded as they come.
struct Operations(Vec<u8>);

impl Operations {
    fn push<T: Serialize + ?Sized>(
        &mut self,
        op: &str,
        path: &str,
        value: Option<&T>,
    ) -> serde_json::Result<()> {
        #[derive(Serialize)]
        struct Operation<'a, V> {
            op: &'a str,
            path: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            value: Option<V>,
        }
        serde_json::to_writer(&mut self.0, &Operation { op, path, value })?;
        self.0.push(b',');
        Ok(())
    }

    /// Sets an annotation, or removes it if it is there.
    fn annotate(&mut self, key: &str, value: Option<&String>) -> serde_json::Result<()> {
        let path = metadata_path("annotations", key);
        self.push("add", &path, Some(value.map_or("", String::as_str)))?;
        // Only what exists can be removed.
        if value.is_none() {
            self.push::<str>("remove", &path, None)?;
        }
        Ok(())
    }

    /// Writes the annotations that go with a new spec.
    fn describe(&mut self, changes: &WorkPatch, rendered: &Rendered) -> serde_json::Result<()> {
        let annotations = &rendered.annotations;
        if let Some(version) = &changes.unannotated_version {
            // Do not overwrite annotations added in the meantime.
            self.push("test", "/metadata/resourceVersion", Some(version))?;
            return self.push("add", "/metadata/annotations", Some(annotations));
        }
        if changes.only_rules {
            // An agent takes a new start for a new release, and would run its hooks.
            for (from, to) in [
                (names::RENDERED_ANNOTATION, names::RENDERED_ANNOTATION),
                (ROLLOUT_STARTED_ANNOTATION, RULES_CHANGED_ANNOTATION),
                (SAFEGUARD_ANNOTATION, SAFEGUARD_ANNOTATION),
            ] {
                self.annotate(to, annotations.get(from))?;
            }
            return Ok(());
        }
        // These must not outlive the spec that they describe.
        for key in [
            names::RENDERED_ANNOTATION,
            ROLLBACK_ANNOTATION,
            names::FAILED_ANNOTATION,
            UNDO_ANNOTATION,
            HOOK_EVENT_ANNOTATION,
            TEMPLATE_ANNOTATION,
            MIN_SUCCESS_ANNOTATION,
            CONSENT_ANNOTATION,
            REMOVAL_ANNOTATION,
            FROZEN_UNTIL_ANNOTATION,
            SAFEGUARD_ANNOTATION,
            WANTED_ANNOTATION,
        ] {
            if !annotations.contains_key(key) {
                self.annotate(key, None)?;
            }
        }
        for (key, value) in annotations {
            self.annotate(key, Some(value))?;
        }
        Ok(())
    }
}

/// The body of a write, and the place of the spec in it.
struct Encoded {
    body: Vec<u8>,
    spec: Option<SentSpec>,
}

impl Encoded {
    fn with_spec(start: &[u8], spec: &Arc<RawValue>, end: &[u8]) -> Self {
        let text = spec.get().as_bytes();
        Self {
            body: [start, text, end].concat(),
            spec: Some(SentSpec {
                range: start.len()..start.len() + text.len(),
                text: Arc::clone(spec),
            }),
        }
    }

    /// Sends it as the body of `request`. The embedded server knows a spec again by its address.
    async fn send(
        self,
        client: &kube::Client,
        mut request: http::Request<Vec<u8>>,
    ) -> kube::Result<WorkView> {
        *request.body_mut() = self.body;
        if let Some(spec) = self.spec {
            request.extensions_mut().insert(spec);
        }
        ask_for_outlines(&mut request);
        client.request(request).await
    }
}

/// Encodes the changes as a JSON patch.
fn encode(changes: &WorkPatch, rendered: Option<&Rendered>) -> Result<Encoded, WriteError> {
    let mut operations = Operations(b"[".to_vec());
    for label in &changes.stale_labels {
        operations.push::<str>("remove", &metadata_path("labels", label), None)?;
    }
    let own = rendered.into_iter().flat_map(|it| &it.labels);
    for (label, value) in changes.labels.iter().chain(own) {
        operations.push("add", &metadata_path("labels", label), Some(value))?;
    }
    if let Some(rendered) = rendered {
        operations.describe(changes, rendered)?;
        // Unlike "replace", "add" works whether or not the field exists.
        (operations.0).extend_from_slice(br#"{"op":"add","path":"/spec","value":"#);
        return Ok(Encoded::with_spec(&operations.0, &rendered.spec, b"}]"));
    }
    let mut body = operations.0;
    body.pop(); // the trailing comma; there is always at least one operation
    body.push(b']');
    Ok(Encoded { body, spec: None })
}

/// Returns a JSON pointer (RFC 6901) to an entry of `labels` or `annotations`.
fn metadata_path(map: &str, key: &str) -> String {
    let key = key.replace('~', "~0").replace('/', "~1");
    format!("/metadata/{map}/{key}")
}

/// Encodes a new work.
fn encode_work(
    key: &WorkKey,
    mut labels: BTreeMap<String, String>,
    rendered: Rendered,
) -> serde_json::Result<Encoded> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Body<'a> {
        api_version: std::borrow::Cow<'a, str>,
        kind: std::borrow::Cow<'a, str>,
        metadata: Meta<'a>,
    }
    #[derive(Serialize)]
    struct Meta<'a> {
        namespace: &'a str,
        name: &'a str,
        labels: &'a BTreeMap<String, String>,
        annotations: BTreeMap<&'a str, String>,
    }
    labels.extend(rendered.labels);
    let body = Body {
        api_version: ManifestWork::api_version(&()),
        kind: ManifestWork::kind(&()),
        metadata: Meta {
            namespace: &key.cluster,
            name: &key.name,
            labels: &labels,
            annotations: rendered.annotations,
        },
    };
    let mut start = serde_json::to_vec(&body)?;
    start.pop(); // the closing brace
    start.extend_from_slice(br#","spec":"#);
    Ok(Encoded::with_spec(&start, &rendered.spec, b"}"))
}

/// Encodes and sends one write. If that deletes the work, it gets the `order` first. Runs on a worker.
pub(super) async fn send(
    client: kube::Client,
    key: WorkKey,
    owner: String,
    request: WorkRequest,
    order: Option<serde_json::Value>,
) -> Result<WriteOutcome, WriteError> {
    let url = ManifestWork::url_path(&(), Some(&key.cluster));
    match request {
        WorkRequest::Create { labels, template } => {
            let Some(rendered) = template.render(&key.cluster, None, PATCHER, Timestamp::now())?
            else {
                return Ok(WriteOutcome::Absent);
            };
            let body = encode_work(&key, labels, rendered)?;
            let request = Request::new(url).create(&PostParams::default(), Vec::new())?;
            match body.send(&client, request).await {
                Ok(work) => Ok(stored(work)),
                Err(kube::Error::Api(status)) if status.is_already_exists() => {
                    adopt(client, &key, &owner).await
                }
                Err(error) => Err(error.into()),
            }
        }
        WorkRequest::Patch(changes) => {
            let (mut status, template) = (None, changes.template.as_ref());
            if changes.hands_over || changes.only_values {
                let reader = if changes.only_values {
                    client.clone()
                } else {
                    with_outlines(&client)
                };
                let works: Api<RawManifestWork> = Api::namespaced(reader, &key.cluster);
                let Some(work) = works.get_opt(&key.name).await? else {
                    return Ok(WriteOutcome::Absent);
                };
                let old = work.spec.as_deref().filter(|_| changes.only_values);
                if let Some((template, old)) = template.zip(old) {
                    template.check_names(&key.cluster, old, PATCHER)?;
                }
                if changes.hands_over {
                    let json = work.status.as_deref().map_or("{}", RawValue::get);
                    status = Some(serde_json::from_str(json).unwrap_or_default());
                }
            }
            let rendered = template
                .map(|it| it.render(&key.cluster, status.as_ref(), PATCHER, Timestamp::now()));
            let mut rendered = match rendered.transpose()? {
                Some(None) => return delete(client, &key, order).await,
                rendered => rendered.flatten(),
            };
            if let (Some(template), Some(new), true) =
                (template, &mut rendered, changes.has_other_agent)
            {
                let is_guarded = changes.is_guarded;
                Box::pin(survey::check(
                    &client, &key, &owner, template, new, is_guarded,
                ))
                .await?;
            }
            let path = format!("{url}/{}", key.name);
            let request = http::Request::patch(path)
                .header(http::header::CONTENT_TYPE, "application/json-patch+json")
                .header(http::header::ACCEPT, "application/json")
                .body(Vec::new())?;
            let body = encode(&changes, rendered.as_ref())?;
            match body.send(&client, request).await {
                Ok(work) => Ok(stored(work)),
                // Deleted in the meantime. The next reconcile recreates it.
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(WriteOutcome::Absent),
                Err(error) => Err(error.into()),
            }
        }
        WorkRequest::EndConsent => {
            let works: Api<WorkView> = Api::namespaced(with_outlines(&client), &key.cluster);
            let patch = json!({"metadata": {"annotations": {CONSENT_ANNOTATION: null}}});
            let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
            match works.patch(&key.name, &params, &patch).await {
                Ok(work) => Ok(stored(work)),
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(WriteOutcome::Absent),
                Err(error) => Err(error.into()),
            }
        }
        WorkRequest::Delete => delete(client, &key, order).await,
    }
}

/// Gives a work its `order`, and deletes it.
async fn delete(
    client: kube::Client,
    key: &WorkKey,
    order: Option<serde_json::Value>,
) -> Result<WriteOutcome, WriteError> {
    let works: Api<RawManifestWork> = Api::namespaced(with_outlines(&client), &key.cluster);
    let deleted = async {
        if let Some(order) = order {
            let (params, patch) = (PatchParams::default(), Patch::Merge(order));
            works.patch(&key.name, &params, &patch).await?;
        }
        works.delete(&key.name, &DeleteParams::default()).await
    };
    match Box::pin(deleted).await {
        Ok(left) => Ok(WriteOutcome::DeleteAccepted {
            is_gone: left.is_right(),
        }),
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(WriteOutcome::Absent),
        Err(error) => Err(error.into()),
    }
}

/// Adopts an existing work of the desired name if it has this set's owner label.
async fn adopt(
    client: kube::Client,
    key: &WorkKey,
    owner: &str,
) -> Result<WriteOutcome, WriteError> {
    let works: Api<WorkView> = Api::namespaced(with_outlines(&client), &key.cluster);
    let work = works.get(&key.name).await?;
    let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
    let labels = Resource::meta(&work).labels.as_ref();
    if labels
        .and_then(|labels| labels.get(label))
        .map(String::as_str)
        == Some(owner)
    {
        Ok(stored(work))
    } else {
        Err(WriteError::WorkNotOwned(format!(
            "{}/{}",
            key.cluster, key.name
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_work_names_the_place_and_the_address_of_its_spec() {
        let spec = json!({"workload": {"manifests": [{"kind": "Größe"}]}});
        let text: Arc<RawValue> = serde_json::value::to_raw_value(&spec).unwrap().into();
        let rendered = Rendered {
            spec: Arc::clone(&text),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
        };
        let key = WorkKey {
            cluster: "c1".into(),
            name: "web".into(),
        };
        let encoded = encode_work(&key, BTreeMap::new(), rendered).unwrap();
        let work: serde_json::Value = serde_json::from_slice(&encoded.body).unwrap();
        assert_eq!(work["spec"], spec);
        assert_eq!(work["metadata"]["name"], "web");
        let sent = encoded.spec.unwrap();
        assert!(Arc::ptr_eq(&sent.text, &text));
        assert_eq!(&encoded.body[sent.range], text.get().as_bytes());
    }
}
