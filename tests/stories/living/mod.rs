//! The agent lives with a cluster's controllers.

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    Vec::new()
}
