//! Runs the checks on this repository, and on fixtures that break each convention.

// Lets clippy treat the helper functions as test code.
#![cfg(test)]

mod code;
mod command;
mod fixture;
mod prose;
mod reference;
mod workspace;
