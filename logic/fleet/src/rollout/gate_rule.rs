//! One gate of a set, compiled.

use std::time::Duration;

use muster_cel::Program;

use super::window::Window;

/// Stands for each group.
pub(super) const EACH: &str = "*";

/// What opens a gate.
#[derive(Debug)]
pub(super) enum Rule {
    Manual,
    Condition(Box<Program>, String),
    Soak(Duration),
    Window(Window),
}

#[derive(Debug)]
pub(super) struct Gate {
    pub(super) rule: Rule,
    pub(super) group: String,
    pub(super) is_after: bool,
    pub(super) placement: Option<String>,
    pub(super) deadline: Option<Duration>,
}
