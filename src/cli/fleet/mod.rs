//! The commands through which clusters join and leave the fleet.

pub(super) mod accept;
mod bootstrap;
pub(super) mod ca;
mod cluster;
pub(super) mod clusters;
pub(super) mod detach;
pub(super) mod join;
pub(super) mod join_settings;
pub(super) mod token;
