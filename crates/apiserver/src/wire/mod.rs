//! The parts of an HTTP exchange: paths, query parameters, media types and response bodies.

pub(crate) mod body;
pub(crate) mod negotiate;
pub(crate) mod path;
pub(crate) mod query;
