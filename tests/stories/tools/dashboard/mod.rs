//! The dashboard, in a real browser.

pub(crate) mod fixture;
mod showing;
mod steering;
mod truth;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    [steering::stories(), showing::stories(), truth::stories()]
        .into_iter()
        .flatten()
        .collect()
}
