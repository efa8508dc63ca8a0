//! The commands that admit clusters to the fleet and remove them, and give them to teams.

pub(super) mod accept;
pub(super) mod ca;
mod cluster;
pub(super) mod clusters;
pub(super) mod detach;
pub(super) mod team;
pub(super) mod token;
