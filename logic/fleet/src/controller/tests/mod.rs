//! Tests of a controller, with an API server, users and agents in memory.

mod api;
mod catch_up;
mod guard;
mod hub;
mod incidents;
mod model;
mod records;
mod rehearsals;
mod room;
mod takeover;
mod unusable;
mod users;
mod views;
mod waves;
