//! Encodes a list in chunks, so that its memory does not grow with its length.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

use super::call::Call;
use super::excerpt::Excerpt;
use super::table::Table;
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::budget::Budget;
use crate::model::object::Json;
use crate::store::{self, Snapshot, Stored};
use crate::wire::body::ApiBody;
use crate::wire::encoding::Encoding;
use crate::wire::negotiate::Form;
use crate::wire::{protobuf, yaml};

/// A chunk has at most this much stored JSON, unless it is a single object. Shared specs may add one object.
const CHUNK_BYTES: usize = 128 << 10;

/// A part of a snapshot.
#[derive(Clone)]
pub(crate) struct Page {
    pub(crate) snapshot: Arc<Snapshot>,
    pub(crate) range: Range<usize>,
}

impl Page {
    pub(crate) fn all(snapshot: Arc<Snapshot>) -> Self {
        Self {
            range: 0..snapshot.len,
            snapshot,
        }
    }

    /// Streams the objects as `write` encodes them. Fails if the store revokes the snapshot.
    pub(crate) fn chunks<F>(
        self,
        budget: Arc<Budget>,
        write: F,
    ) -> impl Stream<Item = io::Result<Bytes>> + Send
    where
        F: FnMut(&Stored, &mut Vec<u8>) + Send,
    {
        stream::try_unfold(
            (self, budget, write),
            async |(mut page, budget, mut write)| {
                if page.range.is_empty() {
                    return Ok(None);
                }
                budget.available().await;
                let (mut out, mut read) = (
                    Vec::with_capacity(CHUNK_BYTES.min(page.range.len() << 12)),
                    0,
                );
                while !page.range.is_empty() {
                    let object = page
                        .snapshot
                        .get(page.range.start)
                        .ok_or_else(|| io::Error::other("the list has expired"))?;
                    // With its separator. To outgrow the buffer would copy it twice.
                    let length = object.json_len() + 1;
                    if read > 0 && out.len().max(read + length) > CHUNK_BYTES {
                        break;
                    }
                    read += length;
                    page.range.start += 1;
                    write(&object, &mut out);
                }
                out.shrink_to_fit();
                let chunk = budget.track(out.into());
                if !page.range.is_empty() {
                    tokio::task::yield_now().await;
                }
                Ok(Some((chunk, (page, budget, write))))
            },
        )
    }
}

/// Puts fixed text around a stream of chunks.
pub(crate) fn enclose(
    head: impl Into<Bytes>,
    chunks: impl Stream<Item = io::Result<Bytes>>,
    tail: impl Into<Bytes>,
) -> impl Stream<Item = io::Result<Bytes>> {
    stream::iter([Ok(head.into())])
        .chain(chunks)
        .chain(stream::iter([Ok(tail.into())]))
}

/// Returns the body of a list in the form and encoding that the client has asked for.
pub(super) async fn body(call: &Arc<Call>, page: Page, mut metadata: Value) -> ApiResult<ApiBody> {
    metadata["resourceVersion"] = page.snapshot.revision.to_string().into();
    if call.def.builtin.is_none() && call.media.form == Form::Object {
        metadata.set_default("continue", "");
    }
    let table = (call.media.form == Form::Table).then(|| Table::new(call));
    let (kind, api_version, field) = match call.media.form {
        Form::Table => ("Table", "meta.k8s.io/v1", "rows"),
        Form::Metadata => ("PartialObjectMetadataList", "meta.k8s.io/v1", "items"),
        _ => (&*call.def.list_kind, &*call.api_version, "items"),
    };
    let mut list = json!({"kind": kind, "apiVersion": api_version, "metadata": metadata});
    if let Some(table) = &table {
        list["columnDefinitions"] = table.definitions(call);
    }
    let first = page.snapshot.get(page.range.start);
    let estimate = page.range.len() * first.map_or(0, |object| object.whole_len());
    let (budget, item) = (call.budget.clone(), json_item(call.clone(), table));
    Ok(match call.media.encoding {
        encoding if page.range.is_empty() && encoding != Encoding::Protobuf => {
            list[field] = json!([]);
            ApiBody::whole(encoding.encode(&list))
        }
        Encoding::Json => {
            let mut head = list.to_string();
            head.pop();
            let (mut separator, call): (&[u8], _) = (b"", call.clone());
            let excerpt = Excerpt::of(&call);
            let items = page.chunks(budget, move |object, out| {
                out.extend(std::mem::replace(&mut separator, b","));
                let short = excerpt
                    .as_ref()
                    .and_then(|it| it.json(&call.def.kind, &call.api_version, object));
                if let Some(short) = short {
                    out.extend(short);
                    return;
                }
                match call.packed("", object, None) {
                    Some(line) => out.extend([b'\n'].into_iter().chain(line)),
                    None => item(object, out),
                }
            });
            ApiBody::stream(
                estimate,
                enclose(format!("{head},\"{field}\":["), items, "]}"),
            )
        }
        Encoding::Yaml => {
            let items = page.chunks(budget, move |object, out| {
                let mut json = Vec::new();
                item(object, &mut json);
                out.extend(yaml::encode(&[parse(&json)]));
            });
            ApiBody::stream(
                estimate,
                enclose(
                    [&yaml::encode(&list), field.as_bytes(), b":\n"].concat(),
                    items,
                    "",
                ),
            )
        }
        Encoding::Protobuf => protobuf_body(call, &page, &list).await?,
    })
}

fn parse(json: &[u8]) -> Value {
    serde_json::from_slice(json).unwrap_or_default()
}

fn json_item(call: Arc<Call>, table: Option<Table>) -> impl Fn(&Stored, &mut Vec<u8>) + Send {
    let head = store::head(&call.def.kind, &call.api_version).len();
    move |object, out| match &table {
        Some(table) => out.extend(table.row(&call, object).to_string().as_bytes()),
        // As in kube-apiserver, the items of a built-in list do not repeat kind and version.
        None if call.def.builtin.is_some() && call.media.form == Form::Object => {
            out.push(b'{');
            out.extend_from_slice(&call.json(object)[head..]);
        }
        None => out.extend_from_slice(&call.json(object)),
    }
}

/// Protobuf states the length first. A list that is too large to keep is encoded twice.
async fn protobuf_body(call: &Arc<Call>, page: &Page, list: &Value) -> ApiResult<ApiBody> {
    let encode = || {
        let call = call.clone();
        page.clone()
            .chunks(call.budget.clone(), move |object, out| {
                out.extend(protobuf::list_item(&parse(&call.json(object))));
            })
            .boxed()
    };
    let (mut length, mut kept, mut chunks) = (0, Some(Vec::new()), encode());
    while let Some(chunk) = chunks
        .try_next()
        .await
        .map_err(|e| ApiError::expired(e.to_string()))?
    {
        length += chunk.len();
        match &mut kept {
            Some(kept) if call.budget.is_mostly_free() => kept.push(Ok(chunk)),
            _ => kept = None,
        }
    }
    let items = kept.map_or_else(encode, |kept| stream::iter(kept).boxed());
    Ok(ApiBody::stream(
        length,
        enclose(protobuf::list_head(list, length), items, ""),
    ))
}
