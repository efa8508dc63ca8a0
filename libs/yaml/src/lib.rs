//! Reads and writes YAML so that it means the same to kubectl.

pub mod documents;
mod writer;

pub use writer::from_json;
