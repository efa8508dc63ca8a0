//! Resync requests and responses, which recover missed events.
//!
//! An agent sends its resource versions, and a source sends its status hashes. An empty list
//! requests everything. The responses are ordinary events.
//!
//! ```
//! use muster_cloudevents::resync::ResourceVersions;
//!
//! let payload = r#"{"resourceVersions": [{"resourceID": "a", "resourceVersion": 3}]}"#;
//! let request: ResourceVersions = serde_json::from_str(payload)?;
//! assert_eq!(request.versions[0].version, 3);
//! # Ok::<(), serde_json::Error>(())
//! ```

use std::borrow::Cow;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use muster_api::ResourceId;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::go_fields::{Scalar, fields};

/// The properties of a resource that a resync compares.
pub trait Resource {
    /// Returns the UID.
    fn uid(&self) -> &str;
    /// Returns the spec version. 0 means unversioned, and such a resource is always sent.
    fn version(&self) -> i64;
    /// Returns whether the resource is being deleted.
    fn is_deleting(&self) -> bool;
}

/// The version of a resource on an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ResourceVersion {
    /// The resource UID.
    #[serde(rename = "resourceID")]
    pub id: ResourceId,
    /// The version.
    #[serde(rename = "resourceVersion")]
    pub version: i64,
}

/// The payload of a spec resync request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ResourceVersions {
    /// The versions that the agent has.
    #[serde(rename = "resourceVersions")]
    pub versions: Vec<ResourceVersion>,
}

/// The hash of a status that a source has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StatusHash {
    /// The UID of the resource.
    #[serde(rename = "resourceID")]
    pub id: ResourceId,
    /// The hash.
    #[serde(rename = "statusHash")]
    pub hash: String,
}

/// The payload of a status resync request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct StatusHashes {
    /// The hashes that the source has.
    #[serde(rename = "statusHashes")]
    pub hashes: Vec<StatusHash>,
}

/// Encodes a part of a spec resync request like [`ResourceVersions`], without copying it first.
pub(crate) fn encode_versions(versions: &[ResourceVersion]) -> Vec<u8> {
    // Serializing strings and numbers cannot fail.
    serde_json::to_vec(&HashMap::from([("resourceVersions", versions)])).unwrap_or_default()
}

// Parsing is as lenient as Go's: keys are case-insensitive, a null or missing list is empty, and
// unknown keys are ignored. Versions may be strings, as in the enhancement proposal.

impl<'de> Deserialize<'de> for ResourceVersion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let [id, version] = fields(deserializer, ["resourceID", "resourceVersion"])?;
        let version = version.and_then(|version| match version {
            Scalar::Text(text) => text.parse().ok(),
            Scalar::Integer(version) => Some(version),
        });
        let missing = || D::Error::custom("resourceVersion is missing or not an integer");
        Ok(Self {
            id: text(id, "resourceID")?.as_ref().into(),
            version: version.ok_or_else(missing)?,
        })
    }
}

impl<'de> Deserialize<'de> for StatusHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let [id, hash] = fields(deserializer, ["resourceID", "statusHash"])?;
        Ok(Self {
            id: text(id, "resourceID")?.as_ref().into(),
            hash: text(hash, "statusHash")?.into_owned(),
        })
    }
}

impl<'de> Deserialize<'de> for ResourceVersions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        list(deserializer, "resourceVersions").map(|versions| Self { versions })
    }
}

impl<'de> Deserialize<'de> for StatusHashes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        list(deserializer, "statusHashes").map(|hashes| Self { hashes })
    }
}

fn list<'de, D, T>(deserializer: D, name: &'static str) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let [list] = fields::<_, Option<Vec<T>>, 1>(deserializer, [name])?;
    Ok(list.flatten().unwrap_or_default())
}

fn text<'a, E: Error>(value: Option<Scalar<'a>>, name: &str) -> Result<Cow<'a, str>, E> {
    match value {
        Some(Scalar::Text(text)) => Ok(text),
        _ => Err(E::custom(format!("{name} is missing or not a string"))),
    }
}

/// One response to a spec resync request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpecAnswer<'a, T> {
    /// The current state of a resource.
    Send(&'a T),
    /// The deletion of an orphan, at the agent's version.
    Forget(&'a ResourceVersion),
    /// The current state, in place of a version that the source has not reached. It must have lost
    /// that one, for example in a restore from a backup.
    Rewind(&'a ResourceVersion),
}

/// Computes the responses to a spec resync request. `own` holds the source's resources for the
/// cluster. Orphans are deleted only if that list is `complete`.
///
/// Differs from upstream: sdk-go deletes nothing if the source has no resources for the cluster,
/// because it cannot distinguish an empty store from one that is still loading.
pub fn answer_specs<'a, T: Resource>(
    own: &'a [T],
    reported: &'a ResourceVersions,
    complete: bool,
) -> Vec<SpecAnswer<'a, T>> {
    // The agent chooses none of these keys, so it cannot make them collide.
    let positions: HashMap<_, usize, RandomState> = own.iter().map(T::uid).zip(0..).collect();
    let (mut known, mut orphans) = (vec![None; own.len()], Vec::new());
    for entry in &reported.versions {
        match positions.get(entry.id.as_str()) {
            Some(&at) => known[at] = Some(entry),
            None => orphans.push(entry),
        }
    }
    let mut answers = Vec::new();
    for (resource, last) in own.iter().zip(known) {
        let version = resource.version();
        if resource.is_deleting() || version == 0 || version > last.map_or(0, |it| it.version) {
            answers.push(SpecAnswer::Send(resource));
        } else {
            answers.extend(
                last.filter(|it| it.version > version)
                    .map(SpecAnswer::Rewind),
            );
        }
    }
    if complete {
        answers.extend(orphans.into_iter().map(SpecAnswer::Forget));
    }
    answers
}

/// Returns the resources whose status differs from the request. Unlisted resources are skipped,
/// unless the list is empty.
pub fn answer_statuses<'a, T: Resource>(
    own: &'a [T],
    request: &StatusHashes,
    hash: impl Fn(&T) -> String,
) -> Vec<&'a T> {
    if request.hashes.is_empty() || own.is_empty() {
        return own.iter().collect();
    }
    let known: HashMap<_, _> = request
        .hashes
        .iter()
        .map(|request| (request.id.as_str(), request.hash.as_str()))
        .collect();
    own.iter()
        .filter(|resource| {
            let known = known.get(resource.uid());
            known.is_some_and(|known| **known != hash(resource))
        })
        .collect()
}

/// Splits a status resync request into parts of at most `max_bytes`, unless a single entry is
/// larger. An agent answers each part independently. An empty list yields one part.
pub fn split_hashes(request: StatusHashes, max_bytes: usize) -> Vec<StatusHashes> {
    /// `{"resourceID":"","statusHash":""},`
    const ENTRY_OVERHEAD: usize = 34;
    /// `{"statusHashes":[]}`
    const ENVELOPE: usize = 19;
    let mut parts = vec![StatusHashes::default()];
    let mut bytes = ENVELOPE;
    for entry in request.hashes {
        let entry_bytes = ENTRY_OVERHEAD + entry.id.len() + entry.hash.len();
        let has_entries = parts.last().is_some_and(|part| !part.hashes.is_empty());
        if has_entries && bytes + entry_bytes > max_bytes {
            parts.push(StatusHashes::default());
            bytes = ENVELOPE;
        }
        bytes += entry_bytes;
        if let Some(part) = parts.last_mut() {
            part.hashes.push(entry);
        }
    }
    parts
}

/// Splits a spec resync request into parts of at most `max_bytes`, unless a single entry is larger.
/// An empty list yields one part.
///
/// Unlike with [`split_hashes`], an unlisted resource counts as missing, so a source reassembles
/// the request. A source without that support answers each part with everything listed in the
/// others, which is wasteful but correct.
pub fn split_versions(own: &ResourceVersions, max_bytes: usize) -> Vec<&[ResourceVersion]> {
    /// `{"resourceID":"","resourceVersion":},` and the digits of a version.
    const ENTRY_OVERHEAD: usize = 38 + 19;
    let (mut parts, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (at, entry) in own.versions.iter().enumerate() {
        let entry_bytes = ENTRY_OVERHEAD + entry.id.len();
        if at > start && bytes + entry_bytes > max_bytes {
            parts.push(&own.versions[start..at]);
            (start, bytes) = (at, 0);
        }
        bytes += entry_bytes;
    }
    parts.push(&own.versions[start..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Eq)]
    struct Thing {
        uid: &'static str,
        version: i64,
        deleting: bool,
    }

    impl Resource for Thing {
        fn uid(&self) -> &str {
            self.uid
        }

        fn version(&self) -> i64 {
            self.version
        }

        fn is_deleting(&self) -> bool {
            self.deleting
        }
    }

    fn thing(version: i64, deleting: bool) -> Thing {
        Thing {
            uid: "a",
            version,
            deleting,
        }
    }

    fn reported(versions: &[(&str, i64)]) -> ResourceVersions {
        let versions = versions.iter().map(|(id, version)| ResourceVersion {
            id: (*id).into(),
            version: *version,
        });
        ResourceVersions {
            versions: versions.collect(),
        }
    }

    fn request(hashes: &[(&str, &str)]) -> StatusHashes {
        let hashes = hashes.iter().map(|(id, hash)| StatusHash {
            id: (*id).into(),
            hash: (*hash).to_owned(),
        });
        StatusHashes {
            hashes: hashes.collect(),
        }
    }

    /// The cases come from sdk-go's source client.
    #[test]
    fn an_agent_gets_missing_and_newer_specs() {
        for (reports, own, sent) in [
            (vec![], thing(2, false), true),
            (vec![("a", 1)], thing(2, false), true),
            (vec![("a", 2)], thing(2, false), false),
            (vec![("a", 9)], thing(0, false), true),
            (vec![("a", 9)], thing(2, true), true),
        ] {
            let (own, reports) = ([own], reported(&reports));
            let answers = answer_specs(&own, &reports, true);
            let expected: Vec<_> = own.iter().filter(|_| sent).map(SpecAnswer::Send).collect();
            assert_eq!(answers, expected, "{reports:?}");
        }
    }

    #[test]
    fn an_agent_that_is_ahead_is_rewound() {
        let (own, reports) = ([thing(2, false)], reported(&[("a", 3)]));
        let rewind = SpecAnswer::Rewind(&reports.versions[0]);
        assert_eq!(answer_specs(&own, &reports, true), [rewind]);
    }

    #[test]
    fn orphans_are_deleted_once_the_store_is_complete() {
        let reports = reported(&[("a", 2), ("gone", 7)]);
        let gone = SpecAnswer::Forget(&reports.versions[1]);
        let own = [thing(2, false)];
        assert_eq!(answer_specs(&own, &reports, true), [gone]);
        assert_eq!(answer_specs(&own, &reports, false), []);
        let none: [Thing; 0] = [];
        assert_eq!(answer_specs(&none, &reports, true).len(), 2);
        assert_eq!(answer_specs(&none, &reports, false), []);
    }

    #[test]
    fn a_source_gets_statuses_that_differ() {
        let own = [thing(1, false)];
        let hash = |_: &Thing| "h".to_owned();
        assert_eq!(answer_statuses(&own, &request(&[]), hash).len(), 1);
        assert_eq!(
            answer_statuses(&own, &request(&[("a", "h")]), hash).len(),
            0
        );
        assert_eq!(
            answer_statuses(&own, &request(&[("a", "x")]), hash).len(),
            1
        );
        assert_eq!(
            answer_statuses(&own, &request(&[("b", "x")]), hash).len(),
            0
        );
    }

    #[test]
    fn lists_are_read_as_leniently_as_go_reads_them() {
        let versions = |json: &str| serde_json::from_str::<ResourceVersions>(json);
        for empty in [
            "{}",
            r#"{"resourceVersions": null}"#,
            r#"{"resourceversions": [], "more": 1}"#,
        ] {
            assert_eq!(versions(empty).unwrap(), ResourceVersions::default());
        }
        let odd = r#"{"RESOURCEVERSIONS": [{"resourceid": "a", "ResourceVersion": "3"}]}"#;
        assert_eq!(versions(odd).unwrap(), reported(&[("a", 3)]));
        let error = |json: &str| versions(json).unwrap_err().to_string();
        assert!(error(r#"{"resourceVersions": 7}"#).contains("resourceVersions: invalid type"));
        for odd in ["null", "1.5", "[]", "9223372036854775808"] {
            let entry = format!(r#"{{"resourceID": "a", "resourceVersion": {odd}}}"#);
            let error = error(&format!(r#"{{"resourceVersions": [{entry}]}}"#));
            assert!(error.contains("resourceVersion: "), "{error}");
        }
        let missing = r#"{"resourceVersions": [{"resourceID": "a"}]}"#;
        assert!(error(missing).contains("resourceVersion is missing"));
        let hashes = serde_json::from_str::<StatusHashes>(r#"{"statusHashes": [{}]}"#);
        assert!(
            hashes
                .unwrap_err()
                .to_string()
                .contains("resourceID is missing")
        );
    }

    #[test]
    fn a_part_is_encoded_like_a_whole_request() {
        let versions = reported(&[("plain", 1), ("a\"b", -1)]);
        let json = encode_versions(&versions.versions);
        assert_eq!(json, serde_json::to_vec(&versions).unwrap());
        assert_eq!(serde_json::from_slice(&json).ok(), Some(versions));
    }

    #[test]
    fn a_long_list_is_split_to_fit_the_size_limit() {
        let entries: Vec<_> = (0..5_000).map(|index| format!("{index:036}")).collect();
        let hash = "0".repeat(64);
        let entries: Vec<_> = entries
            .iter()
            .map(|id| (id.as_str(), hash.as_str()))
            .collect();
        let all = request(&entries);
        let parts = split_hashes(all.clone(), 128 * 1024);
        for part in &parts {
            let bytes = serde_json::to_vec(part).unwrap().len();
            assert!(bytes <= 128 * 1024, "{bytes}");
        }
        assert_eq!(parts.len(), 6);
        let joined: Vec<_> = parts.into_iter().flat_map(|part| part.hashes).collect();
        assert_eq!(joined, all.hashes);
        assert_eq!(split_hashes(request(&[]), 10), [request(&[])]);
        assert_eq!(split_hashes(request(&[("a", "h"), ("b", "h")]), 1).len(), 2);
    }
}
