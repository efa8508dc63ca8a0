//! Compares the Secrets of an apply with those of the set, and finds the [keys](muster_work::keys) at risk.

use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set::SetOptions;
use muster_contract::manifest::Gvk;
use muster_fleet::application::{
    Bundle, ChangedSecret, Circumstances, EarlierValues, Edit, Exposure, full_name, guard_values,
    mark_kept_values, request_replacement,
};
use muster_fleet::replicaset::Progress;
use muster_work::keys::may_be_key;
use muster_work::protection::is_custom;
use serde_json::Value;

use super::flags::SetFlags;
use muster_ctl::error::CommandError;
use muster_ctl::print;

/// What an apply has to find out about keys before it writes.
#[derive(Debug, Default)]
pub(crate) struct KeysAtRisk {
    /// A message for each key that would lose values which the set has.
    pub(crate) refusals: Vec<String>,
    /// Whether the clusters may know of others.
    pub(crate) needs_clusters: bool,
    /// The `namespace/name` of the possible keys that get new values, or that a takeover reaches.
    pub(crate) overwritten: Vec<String>,
}

impl KeysAtRisk {
    /// Gives the Secrets their kept values and their annotations, and names those that change.
    pub(super) fn find(
        bundle: &mut Bundle,
        set: &mut ManifestWorkReplicaSet,
        flags: &SetFlags,
        earlier: &EarlierValues,
    ) -> Result<Self, CommandError> {
        let (changes, kept) = (flags.changes(), flags.kept_values());
        mark_kept_values(bundle, set, &kept).map_err(CommandError::usage)?;
        let kept = match &kept {
            Edit::Set(names) => &names[..],
            Edit::Keep | Edit::Clear => &[],
        };
        request_replacement(bundle, &flags.replace_secrets, kept).map_err(CommandError::usage)?;
        let options =
            (set.spec.options.clone()).with_annotations(set.metadata.annotations.as_ref());
        let SetOptions {
            protect_data,
            overrides,
            ..
        } = options.unwrap_or_default();
        let is_protected = changes.protect_data.or(protect_data) != Some(false);
        let mut found = Self::default();
        for ChangedSecret { name, keys, is_key } in earlier.restore_in(bundle) {
            let keys = keys.join(", ");
            // Otherwise only the clusters know what it would lose.
            if is_key && is_protected && !earlier.are_doubtful && !earlier.are_undone {
                found.refusals.push(format!(
                    "Secret {name} is the key to a claim, and would lose its values for {keys}; keep \
                     them with --keep-values {name}, or replace them with --replace-secret {name}"
                ));
            } else {
                print::note(format_args!(
                    "Secret {name} gets new values for {keys}; --keep-values {name} keeps the old ones"
                ));
            }
        }
        if !is_protected {
            return Ok(found);
        }
        let mut patched = overrides.clone();
        changes.overrides.apply(&mut patched);
        let circumstances = Circumstances {
            is_update: set.metadata.uid.is_some(),
            takes_over: changes.take_over,
            generation: set.metadata.generation,
            has_failed: Progress::right_now(set) == Progress::Failed,
            overrides: [&overrides, &patched].map(|it| it.as_deref().unwrap_or_default()),
        };
        // An operator may run the pods, and another set may have them.
        let may_hold_data = |it: &Value| {
            Gvk::of(it).kind == "PersistentVolumeClaim" || is_custom(Gvk::of(it).group)
        };
        let may_have_keys = !bundle.keys().is_empty() || bundle.all().any(may_hold_data);
        let possible = bundle.all().filter(|it| may_be_key(it));
        let possible: Vec<_> = possible.map(full_name).collect();
        for (name, exposure) in guard_values(bundle, earlier, circumstances) {
            let is_new_somewhere = exposure == Exposure::New || changes.clusters.is_some();
            found.needs_clusters |= exposure == Exposure::Changed
                || changes.take_over
                || earlier.are_doubtful && may_have_keys
                || is_new_somewhere && may_have_keys;
            let is_key = possible.contains(&name);
            let is_overwritten = changes.take_over || exposure == Exposure::Changed;
            (found.overwritten).extend((is_key && is_overwritten).then_some(name));
        }
        Ok(found)
    }
}
