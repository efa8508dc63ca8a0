//! The encodings of objects. The server works with JSON, and converts at the edge.

use bytes::Bytes;
use serde_json::Value;

use super::{protobuf, yaml};

/// The encoding of a request or a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    #[default]
    Json,
    Yaml,
    Protobuf,
}

impl Encoding {
    pub(crate) const ALL: [Self; 3] = [Self::Json, Self::Yaml, Self::Protobuf];

    pub(crate) fn of(media_type: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|encoding| encoding.media_type().eq_ignore_ascii_case(media_type))
    }

    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }

    /// Encodes an object. Negotiation offers protobuf only for kinds that have it.
    pub(crate) fn encode(self, object: &Value) -> Bytes {
        match self {
            Self::Json => serde_json::to_vec(object).unwrap_or_default().into(),
            Self::Yaml => yaml::encode(object).into(),
            Self::Protobuf => protobuf::object(object).unwrap_or_default().into(),
        }
    }

    /// Converts an object that the server has written as JSON.
    pub(crate) fn transcode(self, json: Bytes) -> Bytes {
        match self {
            Self::Json => json,
            _ => self.encode(&serde_json::from_slice(&json).unwrap_or_default()),
        }
    }

    /// Frames an encoded object as a watch event.
    pub(crate) fn watch_frame(self, kind: &str, object: &[u8]) -> Bytes {
        match self {
            Self::Protobuf => protobuf::watch_frame(kind, object),
            _ => [
                br#"{"type":""#,
                kind.as_bytes(),
                br#"","object":"#,
                object,
                b"}\n",
            ]
            .concat(),
        }
        .into()
    }
}
