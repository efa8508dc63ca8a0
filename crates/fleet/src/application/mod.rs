//! Turns rendered manifests into a set, for `muster apply`.
//!
//! ```text
//! documents ─► bundle (namespaces, hooks, order) ─► split (template and parts) ─► objects for the hub
//! ```

mod bundle;
mod changes;
mod error;
mod history;
mod objects;
mod order;
mod secrets;
mod split;
#[cfg(test)]
mod tests;

pub use self::bundle::Bundle;
pub use self::changes::{CANARY, Changes, Clusters, Edit};
pub use self::error::{ApplicationError, MAX_APPLICATION_BYTES, MAX_PARTS};
pub use self::history::{History, Settings};
pub use self::objects::{Objects, PLACEMENT_OF_LABEL, STAGED_LABEL, target_namespace};
pub use self::secrets::secret_prefix;
