//! The parts of an HTTP exchange: paths, query parameters, media types and response bodies.

pub(crate) mod body;
pub(crate) mod encoding;
pub(crate) mod gzip;
pub(crate) mod json;
pub(crate) mod negotiate;
pub(crate) mod path;
pub(crate) mod protobuf;
pub(crate) mod query;
pub(crate) mod receipt;
pub(crate) mod yaml;
