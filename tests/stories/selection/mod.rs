//! Changes of selection delete only what the user asked for.

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    Vec::new()
}
