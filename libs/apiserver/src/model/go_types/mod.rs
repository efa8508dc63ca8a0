//! The Go types behind the built-in kinds.
//!
//! One generated table drives decoding, protobuf, merging and OpenAPI for all of them. In
//! `types.txt`, `@NAME` starts a struct, and each further line is a field: its protobuf number,
//! JSON name (`-` if embedded), type and markers, separated by tabs. A type is prefixed with `*`
//! for a pointer, `[]` for a list and `{}` for a map.

mod normalize;
mod table;

pub(crate) use normalize::{add_zeros, normalize, time_text};
pub(crate) use table::{Field, Shape, Struct, Type};
