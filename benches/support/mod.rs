//! Shared support: output, rounds, CPU clocks, fixtures, servers and child processes.

#![allow(unreachable_pub, reason = "all of it is for the one binary")]

pub mod agent;
pub mod bare_mqtt;
pub mod event_side;
pub mod events;
pub mod figure;
pub mod fixtures;
pub mod gates;
pub mod hub;
pub mod idle;
pub mod instant_agents;
pub mod machine;
pub mod open_loop;
pub mod process;
pub mod requests;
pub mod rounds;
pub mod ruled;
pub mod servers;
pub mod size;
pub mod slow;
pub mod watcher;
