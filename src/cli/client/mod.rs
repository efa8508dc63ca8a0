//! The commands that operate a hub and its fleet, and end when they are done.

#![allow(missing_docs, reason = "clap would print a type's comment as its help")]

mod agents_set;
pub mod apply;
pub mod completion;
mod confirm;
mod crds;
pub mod delete;
pub mod diff;
pub(super) mod dispatch;
pub mod explain;
mod failure_log;
mod fleet;
pub mod get;
mod init;
mod interrupt;
pub mod kept;
mod kubeconfig;
pub mod live;
mod manual;
pub mod orphan;
mod pagination;
mod proposal;
pub mod rollout;
pub mod set;
pub mod status;
mod store;
mod tree;
mod uninstall;
pub mod upgrade;
mod wrap;
