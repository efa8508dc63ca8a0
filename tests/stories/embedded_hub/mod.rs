//! The embedded hub as a product: its controllers, its disk and its memory.

mod controllers;
mod durability;
mod hub;
mod memory;
mod room;
mod shared_specs;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    [
        controllers::stories(),
        durability::stories(),
        memory::stories(),
        shared_specs::stories(),
        room::stories(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
