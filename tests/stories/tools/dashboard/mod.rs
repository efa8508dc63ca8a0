//! The dashboard, in a real browser.

pub(crate) mod fixture;
mod showing;
mod steering;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    [steering::stories(), showing::stories()]
        .into_iter()
        .flatten()
        .collect()
}
