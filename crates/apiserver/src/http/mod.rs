//! Routes HTTP requests to verbs and non-resource endpoints, and encodes the responses.

mod discovery;
mod openapi;
pub(crate) mod service;
