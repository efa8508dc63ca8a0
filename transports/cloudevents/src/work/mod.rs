//! ManifestWorks as events.
//!
//! A source encodes specs and decodes statuses, and an agent does the reverse. The two forms of the
//! enhancement proposal neither send nor require metadata, sequence IDs or hashes.

mod codec_error;
mod form;
mod hash;
mod metadata;
mod payload;
mod time;
mod validation;

use std::borrow::Cow;
use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::constants::{MANIFEST_WORK_FINALIZER, MANIFESTS_DELETED};
use muster_api::work::{ManifestWork, ManifestWorkSpec, ManifestWorkStatus};
use muster_contract::annotations::{EPOCH_ANNOTATION, NO_HOOKS_ANNOTATION};
use muster_contract::reasons::{STATUS_NOT_SENDABLE, STATUS_TRUNCATED};

pub use codec_error::{CodecError, MAX_METADATA_BYTES};
pub use form::Form;
pub use hash::status_hash;
pub use validation::{MAX_MANIFEST_BYTES, ManifestsError, check_manifests, check_size};

use crate::bus::large_object::LARGE_OBJECT;
use crate::event::extension::{
    CLUSTER_NAME, DELETION_TIMESTAMP, EPOCH, LOG_TRACING, METADATA, NO_HOOKS, ORIGINAL_SOURCE,
    RESOURCE_ID, RESOURCE_VERSION, SEQUENCE_ID, SPEC_DIGEST, STATUS_HASH, TRACE_PARENT,
    TRACE_STATE,
};
use crate::event_type::TypeParts;
use crate::protocol::Codec;
use crate::resync::{Resource, ResourceVersion};
use crate::{Action, DataType, Event, EventType, ExtensionError, Stamp, SubResource};

/// Annotation with the [digest](SPEC_DIGEST) that a source has sent with a spec.
pub const DIGEST_ANNOTATION: &str = "muster.dev/spec-digest";

/// The annotations that spec and status events of every form carry, and their extensions.
const CARRIED: [(&str, &str); 5] = [
    (NO_HOOKS_ANNOTATION, NO_HOOKS),
    (EPOCH_ANNOTATION, EPOCH),
    (DIGEST_ANNOTATION, SPEC_DIGEST),
    ("muster.dev/traceparent", TRACE_PARENT),
    ("muster.dev/tracestate", TRACE_STATE),
];

/// Maximum size of a trace value. This is the limit for `tracestate`, the longer of the two.
const MAX_TRACE_BYTES: usize = 512;

/// Maximum length of a condition message in a reduced status.
const MAX_REDUCED_MESSAGE_CHARS: usize = 512;

/// Label with the source of a work, on an agent.
pub const SOURCE_LABEL: &str = "cloudevents.open-cluster-management.io/originalsource";
/// Annotation with the data type that a work came in, on an agent.
pub const DATA_TYPE_ANNOTATION: &str = "cloudevents.open-cluster-management.io/datatype";
/// Maximum JSON size of the object status in a `manifest` event.
pub const MAX_CONTENT_BYTES: usize = 64 * 1024;

/// Returns whether a work arrived as a `manifest` event. Its options then have an empty resource
/// identifier and apply to its only manifest, and its status carries the object's status as
/// `contentStatus`.
pub fn is_single_manifest(annotations: Option<&BTreeMap<String, String>>) -> bool {
    let received_as = annotations.and_then(|annotations| annotations.get(DATA_TYPE_ANNOTATION));
    received_as.is_some_and(|received_as| Form::from_name(received_as) == Some(Form::Manifest))
}

/// Annotation with the sequence ID of a work's current status, on a source.
pub const SEQUENCE_ANNOTATION: &str = "cloudevents.open-cluster-management.io/sequenceid";
/// Prefix of the annotations that are propagated for log correlation.
pub const LOG_PREFIX: &str = "logging.open-cluster-management.io/";

impl Resource for ManifestWork {
    fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    fn version(&self) -> i64 {
        self.metadata.generation.unwrap_or_default()
    }

    fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }
}

/// A codec for ManifestWorks in the given form. With [`Form::Manifest`], a work that does not fit
/// that form is sent as a [`Form::Bundle`].
///
/// ```
/// # use muster_cloudevents::work::{Form, WorkCodec};
/// # use muster_cloudevents::{Codec, Stamp, resync::ResourceVersion};
/// let codec = WorkCodec(Form::Bundles);
/// let orphan = ResourceVersion { id: "a".into(), version: 3 };
/// let event = codec.encode_orphan(Stamp::now(), "hub", "edge", &orphan);
/// assert!(codec.decode_spec(&event)?.metadata.deletion_timestamp.is_some());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkCodec(pub Form);

impl Codec for WorkCodec {
    type Resource = ManifestWork;
    type Error = CodecError;

    fn data_type(&self) -> DataType {
        self.0.data_type()
    }

    /// Treats the two forms of the enhancement proposal as compatible.
    fn accepts(&self, data_type: &DataType) -> bool {
        let form = Form::from_data_type(data_type);
        form.is_some_and(|form| (form == Form::Bundles) == (self.0 == Form::Bundles))
    }

    fn cluster_of<'a>(&self, work: &'a ManifestWork) -> &'a str {
        namespace_of(work)
    }

    fn source_of<'a>(&self, work: &'a ManifestWork) -> Option<&'a str> {
        let labels = work.metadata.labels.as_ref()?;
        labels.get(SOURCE_LABEL).map(String::as_str)
    }

    fn status_hash(&self, work: &ManifestWork) -> String {
        work.status
            .as_ref()
            .map_or_else(|| status_hash(&ManifestWorkStatus::default()), status_hash)
    }

    fn is_deleted(&self, work: &ManifestWork) -> bool {
        let conditions = work.status.iter().flat_map(|status| &status.conditions);
        let mut deleted = conditions.filter(|condition| condition.type_ == MANIFESTS_DELETED);
        deleted.any(|condition| condition.status == "True")
    }

    fn last_sequence_id<'a>(&self, work: &'a ManifestWork) -> Option<&'a str> {
        let annotations = work.metadata.annotations.as_ref()?;
        annotations.get(SEQUENCE_ANNOTATION).map(String::as_str)
    }

    fn encode_spec(
        &self,
        stamp: Stamp,
        source: &str,
        action: Action,
        work: &ManifestWork,
    ) -> Result<Event, CodecError> {
        let form = match self.0 {
            Form::Manifest if !payload::is_single(&work.spec) => Form::Bundle,
            form => form,
        };
        encode_spec(form, stamp, source, action, work)
    }

    fn encode_orphan(
        &self,
        stamp: Stamp,
        source: &str,
        cluster: &str,
        orphan: &ResourceVersion,
    ) -> Event {
        encode_orphan(self.0, stamp, source, cluster, &orphan.id, orphan.version)
    }

    fn decode_spec(&self, event: &Event) -> Result<ManifestWork, CodecError> {
        decode_spec(event)
    }

    fn encode_status(
        &self,
        stamp: Stamp,
        agent: &str,
        action: Action,
        sequence_id: &str,
        work: &ManifestWork,
    ) -> Result<Event, CodecError> {
        self.encode_hashed_status(stamp, agent, action, sequence_id, work, None)
    }

    fn encode_hashed_status(
        &self,
        stamp: Stamp,
        agent: &str,
        action: Action,
        sequence_id: &str,
        work: &ManifestWork,
        hash: Option<String>,
    ) -> Result<Event, CodecError> {
        // Reply in the form that the source used.
        let annotations = work.metadata.annotations.as_ref();
        let received_as = annotations.and_then(|annotations| annotations.get(DATA_TYPE_ANNOTATION));
        let form = received_as.and_then(|name| Form::from_name(name));
        let form = form.unwrap_or(self.0);
        status_event(form, stamp, agent, action, sequence_id, work, hash)
    }

    /// Keeps only the work's own conditions, and adds one that explains why.
    fn reduce_status(&self, work: &ManifestWork, reason: &str) -> Option<ManifestWork> {
        let mut conditions = work.status.as_ref()?.conditions.clone();
        conditions.retain(|condition| condition.type_ != STATUS_TRUNCATED);
        let latest = conditions
            .iter()
            .map(|condition| condition.last_transition_time.0)
            .max();
        conditions.push(Condition {
            type_: STATUS_TRUNCATED.to_owned(),
            status: "True".to_owned(),
            reason: STATUS_NOT_SENDABLE.to_owned(),
            message: format!("Manifest statuses and feedback values are omitted: {reason}"),
            last_transition_time: metadata::time(latest.unwrap_or(Timestamp::UNIX_EPOCH)),
            observed_generation: work.metadata.generation,
        });
        for Condition { message, .. } in &mut conditions {
            if let Some((end, _)) = message.char_indices().nth(MAX_REDUCED_MESSAGE_CHARS) {
                message.replace_range(end.., "…");
            }
        }
        let mut meta = work.metadata.clone();
        if let Some(annotations) = &mut meta.annotations {
            annotations.retain(|name, _| name == DATA_TYPE_ANNOTATION || name == DIGEST_ANNOTATION);
        }
        Some(ManifestWork {
            metadata: meta,
            spec: ManifestWorkSpec::default(),
            status: Some(ManifestWorkStatus {
                conditions,
                ..ManifestWorkStatus::default()
            }),
        })
    }

    fn decode_status(&self, event: &Event) -> Result<ManifestWork, CodecError> {
        decode_status(event)
    }
}

/// Derives a deterministic UID for a work that a source creates.
///
/// ```
/// assert_eq!(
///     muster_cloudevents::work::uid("hub-one", "edge-a", "demo-work"),
///     "feff1176-ace6-586b-a395-3f189c8ed350"
/// );
/// ```
pub fn uid(source: &str, namespace: &str, name: &str) -> String {
    let resource = "manifestworks.work.open-cluster-management.io";
    let text = format!("{source}-{resource}-{namespace}-{name}");
    uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_OID, text.as_bytes()).to_string()
}

/// Encodes a work as a spec event.
///
/// Differs from upstream: a deletion carries the spec if that is valid, because the agent may have
/// missed its last update. Maestro does the same, and sdk-go ignores the data of a deletion.
///
/// # Errors
///
/// Fails if the manifests are invalid, the metadata is too large, or the form cannot carry the
/// work.
pub fn encode_spec(
    form: Form,
    stamp: Stamp,
    source: &str,
    action: Action,
    work: &ManifestWork,
) -> Result<Event, CodecError> {
    let event_type = EventType::new(form.data_type(), SubResource::Spec, action);
    let mut event = Event::new(stamp, source, &event_type)
        .with(RESOURCE_ID, work.uid())
        .with(RESOURCE_VERSION, work.version().to_string())
        .with(CLUSTER_NAME, namespace_of(work));
    event = traced(event, work);
    if form == Form::Bundles {
        let (meta, tracing) = if work.is_deleting() {
            (
                metadata::encode_within(&work.metadata, metadata::MAX_DELETION_METADATA_BYTES)?,
                log_tracing(work, metadata::MAX_DELETION_METADATA_BYTES),
            )
        } else {
            (
                metadata::encode(&work.metadata)?,
                log_tracing(work, MAX_METADATA_BYTES),
            )
        };
        event = event
            .with(ORIGINAL_SOURCE, "")
            .with(METADATA, meta)
            .with(LOG_TRACING, tracing);
    }
    let data = check_manifests(&work.spec.workload.manifests)
        .map_err(CodecError::Manifests)
        .and_then(|()| payload::encode_spec(form, work.uid(), &work.spec));
    let bytes = validation::total_bytes(&work.spec.workload.manifests);
    if data.is_ok() && bytes > MAX_MANIFEST_BYTES {
        event = event.with(LARGE_OBJECT, bytes.to_string());
    }
    let Some(time) = &work.metadata.deletion_timestamp else {
        return Ok(event.with_json(data?));
    };
    event = event.with(DELETION_TIMESTAMP, time.0.to_string());
    match data {
        Ok(data) => event = event.with_json(data),
        // The enhancement proposal sets a content type even without data.
        Err(_) if form != Form::Bundles => event.content_type = Some(crate::event::JSON.to_owned()),
        // An invalid spec must not block a deletion.
        Err(_) => {}
    }
    Ok(event)
}

/// Encodes the deletion of a work that only the agent has, at the agent's version.
pub fn encode_orphan(
    form: Form,
    stamp: Stamp,
    source: &str,
    cluster: &str,
    uid: &str,
    version: i64,
) -> Event {
    let event_type = EventType::new(form.data_type(), SubResource::Spec, Action::ResyncResponse);
    let time = stamp.time;
    let event = Event::new(stamp, source, &event_type)
        .with(DELETION_TIMESTAMP, time.to_string())
        .with(CLUSTER_NAME, cluster)
        .with(RESOURCE_ID, uid)
        .with(RESOURCE_VERSION, version.to_string());
    if form == Form::Bundles {
        event.with(ORIGINAL_SOURCE, "")
    } else {
        event
    }
}

/// Decodes a spec event. A deletion without a valid spec has an empty one.
///
/// # Errors
///
/// Fails if the event has another type, or is incomplete or malformed.
pub fn decode_spec(event: &Event) -> Result<ManifestWork, CodecError> {
    let (form, data_type) = form_of(event, SubResource::Spec)?;
    let deleted = event.time_of(DELETION_TIMESTAMP)?;
    let uid = event.require(RESOURCE_ID)?;
    let version = match event.require_integer(RESOURCE_VERSION) {
        // OCM's gRPC broker omits the version when it deletes an orphan.
        Err(ExtensionError::Missing(_)) if deleted.is_some() => 0,
        version => version?,
    };
    let cluster = match event.require(CLUSTER_NAME) {
        // The enhancement proposal's examples name the cluster only in the topic.
        Err(ExtensionError::Missing(_)) if form != Form::Bundles => "",
        cluster => cluster?,
    };
    let mut meta = match event.get(METADATA) {
        Some(text) => metadata::decode(text)?,
        None => ObjectMeta::default(),
    };
    uid.clone_into(meta.uid.get_or_insert_default());
    meta.name.get_or_insert_with(|| uid.to_owned());
    cluster.clone_into(meta.namespace.get_or_insert_default());
    meta.resource_version = None;
    meta.generation = Some(version);
    let labels = meta.labels.get_or_insert_default();
    labels.insert(SOURCE_LABEL.to_owned(), event.source.clone());
    let annotations = meta.annotations.get_or_insert_default();
    annotations.insert(DATA_TYPE_ANNOTATION.to_owned(), data_type.to_owned());
    annotations.extend(tracing_of(event)?);
    for (annotation, extension) in CARRIED {
        if let Some(value) = event.get(extension) {
            annotations.insert(annotation.to_owned(), value.to_owned());
        }
    }
    let spec = if let Some(time) = deleted {
        meta.deletion_timestamp = Some(metadata::time(time));
        // Replace the source's finalizers, so that the agent always cleans up.
        meta.finalizers = Some(vec![MANIFEST_WORK_FINALIZER.to_owned()]);
        payload::decode_spec(form, &event.data).unwrap_or_default()
    } else {
        let spec = payload::decode_spec(form, &event.data)?;
        validation::check_received(&spec.workload.manifests).map_err(CodecError::Manifests)?;
        spec
    };
    Ok(ManifestWork {
        metadata: meta,
        spec,
        status: None,
    })
}

/// Encodes the status of a work as an event.
///
/// # Errors
///
/// Fails if the work has no source label, or the form cannot carry its status.
pub fn encode_status(
    form: Form,
    stamp: Stamp,
    agent: &str,
    action: Action,
    sequence_id: &str,
    work: &ManifestWork,
) -> Result<Event, CodecError> {
    status_event(form, stamp, agent, action, sequence_id, work, None)
}

/// Like [`encode_status`], for a status whose hash may be known.
fn status_event(
    form: Form,
    stamp: Stamp,
    agent: &str,
    action: Action,
    sequence_id: &str,
    work: &ManifestWork,
    hash: Option<String>,
) -> Result<Event, CodecError> {
    let labels = work.metadata.labels.as_ref();
    let source = labels.and_then(|labels| labels.get(SOURCE_LABEL));
    let source = source.ok_or_else(|| CodecError::NoSource(work.uid().to_owned()))?;
    let event_type = EventType::new(form.data_type(), SubResource::Status, action);
    let status = work
        .status
        .as_ref()
        .map_or_else(Cow::default, Cow::Borrowed);
    let mut event = Event::new(stamp, agent, &event_type)
        .with(RESOURCE_ID, work.uid())
        .with(RESOURCE_VERSION, work.version().to_string())
        .with(CLUSTER_NAME, namespace_of(work))
        .with(ORIGINAL_SOURCE, source);
    event = traced(event, work);
    if form == Form::Bundles {
        // The source already has the metadata, so trim it rather than block the status.
        let limit = if WorkCodec(form).is_deleted(work) {
            metadata::MAX_DELETION_METADATA_BYTES
        } else {
            MAX_METADATA_BYTES
        };
        event = event
            .with(SEQUENCE_ID, sequence_id)
            .with(STATUS_HASH, hash.unwrap_or_else(|| status_hash(&status)))
            .with(METADATA, metadata::encode_within(&work.metadata, limit)?)
            .with(LOG_TRACING, log_tracing(work, limit));
    }
    Ok(event.with_json(payload::encode_status(form, work.uid(), &status)?))
}

/// Decodes a status event. The spec is empty unless the event echoes it.
///
/// # Errors
///
/// Fails if the event has another type, or is incomplete or malformed.
pub fn decode_status(event: &Event) -> Result<ManifestWork, CodecError> {
    let (form, _) = form_of(event, SubResource::Status)?;
    let uid = event.require(RESOURCE_ID)?;
    let version = event.require_integer(RESOURCE_VERSION)?;
    let mut meta = match event.get(METADATA) {
        Some(text) => metadata::decode(text)?,
        None => ObjectMeta::default(),
    };
    meta.uid = Some(uid.to_owned());
    meta.name.get_or_insert_with(|| uid.to_owned());
    if let Some(cluster) = event.get(CLUSTER_NAME) {
        meta.namespace = Some(cluster.to_owned());
    }
    // This resource version is local to the agent.
    meta.resource_version = None;
    meta.generation = Some(version);
    if form == Form::Bundles {
        let sequence_id = event.require(SEQUENCE_ID)?.to_owned();
        let annotations = meta.annotations.get_or_insert_default();
        annotations.insert(SEQUENCE_ANNOTATION.to_owned(), sequence_id);
    }
    if let Some(digest) = event.get(SPEC_DIGEST) {
        let annotations = meta.annotations.get_or_insert_default();
        annotations.insert(DIGEST_ANNOTATION.to_owned(), digest.to_owned());
    }
    let (spec, status): (_, ManifestWorkStatus) = payload::decode_status(form, &event.data)?;
    Ok(ManifestWork {
        metadata: meta,
        spec: spec.unwrap_or_default(),
        status: Some(status),
    })
}

fn namespace_of(work: &ManifestWork) -> &str {
    work.metadata.namespace.as_deref().unwrap_or_default()
}

/// Returns the form of an event, and the name of its data type.
fn form_of(event: &Event, expected: SubResource) -> Result<(Form, &str), CodecError> {
    let parts = TypeParts::parse(&event.kind)?;
    if parts.sub_resource != expected {
        return Err(CodecError::SubResource(parts.sub_resource));
    }
    match Form::from_name(parts.data_type) {
        Some(form) => Ok((form, parts.data_type)),
        None => Err(CodecError::DataType(parts.data_type.parse()?)),
    }
}

/// Adds the work's trace context and digest to an event.
fn traced(event: Event, work: &ManifestWork) -> Event {
    let annotations = work.metadata.annotations.as_ref();
    CARRIED
        .into_iter()
        .fold(event, |event, (annotation, extension)| {
            match annotations.and_then(|annotations| annotations.get(annotation)) {
                Some(value) if value.len() <= MAX_TRACE_BYTES => event.with(extension, &**value),
                _ => event,
            }
        })
}

/// Encodes the log correlation annotations as JSON. Returns `{}` if they exceed `limit`.
fn log_tracing(work: &ManifestWork, limit: usize) -> String {
    let annotations = work.metadata.annotations.iter().flatten();
    let tracing: BTreeMap<_, _> = annotations
        .filter(|(name, _)| name.starts_with(LOG_PREFIX))
        .collect();
    // Serializing a map of strings cannot fail.
    let text = serde_json::to_string(&tracing).unwrap_or_default();
    if text.len() <= limit {
        text
    } else {
        "{}".to_owned()
    }
}

fn tracing_of(event: &Event) -> Result<BTreeMap<String, String>, CodecError> {
    let Some(text) = event
        .get(LOG_TRACING)
        .filter(|text| !matches!(*text, "" | "{}"))
    else {
        return Ok(BTreeMap::new());
    };
    let mut tracing: BTreeMap<String, String> =
        serde_json::from_str(text).map_err(|error| CodecError::malformed(LOG_TRACING, error))?;
    tracing.retain(|name, _| name.starts_with(LOG_PREFIX));
    Ok(tracing)
}

/// Returns the condition with which an agent confirms the deletion of a work.
pub fn deleted_condition(cluster: &str, now: Timestamp) -> Condition {
    Condition {
        type_: "Deleted".to_owned(),
        status: "True".to_owned(),
        reason: "ManifestsDeleted".to_owned(),
        message: format!("The manifests are deleted from the cluster {cluster}"),
        last_transition_time: metadata::time(now),
        observed_generation: None,
    }
}
