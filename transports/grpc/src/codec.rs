//! Encodes protobuf messages for tonic.
//!
//! Unlike `tonic-prost`, it starts with small buffers, because a hub has thousands of idle streams,
//! and counts attributes first, because an empty one takes 2 bytes on the wire and 56 in memory.

use std::marker::PhantomData;

use bytes::Buf;
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::proto::{CloudEvent, PublishRequest, SubscriptionRequest};

/// The maximum number of attributes of an event. Works have about ten.
pub const MAX_ATTRIBUTES: usize = 64;

const INITIAL_BUFFER_BYTES: usize = 256;
/// Messages that are ready together are written in chunks of this size.
const CHUNK_BYTES: usize = 32 << 10;

/// A message that can be received.
pub trait Received: Message + Default + 'static {
    /// Counts the attributes in an encoded message, without allocating.
    fn attributes(_encoded: &[u8]) -> Result<usize, DecodeError> {
        Ok(0)
    }
}

#[derive(Message)]
struct EventOutline {
    #[prost(message, repeated, tag = "5")]
    attributes: Vec<()>,
}

#[derive(Message)]
struct RequestOutline {
    #[prost(message, required, tag = "1")]
    event: EventOutline,
}

impl Received for () {}

impl Received for SubscriptionRequest {}

impl Received for CloudEvent {
    fn attributes(encoded: &[u8]) -> Result<usize, DecodeError> {
        Ok(EventOutline::decode(encoded)?.attributes.len())
    }
}

impl Received for PublishRequest {
    fn attributes(encoded: &[u8]) -> Result<usize, DecodeError> {
        Ok(RequestOutline::decode(encoded)?.event.attributes.len())
    }
}

/// A codec that sends `S` and receives `R`.
#[derive(Debug)]
pub struct Codec<S, R>(PhantomData<fn(S) -> R>);

impl<S, R> Default for Codec<S, R> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<S: Message + 'static, R: Received> tonic::codec::Codec for Codec<S, R> {
    type Encode = S;
    type Decode = R;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<S: Message, R> Encoder for Codec<S, R> {
    type Item = S;
    type Error = Status;

    fn encode(&mut self, message: S, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        let result = message.encode(buffer);
        result.map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BUFFER_BYTES, CHUNK_BYTES)
    }
}

impl<S, R: Received> Decoder for Codec<S, R> {
    type Item = R;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<R>, Status> {
        let invalid = |error: DecodeError| Status::invalid_argument(error.to_string());
        let encoded = buffer.copy_to_bytes(buffer.remaining());
        if R::attributes(&encoded).map_err(invalid)? > MAX_ATTRIBUTES {
            let message = format!("the event has more than {MAX_ATTRIBUTES} attributes");
            return Err(Status::invalid_argument(message));
        }
        R::decode(encoded).map(Some).map_err(invalid)
    }

    fn buffer_settings(&self) -> BufferSettings {
        Encoder::buffer_settings(&Codec::<(), R>::default())
    }
}
