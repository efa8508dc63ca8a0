//! Converts built-in kinds between JSON and `application/vnd.kubernetes.protobuf`.
//!
//! An object is the prefix `k8s\0` and a `runtime.Unknown`, which holds its type and its message.

mod decode;
mod encode;
pub(crate) mod format;
#[cfg(test)]
mod tests;

pub(crate) use decode::to_json;
pub(crate) use encode::{list_head, list_item, object, watch_frame};
