//! Encodes the metadata of a work as JSON, in Go's field order.

use std::collections::BTreeMap;
use std::fmt::Write;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use muster_contract::annotations::{CONSENT_ANNOTATION, REMOVAL_ANNOTATION, WANTED_ANNOTATION};
use serde::Serialize;

use super::codec_error::{CodecError, MAX_METADATA_BYTES};
use crate::event::extension::METADATA;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Ordered<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    generate_name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    uid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_version: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    creation_timestamp: Option<WholeSeconds>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deletion_timestamp: Option<WholeSeconds>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deletion_grace_period_seconds: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<&'a BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner_references: Option<&'a [OwnerReference]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    finalizers: Option<&'a [String]>,
}

#[derive(Serialize)]
struct WholeSeconds(#[serde(with = "super::time")] Time);

/// Truncates a time to whole seconds, as Kubernetes does.
pub(super) fn time(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}

/// Maximum size of the metadata in a deletion request or confirmation. Larger metadata is trimmed,
/// so that labels and annotations cannot block a deletion.
pub(super) const MAX_DELETION_METADATA_BYTES: usize = 4 * 1024;

/// kubectl's copy of the applied object. It is as large as the manifests and only useful on the
/// source.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Encodes metadata without trimming it.
///
/// # Errors
///
/// Fails if the metadata is too large. The error names the largest annotation or label.
pub(super) fn encode(meta: &ObjectMeta) -> Result<String, CodecError> {
    let text = to_json(&ordered(meta))?;
    if text.len() <= MAX_METADATA_BYTES {
        return Ok(text);
    }
    let annotations = sent_annotations(meta).map(|(name, value)| (name, value.len()));
    let labels = meta.labels.iter().flatten();
    let labels = labels.map(|(name, value)| (name.as_str(), value.len()));
    let longest = annotations
        .chain(labels)
        .max_by_key(|(_, bytes)| *bytes)
        .map(|(name, bytes)| format!("; {name} has {bytes}"));
    Err(CodecError::Metadata {
        bytes: text.len(),
        longest: longest.unwrap_or_default(),
    })
}

/// Encodes metadata, trimming it if it exceeds `limit`. Drops annotations first, then labels,
/// owners and finalizers.
pub(super) fn encode_within(meta: &ObjectMeta, limit: usize) -> Result<String, CodecError> {
    let mut ordered = ordered(meta);
    let text = to_json(&ordered)?;
    if text.len() <= limit {
        return Ok(text);
    }
    // These say what becomes of the objects of a deleted work.
    for kept in [
        &[REMOVAL_ANNOTATION, WANTED_ANNOTATION, CONSENT_ANNOTATION][..],
        &[REMOVAL_ANNOTATION, WANTED_ANNOTATION],
        &[REMOVAL_ANNOTATION],
    ] {
        ordered.annotations.retain(|key, _| kept.contains(key));
        let text = to_json(&ordered)?;
        if text.len() <= limit {
            return Ok(text);
        }
    }
    ordered.annotations.clear();
    ordered.labels = None;
    ordered.owner_references = None;
    ordered.finalizers = None;
    to_json(&ordered)
}

fn to_json(ordered: &Ordered<'_>) -> Result<String, CodecError> {
    // Enough for the work of a replica set.
    let mut json = Vec::with_capacity(768);
    serde_json::to_writer(&mut json, ordered)
        .map_err(|error| CodecError::malformed(METADATA, error))?;
    let json = String::from_utf8(json).map_err(|error| CodecError::malformed(METADATA, error))?;
    Ok(escape_for_mqtt(json))
}

/// Escapes control characters and Unicode noncharacters in compact JSON. A broker may close the
/// connection if a property contains one (MQTT 5, section 1.5.4).
fn escape_for_mqtt(json: String) -> String {
    let is_disallowed = |c: char| {
        c.is_control() || matches!(c, '\u{fdd0}'..='\u{fdef}') || (u32::from(c) & 0xfffe) == 0xfffe
    };
    // Control characters other than DEL are already escaped.
    if json.is_ascii() && !json.contains('\u{7f}') || !json.contains(is_disallowed) {
        return json;
    }
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if is_disallowed(c) {
            for unit in c.encode_utf16(&mut [0; 2]) {
                // Writing to a string cannot fail.
                let _ = write!(escaped, "\\u{unit:04x}");
            }
        } else {
            escaped.push(c);
        }
    }
    escaped
}

fn sent_annotations(meta: &ObjectMeta) -> impl Iterator<Item = (&str, &str)> {
    let annotations = meta.annotations.iter().flatten();
    annotations
        .filter(|(name, _)| *name != LAST_APPLIED)
        .map(|(name, value)| (name.as_str(), value.as_str()))
}

/// Selects the fields to send. Managed fields are omitted, because they are large and unused.
fn ordered(meta: &ObjectMeta) -> Ordered<'_> {
    let truncate = |at: &Option<Time>| at.as_ref().map(|at| WholeSeconds(time(at.0)));
    Ordered {
        name: text(meta.name.as_ref()),
        generate_name: text(meta.generate_name.as_ref()),
        namespace: text(meta.namespace.as_ref()),
        uid: text(meta.uid.as_ref()),
        resource_version: text(meta.resource_version.as_ref()),
        generation: meta.generation.filter(|generation| *generation != 0),
        creation_timestamp: truncate(&meta.creation_timestamp),
        deletion_timestamp: truncate(&meta.deletion_timestamp),
        deletion_grace_period_seconds: meta.deletion_grace_period_seconds,
        labels: map(meta.labels.as_ref()),
        annotations: sent_annotations(meta).collect(),
        owner_references: meta
            .owner_references
            .as_deref()
            .filter(|list| !list.is_empty()),
        finalizers: meta.finalizers.as_deref().filter(|list| !list.is_empty()),
    }
}

fn text(text: Option<&String>) -> Option<&str> {
    text.map(String::as_str).filter(|text| !text.is_empty())
}

fn map(map: Option<&BTreeMap<String, String>>) -> Option<&BTreeMap<String, String>> {
    map.filter(|map| !map.is_empty())
}

pub(super) fn decode(text: &str) -> Result<ObjectMeta, CodecError> {
    serde_json::from_str(text).map_err(|error| CodecError::malformed(METADATA, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta(annotations: &[(&str, usize)]) -> ObjectMeta {
        let annotations = annotations.iter();
        ObjectMeta {
            name: Some("a".to_owned()),
            labels: Some([("l".to_owned(), "v".to_owned())].into()),
            annotations: Some(
                annotations
                    .map(|(name, bytes)| ((*name).to_owned(), "x".repeat(*bytes)))
                    .collect(),
            ),
            ..ObjectMeta::default()
        }
    }

    #[test]
    fn the_last_applied_annotation_is_omitted() {
        let meta = meta(&[(LAST_APPLIED, 180_637), ("mine", 1)]);
        let text = r#"{"name":"a","labels":{"l":"v"},"annotations":{"mine":"x"}}"#;
        assert_eq!(encode(&meta).unwrap(), text);
        let alone = self::meta(&[(LAST_APPLIED, 1)]);
        assert_eq!(
            encode(&alone).unwrap(),
            r#"{"name":"a","labels":{"l":"v"}}"#
        );
    }

    #[test]
    fn metadata_over_the_mqtt_string_limit_is_rejected() {
        let rest = encode(&meta(&[("mine", 0)])).unwrap().len();
        let fits = meta(&[("mine", MAX_METADATA_BYTES - rest)]);
        assert_eq!(encode(&fits).unwrap().len(), MAX_METADATA_BYTES);
        let error = encode(&meta(&[("mine", 60_000), ("yours", 9_000)])).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the metadata is 69068 bytes, over the event limit of 65535; mine has 60000"
        );
    }

    #[test]
    fn deletion_metadata_is_trimmed_to_fit() {
        let text = |meta: &ObjectMeta| encode_within(meta, MAX_DELETION_METADATA_BYTES).unwrap();
        assert!(text(&meta(&[("mine", 1)])).contains("mine"));
        let long = meta(&[("mine", 250_000)]);
        assert_eq!(text(&long), r#"{"name":"a","labels":{"l":"v"}}"#);
        let mut longer = long;
        let labels = (0..200).map(|number| (format!("l{number}"), "v".repeat(63)));
        longer.labels = Some(labels.collect());
        longer.finalizers = Some(vec!["f".repeat(5_000)]);
        assert_eq!(text(&longer), r#"{"name":"a"}"#);
    }

    #[test]
    fn characters_that_brokers_reject_are_escaped() {
        let value = "a\n\u{7f}\u{85}\u{fdd0}\u{ffff}\u{1fffe}";
        let meta = ObjectMeta {
            annotations: Some([("note".to_owned(), value.to_owned())].into()),
            ..ObjectMeta::default()
        };
        let text = encode(&meta).unwrap();
        assert!(text.bytes().all(|byte| byte.is_ascii_graphic()), "{text}");
        assert_eq!(decode(&text).unwrap(), meta);
        assert_eq!(
            encode_within(&meta, MAX_DELETION_METADATA_BYTES).unwrap(),
            text
        );
    }
}
