//! What hub and agent tell each other beyond OCM's types. A hub and its agents may be one release apart,
//! so every change here is a change of protocol.
//!
//! | Direction | Modules |
//! |---|---|
//! | To the agent | [`annotations`], [`consent`], [`dry_run`], [`entries`], [`freeze`], [`hook_events`], [`objects`], [`parts`], [`restore`], [`safeguard`], [`wanted`] |
//! | To the hub | [`conditions::notes`], [`diff`], [`extensions`], [`inventory`], [`kept`], [`lease`] |
//! | There and back | [`query`], [`reasons`] |
//! | Names and values on which both agree | [`applied_work`], [`clock`], [`event_draft`], [`hash`], [`manifest`], [`secrets`] |
//! | Between the hub's store and its readers | [`outline`] |
//!
//! How a transport encodes all this is in its own crate, which has both ends.

pub mod annotations;
pub mod applied_work;
pub mod clock;
pub mod conditions;
pub mod consent;
pub mod diff;
pub mod dry_run;
pub mod entries;
pub mod event_draft;
pub mod extensions;
pub mod freeze;
pub mod hash;
pub mod hook_events;
pub mod inventory;
pub mod kept;
pub mod lease;
pub mod manifest;
pub mod objects;
pub mod outline;
pub mod parts;
pub mod query;
pub mod reasons;
pub mod restore;
pub mod safeguard;
pub mod secrets;
pub mod wanted;
