//! A stored object: its JSON, and where in it the fields are that the server looks up.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::page_file::{Extent, PageFile};
use super::partial::{Omitted, Partial};
use super::specs::{BASE_NAME, is_reference};
use crate::model::budget::{Budget, Lease};
use crate::model::object::{Json, MANAGED_FIELDS};
use crate::model::unreadable;

/// The memory that an object takes beside its JSON and labels, including its entry in the store.
pub(super) const OVERHEAD_BYTES: usize = 512;
/// The length of a UUID as text.
const UID_BYTES: usize = 36;
const METADATA_KEY: &str = r#""metadata":"#;
const VERSION_KEY: &str = r#""resourceVersion":"#;
pub(super) const SPEC_KEY: &str = r#","spec":"#;

/// Namespace (empty for cluster-wide objects) and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectKey {
    pub(crate) namespace: Arc<str>,
    pub(crate) name: Arc<str>,
}

impl ObjectKey {
    pub(crate) fn new(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
        }
    }
}

/// Stored bytes are not a valid object.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CorruptObject {
    #[error("stored object is damaged: {0}")]
    Json(#[from] serde_json::Error),
    #[error("stored object is damaged: it has no resource version")]
    NoVersion,
    #[error("stored object is damaged: it does not start with its kind")]
    NoKind,
}

/// A range of an object's JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Span(u32, u32);

/// One object at one revision.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) key: ObjectKey,
    pub(crate) revision: u64,
    pub(crate) deleting: bool,
    /// Its place in the JSON.
    metadata: Span,
    body: Body,
    superseded: OnceLock<Lease>,
    /// What holds its [shared](super::specs) spec. It is set before any reader gets the object.
    base: OnceLock<Arc<Self>>,
}

#[derive(Debug)]
enum Body {
    Resident(Box<Content>),
    Paged(Paged),
}

/// An object's bytes, and where in them its indexed fields are.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Content {
    /// The JSON, which starts with `kind`, `apiVersion` and `metadata`. If the object is packed,
    /// this holds only the UID, owners and labels, followed by the compressed JSON.
    bytes: Bytes,
    packing: Option<Box<Packing>>,
    uid: Span,
    owners: Span,
    /// The name of its base. It is empty unless the object is outlined.
    base: Span,
    /// Keys and values, ordered by key.
    labels: Box<[(Span, Span)]>,
    /// The values of the type's selectable fields.
    fields: Box<[(Arc<str>, String)]>,
}

/// How to restore the JSON of a packed object.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Packing {
    dictionary: Bytes,
    block: Span,
    json_len: usize,
}

/// An object whose JSON is in the page file.
#[derive(Debug)]
struct Paged {
    shared: Arc<Shared>,
    uid: [u8; UID_BYTES],
    extent: Extent,
    json_len: u32,
}

impl Drop for Paged {
    fn drop(&mut self) {
        self.shared.file.free(self.extent);
    }
}

/// What paged objects can have in common, as the works of one set do.
#[derive(Debug)]
pub(super) struct Shared {
    /// Only owners, labels and selectable fields.
    index: Content,
    /// What the JSON was compressed against, if it is compressed.
    dictionary: Option<Bytes>,
    file: Arc<PageFile>,
}

impl Shared {
    /// Dictionaries are compared by address, because they are large.
    fn identity(&self) -> (&Content, Option<*const u8>) {
        (&self.index, self.dictionary.as_ref().map(|it| it.as_ptr()))
    }
}

impl PartialEq for Shared {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Hash for Shared {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.identity().hash(hasher);
    }
}

impl Content {
    fn slice(&self, Span(start, end): Span) -> &[u8] {
        &self.bytes[start as usize..end as usize]
    }

    /// Returns a copy of the indexed fields with `uid`, and the span of `block` after them.
    fn excerpt(&self, uid: &[u8], block: &[u8]) -> (Self, Span) {
        // Enough for the labels of a replica set's work.
        let mut bytes = Vec::with_capacity(512 + block.len());
        let mut keep = |part: &[u8]| {
            let start = bytes.len();
            bytes.extend_from_slice(part);
            let [start, end] = [start, bytes.len()].map(|at| u32::try_from(at).unwrap_or(u32::MAX));
            Span(start, end)
        };
        let labels = self.labels.iter();
        let labels = labels.map(|(key, value)| (keep(self.slice(*key)), keep(self.slice(*value))));
        let labels = labels.collect();
        let [owners, base] = [self.owners, self.base].map(|it| keep(self.slice(it)));
        let (uid, block) = (keep(uid), keep(block));
        let excerpt = Self {
            bytes: Bytes::copy_from_slice(&bytes),
            packing: None,
            uid,
            owners,
            base,
            labels,
            fields: self.fields.clone(),
        };
        (excerpt, block)
    }
}

/// The metadata that the store indexes. Raw values accept any type, which a mirror may store.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    name: Option<Value>,
    namespace: Option<Value>,
    #[serde(borrow)]
    uid: Option<&'a RawValue>,
    resource_version: Option<&'a RawValue>,
    labels: Option<&'a RawValue>,
    owner_references: Option<&'a RawValue>,
    deletion_timestamp: Option<&'a RawValue>,
}

impl Stored {
    /// Serialises an object. Its metadata must be complete, including the resource version.
    pub(crate) fn new(mut object: Value, selectable: &[Arc<str>]) -> Self {
        crate::model::object::metadata_mut(&mut object);
        let stored = Self::encode(&object, &Omitted::default(), selectable);
        // Without the spare capacity.
        stored.edit(|content| content.bytes = Bytes::copy_from_slice(&content.bytes))
    }

    /// Returns a copy that is indexed by other selectable fields.
    pub(super) fn with_selectable(&self, selectable: &[Arc<str>]) -> Self {
        let object = self
            .without(&[MANAGED_FIELDS])
            .map_or_else(|_| self.value(), |partial| partial.object);
        let stored =
            Self::index(self.text(), self.metadata.0 as usize).expect("it was indexed before");
        self.base().inspect(|base| stored.link(base));
        stored.edit(|content| content.fields = select(&object, selectable))
    }

    /// Changes an object that has just been encoded or parsed.
    fn edit(mut self, change: impl FnOnce(&mut Content)) -> Self {
        if let Body::Resident(content) = &mut self.body {
            change(content);
        }
        self
    }

    /// Serialises an object whose `metadata` is a map, for [`Self::at_revision`].
    pub(crate) fn encode(object: &Value, omitted: &Omitted, selectable: &[Arc<str>]) -> Self {
        let head = head(object["kind"].text(), object["apiVersion"].text()) + METADATA_KEY;
        let mut json = Vec::with_capacity(4096 + omitted.bytes());
        json.extend(head.as_bytes());
        omitted.write_metadata(&mut json, object);
        omitted.write_rest(&mut json, object);
        json.push(b'}');
        let stored = Self::index(json.into(), head.len()).expect("it was just written");
        stored.edit(|content| content.fields = select(object, selectable))
    }

    /// Adds the resource version to an object that was encoded without one. This is only a copy, so
    /// it can run under the store's lock.
    pub(crate) fn at_revision(self, revision: u64) -> Self {
        let Span(start, end) = self.metadata;
        let json = &self.content().bytes;
        let (before, after) = json.split_at(end as usize - 1);
        let separator = if before.ends_with(b"{") { "" } else { "," };
        let field = format!(r#"{separator}{VERSION_KEY}"{revision}""#);
        let json = [before, field.as_bytes(), after].concat().into();
        let added = u32::try_from(field.len()).unwrap_or_default();
        Self {
            metadata: Span(start, end + added),
            revision,
            ..self
        }
        .edit(|content| {
            content.bytes = json;
            if content.base != Span::default() {
                content.base = Span(content.base.0 + added, content.base.1 + added);
            }
        })
    }

    /// Reads the output of [`Self::text`]. Parses only the metadata, unless fields are selectable.
    pub(crate) fn from_bytes(bytes: Bytes, selectable: &[Arc<str>]) -> Result<Self, CorruptObject> {
        let stored = Self::from_draft(bytes, selectable)?;
        if stored.revision == 0 {
            return Err(CorruptObject::NoVersion);
        }
        Ok(stored)
    }

    /// Like [`Self::from_bytes`], for an object that may lack a resource version.
    pub(crate) fn from_draft(bytes: Bytes, selectable: &[Arc<str>]) -> Result<Self, CorruptObject> {
        let end_of_head = memchr::memchr_iter(b',', &bytes).nth(1);
        let start = end_of_head
            .filter(|_| bytes.starts_with(br#"{"kind":"#))
            .ok_or(CorruptObject::NoKind)?
            + 1;
        // Earlier releases sorted `metadata` among the other fields.
        if !bytes[start..].starts_with(METADATA_KEY.as_bytes()) {
            return Ok(Self::new(serde_json::from_slice(&bytes)?, selectable));
        }
        let stored = Self::index(bytes, start + METADATA_KEY.len())?;
        // Encoding would destroy a reference. Such an object gets its fields with its revision.
        if selectable.is_empty() || stored.is_outlined() {
            return Ok(stored);
        }
        Ok(Self::new(
            serde_json::from_slice(&stored.text())?,
            selectable,
        ))
    }

    /// Indexes the metadata, which begins at `start`.
    fn index(bytes: Bytes, start: usize) -> serde_json::Result<Self> {
        fn unquoted(raw: &RawValue) -> &str {
            raw.get().trim_matches('"')
        }
        let json = &bytes[start..];
        let mut parser = serde_json::Deserializer::from_slice(json).into_iter();
        let metadata: Metadata<'_> = parser.next().transpose()?.unwrap_or_default();
        let locate = |part: &[u8]| {
            let from = part.as_ptr().addr() - bytes.as_ptr().addr();
            let [from, to] =
                [from, from + part.len()].map(|at| u32::try_from(at).unwrap_or(u32::MAX));
            Span(from, to)
        };
        let span = |part: &str| locate(part.as_bytes());
        let labels: Option<BTreeMap<&str, &RawValue>> = metadata
            .labels
            .and_then(|raw| serde_json::from_str(raw.get()).ok());
        let labels = labels.unwrap_or_default().into_iter();
        let spec = json[parser.byte_offset()..].strip_prefix(SPEC_KEY.as_bytes());
        let base = spec.filter(|it| is_reference(it));
        let base = base.map(|it| locate(&it[BASE_NAME])).unwrap_or_default();
        Ok(Self {
            key: ObjectKey::new(
                metadata.namespace.unwrap_or_default().text(),
                metadata.name.unwrap_or_default().text(),
            ),
            revision: metadata
                .resource_version
                .and_then(|raw| unquoted(raw).parse().ok())
                .unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
            metadata: locate(&json[..parser.byte_offset()]),
            superseded: OnceLock::new(),
            base: OnceLock::new(),
            body: Body::Resident(Box::new(Content {
                base,
                uid: metadata.uid.map(unquoted).map(span).unwrap_or_default(),
                owners: metadata
                    .owner_references
                    .map(RawValue::get)
                    .map(span)
                    .unwrap_or_default(),
                labels: labels
                    .map(|(key, value)| (span(key), span(unquoted(value))))
                    .collect(),
                fields: Box::default(),
                packing: None,
                bytes,
            })),
        })
    }

    fn content(&self) -> &Content {
        match &self.body {
            Body::Resident(content) => content,
            Body::Paged(paged) => &paged.shared.index,
        }
    }

    fn with_body(&self, key: ObjectKey, body: Body) -> Self {
        Self {
            key,
            body,
            superseded: OnceLock::new(),
            base: OnceLock::new(),
            ..*self
        }
    }

    /// Returns a copy of an object that is not paged, without its link to a base.
    pub(super) fn unlinked(&self) -> Self {
        let content = Box::new(self.content().clone());
        self.with_body(self.key.clone(), Body::Resident(content))
    }

    /// Returns the name of its base, if its spec is [shared](super::specs).
    pub(crate) fn base_name(&self) -> Option<&str> {
        let name = str::from_utf8(self.content().slice(self.content().base));
        name.ok().filter(|it| !it.is_empty())
    }

    pub(crate) fn is_outlined(&self) -> bool {
        self.content().base.0 != self.content().base.1
    }

    pub(crate) fn base(&self) -> Option<&Arc<Self>> {
        self.base.get()
    }

    /// Gives an outlined object its base, unless it has one.
    pub(crate) fn link(&self, base: &Arc<Self>) {
        self.base.get_or_init(|| base.clone());
    }

    /// Returns a copy whose JSON is `block`, an LZ4 block that was made with `dictionary`.
    pub(super) fn packed(&self, block: &[u8], dictionary: Bytes) -> Self {
        let (mut content, block) = self.content().excerpt(self.uid().as_bytes(), block);
        content.packing = Some(Box::new(Packing {
            dictionary,
            block,
            json_len: self.json_len(),
        }));
        self.with_body(self.key.clone(), Body::Resident(Box::new(content)))
    }

    /// Returns a copy whose JSON is in a page file, as `block` if it was compressed against a
    /// dictionary. `key` must equal its own. Returns `None` if the UID is no UUID or the file fails.
    pub(super) fn paged(
        &self,
        key: ObjectKey,
        block: Option<(&[u8], Bytes)>,
        file: &Arc<PageFile>,
        intern: impl FnOnce(Shared) -> Arc<Shared>,
    ) -> Option<Self> {
        let (uid, json_len) = (
            self.uid().as_bytes().try_into().ok()?,
            self.json_len().try_into().ok()?,
        );
        let (block, dictionary) = block.unzip();
        let extent = file.write(block.unwrap_or(&self.text())).ok()?;
        let shared = intern(Shared {
            index: self.content().excerpt(&[], &[]).0,
            dictionary,
            file: file.clone(),
        });
        let paged = Paged {
            shared,
            uid,
            extent,
            json_len,
        };
        Some(self.with_body(key, Body::Paged(paged)))
    }

    /// The JSON that is stored, which lacks a shared spec. If the page file fails, this ends the
    /// [request](unreadable).
    pub(crate) fn text(&self) -> Bytes {
        let unpack = |block: &[u8], dictionary: &[u8]| {
            let json = lz4_flex::block::decompress_with_dict(block, self.json_len(), dictionary);
            json.expect("the store has compressed it").into()
        };
        match &self.body {
            Body::Resident(content) => match &content.packing {
                Some(packing) => unpack(content.slice(packing.block), &packing.dictionary),
                None => content.bytes.clone(),
            },
            Body::Paged(Paged { shared, extent, .. }) => {
                let body = shared
                    .file
                    .read(*extent)
                    .unwrap_or_else(|error| unreadable::raise(error));
                match &shared.dictionary {
                    Some(dictionary) => unpack(&body, dictionary),
                    None => body.into(),
                }
            }
        }
    }

    /// The length of [`Self::text`].
    pub(crate) fn json_len(&self) -> usize {
        match &self.body {
            Body::Resident(content) => content
                .packing
                .as_ref()
                .map_or(content.bytes.len(), |it| it.json_len),
            Body::Paged(paged) => paged.json_len as usize,
        }
    }

    /// The JSON after `{"kind":…,"apiVersion":…,`.
    pub(crate) fn rest(&self) -> Bytes {
        self.bytes()
            .slice(self.metadata.0 as usize - METADATA_KEY.len()..)
    }

    /// The object as a tree. Fails only for a spec that a mirror has stored without decoding it.
    pub(crate) fn decode(&self) -> serde_json::Result<Value> {
        let bytes = self.bytes();
        serde_json::from_str(str::from_utf8(&bytes).map_err(serde::de::Error::custom)?)
    }

    /// The object as a tree, without its spec if that fails to decode.
    pub(crate) fn value(&self) -> Value {
        self.decode()
            .or_else(|_| self.without(&["spec"]).map(|partial| partial.object))
            .expect("stored bytes are JSON")
    }

    /// The object as a tree without these top-level fields, or `managedFields`. A shared spec that
    /// is left out is not read.
    pub(crate) fn without(&self, fields: &[&'static str]) -> serde_json::Result<Partial> {
        if fields.contains(&"spec") {
            Partial::decode(&self.text(), fields)
        } else {
            Partial::decode(&self.bytes(), fields)
        }
    }

    /// `metadata` as JSON.
    pub(crate) fn metadata(&self) -> Bytes {
        let Span(start, end) = self.metadata;
        self.text().slice(start as usize..end as usize)
    }

    /// The offset in [`Self::text`] at which `metadata` ends.
    pub(crate) fn metadata_end(&self) -> usize {
        self.metadata.1 as usize
    }

    pub(crate) fn uid(&self) -> &str {
        let uid = match &self.body {
            Body::Resident(content) => content.slice(content.uid),
            Body::Paged(paged) => &paged.uid,
        };
        str::from_utf8(uid).unwrap_or_default()
    }

    pub(crate) fn owners(&self) -> Vec<OwnerReference> {
        match self.owners_json() {
            [] => Vec::new(),
            json => serde_json::from_slice(json).unwrap_or_default(),
        }
    }

    pub(super) fn owners_json(&self) -> &[u8] {
        self.content().slice(self.content().owners)
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        let content = self.content();
        let at = content
            .labels
            .binary_search_by_key(&key.as_bytes(), |(key, _)| content.slice(*key));
        str::from_utf8(content.slice(content.labels[at.ok()?].1)).ok()
    }

    /// The value of a selectable field.
    pub(crate) fn field(&self, name: &str) -> &str {
        match name {
            "metadata.name" => &self.key.name,
            "metadata.namespace" => &self.key.namespace,
            _ => self
                .content()
                .fields
                .iter()
                .find(|(field, _)| **field == *name)
                .map_or("", |(_, value)| value.as_str()),
        }
    }

    /// The memory that the object takes now, or its room in the page file, in bytes.
    pub(super) fn resident_size(&self) -> usize {
        let body = match &self.body {
            Body::Resident(content) => content.bytes.len(),
            Body::Paged(paged) => paged.extent.len(),
        };
        self.size() - self.json_len() + body
    }

    /// The memory that the object takes unless it is packed, in bytes. Limits count this, so that
    /// they do not depend on the order of writes. Owner references are also indexed.
    pub(super) fn size(&self) -> usize {
        let fields = self
            .content()
            .fields
            .iter()
            .map(|field| size_of_val(field) + field.1.len());
        OVERHEAD_BYTES
            + self.json_len()
            + size_of_val(&*self.content().labels)
            + fields.sum::<usize>()
            + 4 * self.owners_json().len()
    }

    /// Counts the object against `budget` for as long as a list or a watch still refers to it.
    pub(super) fn supersede(&self, budget: &Arc<Budget>) {
        self.superseded
            .get_or_init(|| budget.charge(self.resident_size()));
    }
}

/// Returns the bytes that [`Stored::at_revision`] adds.
pub(super) fn version_len(revision: u64) -> usize {
    let digits = revision.checked_ilog10().unwrap_or_default() as usize + 1;
    VERSION_KEY.len() + digits + r#","""#.len()
}

/// Returns the start of an object's JSON, up to [`Stored::rest`].
pub(crate) fn head(kind: &str, api_version: &str) -> String {
    [
        r#"{"kind":""#,
        kind,
        r#"","apiVersion":""#,
        api_version,
        r#"","#,
    ]
    .concat()
}

fn select(object: &Value, selectable: &[Arc<str>]) -> Box<[(Arc<str>, String)]> {
    let text = |path: &str| match (path, object.at(path)) {
        (_, Value::String(text)) => text.clone(),
        ("source", Value::Object(source)) => source
            .get("component")
            .unwrap_or(&object["reportingComponent"])
            .text()
            .to_owned(),
        ("status.successful", Value::Null) => object.at("status.succeeded").integer().to_string(),
        ("spec.unschedulable" | "spec.hostNetwork", Value::Null) => "false".to_owned(),
        (_, Value::Null) => String::new(),
        (_, other) => other.to_string(),
    };
    selectable
        .iter()
        .map(|path| (path.clone(), text(path)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An object in the field order of earlier releases.
    const SAMPLE: &str = r#"{"kind":"Pod","apiVersion":"v1","data":1,"metadata":{"name":"web",
        "uid":"u","resourceVersion":"7","labels":{"app":"web","e":""}},"status":{"phase":"Up"}}"#;

    #[test]
    fn stored_objects_survive_a_round_trip_through_bytes() {
        let old = Stored::from_bytes(SAMPLE.into(), &[]).unwrap();
        let stored = Stored::from_bytes(old.bytes(), &[]).unwrap();
        assert_eq!(stored.value(), SAMPLE.parse::<Value>().unwrap());
        assert_eq!((stored.revision, stored.uid()), (7, "u"));
        assert_eq!(
            ["app", "e", "x"].map(|key| stored.label(key)),
            [Some("web"), Some(""), None]
        );
        let indexed = Stored::from_bytes(SAMPLE.into(), &["status.phase".into()]).unwrap();
        assert_eq!(indexed.field("status.phase"), "Up");
    }

    #[test]
    fn a_revision_can_be_added_after_encoding() {
        for metadata in [r#"{"name":"web","labels":{"a":"{"}}"#, "{}"] {
            let text = format!(r#"{{"kind":"Pod","apiVersion":"v1","metadata":{metadata},"z":1}}"#);
            let mut object: Value = text.parse().unwrap();
            let stored = Stored::encode(&object, &Omitted::default(), &[]).at_revision(12);
            object["metadata"]["resourceVersion"] = "12".into();
            assert_eq!(stored.value(), object);
            let metadata: Value = serde_json::from_slice(&stored.metadata()).unwrap();
            assert_eq!(metadata, object["metadata"]);
        }
    }

    #[test]
    fn damaged_bytes_are_refused() {
        for text in [
            "",
            "{}",
            &SAMPLE[..50],
            r#"{"kind":"A","apiVersion":"v1","metadata":{}}"#,
        ] {
            assert!(
                Stored::from_bytes(Bytes::from(text), &[]).is_err(),
                "{text}"
            );
        }
    }

    #[test]
    fn fields_on_both_sides_of_the_managed_fields_are_indexed() {
        let object = serde_json::json!({"kind": "Pod", "apiVersion": "v1", "status": {"phase": "Up"},
            "metadata": {"labels": {"app": "web"}, "managedFields": [{"manager": "]", "uid": "x"}],
                "name": "web", "ownerReferences": [{"uid": "o"}], "resourceVersion": "7", "uid": "u"}});
        let stored = Stored::new(object.clone(), &[]).with_selectable(&["status.phase".into()]);
        assert_eq!((stored.revision, stored.uid()), (7, "u"));
        assert_eq!(stored.label("app"), Some("web"));
        assert_eq!(stored.owners_json(), br#"[{"uid":"o"}]"#);
        assert_eq!(stored.field("status.phase"), "Up");
        assert_eq!(stored.metadata(), object["metadata"].to_string());
        assert_eq!(stored.value(), object);
    }
}
