//! The result of `muster explain`, before it is rendered.

use muster_core::explain::Node;

use crate::cli::pages::Notes;

/// An explanation, with notes on anything that could not be read.
#[derive(Debug)]
pub(super) struct Explained {
    pub(super) tree: Node,
    /// The set that made the work which is explained.
    pub(super) owner: Option<Node>,
    pub(super) notes: Notes,
}
