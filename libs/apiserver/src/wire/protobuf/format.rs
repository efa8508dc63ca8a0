//! Reads and writes protobuf fields.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

/// The first bytes of an encoded object.
pub(super) const PREFIX: &[u8] = b"k8s\0";
/// The initial size of the buffer for one object.
pub(super) const TYPICAL_BYTES: usize = 4096;

/// A body is not a valid protobuf object.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(
        "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]"
    )]
    Prefix,
    #[error("no kind {0:?} is registered for version {1:?}")]
    Kind(String, String),
    #[error(transparent)]
    Varint(#[from] prost::DecodeError),
    #[error("unexpected EOF")]
    Truncated,
    #[error("proto: wrong wireType")]
    WireType,
    #[error("the object is too large or too deeply nested")]
    TooLarge,
    #[error("invalid time: {0}")]
    Time(#[from] jiff::Error),
    #[error("invalid embedded JSON: {0}")]
    Json(#[from] serde_json::Error),
}

/// The value of a field, before its type is known.
#[derive(Clone, Copy)]
pub(super) enum Raw<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Raw<'a> {
    pub(super) fn integer(self) -> Result<i64, DecodeError> {
        match self {
            Self::Number(number) => Ok(number.cast_signed()),
            Self::Bytes(_) => Err(DecodeError::WireType),
        }
    }

    pub(super) fn bytes(self) -> Result<&'a [u8], DecodeError> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::Number(_) => Err(DecodeError::WireType),
        }
    }
}

/// The fields of a message, ordered by number.
pub(super) struct Message<'a>(Vec<(u32, Raw<'a>)>);

impl<'a> Message<'a> {
    pub(super) fn parse(mut input: &'a [u8]) -> Result<Self, DecodeError> {
        let mut fields = Vec::new();
        while !input.is_empty() {
            let (number, wire_type) = decode_key(&mut input)?;
            let length = match wire_type {
                WireType::Varint => {
                    fields.push((number, Raw::Number(decode_varint(&mut input)?)));
                    continue;
                }
                WireType::LengthDelimited => {
                    usize::try_from(decode_varint(&mut input)?).unwrap_or(usize::MAX)
                }
                WireType::SixtyFourBit => 8,
                WireType::ThirtyTwoBit => 4,
                WireType::StartGroup | WireType::EndGroup => return Err(DecodeError::WireType),
            };
            let bytes = input.split_off(..length).ok_or(DecodeError::Truncated)?;
            fields.push((number, Raw::Bytes(bytes)));
        }
        fields.sort_by_key(|(number, _)| *number);
        Ok(Self(fields))
    }

    pub(super) fn all(&self, number: u32) -> impl Iterator<Item = Raw<'a>> {
        let rest = &self.0[self.0.partition_point(|(n, _)| *n < number)..];
        rest.iter()
            .map_while(move |(n, raw)| (*n == number).then_some(*raw))
    }

    /// Returns the last occurrence of a field.
    pub(super) fn get(&self, number: u32) -> Option<Raw<'a>> {
        self.all(number).last()
    }

    pub(super) fn integer(&self, number: u32) -> Result<i64, DecodeError> {
        self.get(number).map_or(Ok(0), Raw::integer)
    }

    pub(super) fn bytes(&self, number: u32) -> Result<&'a [u8], DecodeError> {
        self.get(number).map_or(Ok(&[]), Raw::bytes)
    }
}

/// A message that is being written.
#[derive(Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn integer(&mut self, number: u32, value: i64) {
        encode_key(number, WireType::Varint, &mut self.0);
        encode_varint(value.cast_unsigned(), &mut self.0);
    }

    /// Starts a field whose `length` bytes the caller writes.
    pub(super) fn header(&mut self, number: u32, length: usize) {
        encode_key(number, WireType::LengthDelimited, &mut self.0);
        encode_varint(length as u64, &mut self.0);
    }

    pub(crate) fn bytes(&mut self, number: u32, value: impl AsRef<[u8]>) {
        self.header(number, value.as_ref().len());
        self.0.extend(value.as_ref());
    }

    pub(crate) fn message(&mut self, number: u32, write: impl FnOnce(&mut Self)) {
        // Most messages are short enough for a length of one byte, and need not be moved.
        self.header(number, 0);
        let start = self.0.len();
        write(self);
        let length = self.0.len() - start;
        if let Ok(short @ ..0x80) = u8::try_from(length) {
            self.0[start - 1] = short;
        } else {
            let mut encoded = Vec::new();
            encode_varint(length as u64, &mut encoded);
            self.0.splice(start - 1..start, encoded);
        }
    }
}
