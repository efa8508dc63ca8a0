//! The commands through which clusters join and leave the fleet.

pub(super) mod accept;
pub(super) mod ca;
pub(super) mod clusters;
pub(super) mod detach;
pub(super) mod join;
mod join_settings;
pub(super) mod roster;
pub(super) mod token;
