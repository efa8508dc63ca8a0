//! Health checks against real controllers.

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    Vec::new()
}
