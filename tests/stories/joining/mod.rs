//! Clusters join a fleet, stay in it and leave it.

mod fixture;
mod identities;
mod lifecycle;
mod real_hub;
mod rotation;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    [
        identities::stories(),
        lifecycle::stories(),
        real_hub::stories(),
        rotation::stories(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
