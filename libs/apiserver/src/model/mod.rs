//! Basics shared by all resource types: JSON objects, metadata validation, selectors and errors.

pub(crate) mod api_error;
pub(crate) mod borrowed;
pub(crate) mod budget;
pub(crate) mod field_error;
pub(crate) mod go_types;
pub(crate) mod object;
pub(crate) mod path;
pub(crate) mod selector;
pub(crate) mod shares;
pub(crate) mod standing;
pub(crate) mod unreadable;
pub(crate) mod validation;
pub(crate) mod warnings;
