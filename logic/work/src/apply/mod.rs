//! Plans the writes that apply manifests to a cluster, and their order.
//!
//! A manifest is prepared once per work spec ([`Desired`]). Each pass then compares it with the
//! live object ([`plan_update`]). Kind-specific rules are in `kinds`.
//!
//! Differs from upstream: upstream sends an update whenever the live object differs from the
//! manifest outside metadata and status, so server defaults cause an update on every pass. Here an
//! update is sent only if the manifest changed since it was applied, or if the live object lacks
//! something that the manifest specifies. Fields added by others are therefore preserved, unless
//! the kind's rule assigns them to the manifest. If only metadata such as a label or an owner is
//! missing, the live content is sent back unchanged. Upstream sends the manifest's content, which
//! resets changes made on the cluster.

pub mod before_takeover;
mod contains;
pub mod drift;
mod error;
mod hash;
mod kinds;
pub mod ledger;
mod metadata;
mod order;
mod projection;
pub mod refusal;
pub mod runs;
mod same;
pub mod server_side;
pub mod sharing;
#[cfg(test)]
mod tests;
mod update;

pub use error::ApplyError;
pub(crate) use hash::value_hash;
pub use hash::{
    Digest, canonical_spec_hash, comparable_spec, hash_of_pieces, raw_spec_hash, spec_hash,
    strip_creation_timestamps,
};
pub use order::{apply_order, kind_rank};
pub use update::{Desired, History, LastApplied, UpdatePlan, plan_update};
