//! A client for which the hub sends every spec as it does to an agent, and which reads none.
//!
//! To unpack and keep the specs of large applications would cost the stand-ins more than the hub.

use std::future::ready;
use std::sync::LazyLock;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::header::ACCEPT;
use http::{HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use kube::Client;
use kube::client::Body;
use muster_grpc::proto::SUBSCRIBE;
use muster_net::packing;

/// Asks for only the metadata of an object, or of each event of a watch.
pub(super) const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// The field `binary_data` of an event in protobuf, with a packed spec of one empty manifest.
static STUB: LazyLock<Vec<u8>> = LazyLock::new(|| {
    const KEY: u8 = (6 << 3) | 2;
    let spec = packing::pack_alone(br#"{"manifests":[{"kind":"Unread"}]}"#);
    let length = u8::try_from(spec.len()).ok().filter(|it| *it < 128);
    let head = [KEY, length.expect("the length fits into one byte")];
    [&head[..], &spec[..]].concat()
});

type Frames = BoxStream<'static, kube::Result<Frame<Bytes>>>;

/// Returns a client whose works have their metadata, and no spec or status to rely on.
pub(super) fn client(hub: Client) -> Client {
    let send = move |request| {
        let response = Box::pin(send(hub.clone(), request));
        async move { Ok::<_, kube::Error>(response.await?.map(StreamBody::new)) }
    };
    Client::new(tower::service_fn(send), "default")
}

fn frames(body: Body) -> Frames {
    BodyStream::new(body).boxed()
}

/// Reads a body to its end, and returns its last data.
fn discard(body: Body) -> BoxFuture<'static, kube::Result<Bytes>> {
    let keep = |last: Bytes, frame: Frame<Bytes>| {
        let data = frame.into_data().ok().filter(|it| !it.is_empty());
        ready(Ok(data.unwrap_or(last)))
    };
    Box::pin(frames(body).try_fold(Bytes::new(), keep))
}

/// Ends a watch of metadata with its whole watch, so that the next one opens both again. The whole
/// one is ahead, so an error that ends it, such as an expired version, has to be passed on.
fn ending_with(metadata: Body, whole: BoxFuture<'static, kube::Result<Bytes>>) -> Frames {
    let paired = frames(metadata).take_until(whole);
    let next = stream::unfold(paired, |mut paired| async move {
        if let Some(frame) = paired.next().await {
            return Some((frame, paired));
        }
        let last = paired.take_result()?.ok()?;
        memchr::memmem::find(&last, br#""type":"ERROR""#)?;
        // The watch of metadata may have stopped within a line.
        let line = Bytes::from([&b"\n"[..], &last[..]].concat());
        Some((Ok(Frame::data(line)), paired))
    });
    next.fuse().boxed()
}

async fn send(hub: Client, request: Request<Body>) -> kube::Result<Response<Frames>> {
    if request.uri().path() == SUBSCRIBE {
        return Ok(hub.send(request).await?.map(without_specs));
    }
    // An agent offers packing in the lists and watches whose specs it reads.
    if !request.headers().contains_key(packing::HEADER) {
        return Ok(hub.send(request).await?.map(frames));
    }
    let (mut head, _) = request.into_parts();
    let is_watch = head.uri.query().is_some_and(|it| it.contains("watch=true"));
    let whole = Request::from_parts(head.clone(), Body::empty());
    let whole = hub.send(whole).await?;
    if !whole.status().is_success() {
        return Ok(whole.map(frames));
    }
    let discarded = discard(whole.into_body());
    let accepted = HeaderValue::from_static(if is_watch { METADATA } else { METADATA_LIST });
    head.headers.insert(ACCEPT, accepted);
    let metadata = Request::from_parts(head, Body::empty());
    if is_watch {
        let response = hub.send(metadata).await?;
        return Ok(response.map(|body| ending_with(body, discarded)));
    }
    discarded.await?;
    Ok(hub.send(metadata).await?.map(frames))
}

fn without_specs(subscription: Body) -> Frames {
    let mut partial = Vec::<u8>::new();
    let replace = move |frame: Frame<Bytes>| {
        frame.map_data(|data| {
            partial.extend_from_slice(&data);
            take_messages(&mut partial)
        })
    };
    frames(subscription).map_ok(replace).boxed()
}

/// Removes the complete gRPC messages from a buffer, and appends the [`STUB`] to the packed ones.
/// In protobuf, the last value of a field counts.
fn take_messages(buffer: &mut Vec<u8>) -> Bytes {
    let (mut rest, mut taken) = (&buffer[..], Vec::new());
    while let Some(([flag, length @ ..], after)) = rest.split_first_chunk::<5>()
        && let Some((event, after)) = after.split_at_checked(u32::from_be_bytes(*length) as usize)
    {
        let is_packed = memchr::memmem::find(event, b"muster-packed").is_some();
        let stub: &[u8] = if is_packed { STUB.as_slice() } else { &[] };
        let length = u32::try_from(event.len() + stub.len()).unwrap_or(u32::MAX);
        taken.push(*flag);
        taken.extend_from_slice(&length.to_be_bytes());
        taken.extend_from_slice(event);
        taken.extend_from_slice(stub);
        rest = after;
    }
    let rest = rest.to_vec();
    *buffer = rest;
    taken.into()
}
