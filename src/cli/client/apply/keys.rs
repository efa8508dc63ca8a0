//! Refuses an apply that would replace the values of a Secret which data needs.
//!
//! The agents refuse that in any case. Asking them first keeps the rest of the release from being written.

use std::collections::BTreeSet;

use muster_ctl::error::CommandError;
use muster_ctl::target::Target;

use crate::cli::client::diff::{self, Plan};
use crate::cli::client::proposal::Proposal;

/// Fails if the set's earlier values, or a cluster that answers, show such a Secret.
pub(super) async fn check(target: &Target, proposal: &Proposal) -> Result<(), CommandError> {
    let keys = &proposal.keys;
    let mut problems: BTreeSet<_> = keys.refusals.iter().cloned().collect();
    if problems.is_empty()
        && keys.needs_clusters
        && let Ok(plan) = Box::pin(Plan::read(target, &proposal.objects, &[])).await
    {
        let mut named = BTreeSet::new();
        for (cluster, preview) in diff::keys(target, &plan).await? {
            for object in &preview.replaced_keys {
                if let (Some(error), true) =
                    (preview.errors.get(object), named.insert(object.clone()))
                {
                    problems.insert(format!("cluster {cluster}: {error}"));
                }
            }
            for name in keys
                .overwritten
                .iter()
                .filter(|_| preview.ignores_protection)
            {
                if named.insert(name.clone()) {
                    problems.insert(format!(
                        "cluster {cluster}: Secret {name} may be the key to a claim, which this agent \
                         cannot check; keep its values with --keep-values {name}, or replace them \
                         with --replace-secret {name}"
                    ));
                }
            }
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    let problems = Vec::from_iter(problems).join("\n");
    Err(target.refused(format_args!("nothing was changed: {problems}")))
}
