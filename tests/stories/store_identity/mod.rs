//! Lost, replaced and restored stores delete nothing.

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    Vec::new()
}
