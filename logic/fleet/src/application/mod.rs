//! Turns rendered manifests into a set, for `muster apply`.
//!
//! ```text
//! documents ─► bundle (namespaces, duplicates, order) ─► split (template and parts) ─► objects for the hub
//! ```

mod argo_hooks;
mod bundle;
mod changes;
mod concealed_parts;
mod duplicates;
mod error;
mod groups;
mod key_values;
mod list_maps;
mod objects;
mod order;
mod promotion;
mod rules;
mod secret_values;
mod secrets;
mod split;
#[cfg(test)]
mod tests;

pub use self::bundle::Bundle;
pub use self::changes::{Changes, Clusters, Edit, Members, Stage, Turns};
pub use self::concealed_parts::{
    WrongPartSecret, conceal_part, is_part_concealed, masked_part, part_in, reveal_part,
};
pub use self::error::{ApplicationError, MAX_APPLICATION_BYTES, MAX_PARTS};
pub use self::groups::group_names;
pub use self::key_values::{Circumstances, Exposure, guard_values, request_replacement};
pub use self::objects::{Objects, PLACEMENT_OF_LABEL, STAGED_LABEL, runs_hooks, target_namespace};
pub use self::promotion::Promotion;
pub use self::rules::{RuleChange, changed_rules};
pub use self::secret_values::{ChangedSecret, EarlierValues, full_name, mark_kept_values};
pub use self::secrets::{secret_name, secret_prefix};
