//! What leaves clusters: works, objects that move between parts, and data.

pub(super) mod consent;
pub(super) mod former;
pub(super) mod handover;
pub(super) mod leaving;
pub(super) mod peaks;
pub(super) mod rules;
pub(super) mod successors;
