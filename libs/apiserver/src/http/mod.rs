//! Routes HTTP requests to verbs and non-resource endpoints, and encodes the responses.

pub(crate) mod audit;
mod discovery;
mod dispatch;
mod non_resource;
mod openapi;
pub(crate) mod response;
pub(crate) mod service;
