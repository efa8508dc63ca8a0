//! All that refuses an apply before it writes. A diff and a dry run make the same checks.

use std::collections::BTreeSet;

use muster_ctl::error::CommandError;
use muster_ctl::target::Target;
use muster_fleet::application::{Objects, group_names};
use muster_fleet::rollout::CANARY;

use super::dry_runs::{self, REMOVALS_TIMEOUT, Scope};
use super::other_agents::OtherAgents;
use super::plan::Plan;
use super::selection;
use super::survey::refuse_takeovers;
use crate::cli::client::proposal::{Proposal, write};

/// What a user may do to find out whether an apply would be refused.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Means {
    /// Have the hub try the write of the set.
    pub(crate) may_write: bool,
    /// Ask the agents.
    pub(crate) may_ask: bool,
}

impl Means {
    pub(crate) const ALL: Self = Self {
        may_write: true,
        may_ask: true,
    };
}

/// Returns the generation that the set would get, if the hub was asked.
pub(crate) async fn check(
    target: &Target,
    proposal: &mut Proposal,
    means: Means,
    agents: &OtherAgents,
) -> Result<i64, CommandError> {
    let mut generation = 0;
    if means.may_write {
        generation = write::check(target, proposal).await?;
    }
    Box::pin(check_canary(target, &proposal.objects, !means.may_write)).await?;
    Box::pin(check_keys(target, proposal, means)).await?;
    if means.may_ask {
        let (old, new) = (proposal.existing.as_ref(), &proposal.objects);
        Box::pin(refuse_takeovers(
            target,
            old,
            new,
            proposal.takes_over,
            agents,
        ))
        .await?;
    }
    Ok(generation)
}

/// Fails if a gate follows a canary group without clusters.
pub(crate) async fn check_canary(
    target: &Target,
    objects: &Objects,
    is_preview: bool,
) -> Result<(), CommandError> {
    let set = &objects.set;
    let options = (set.spec.options.clone()).with_annotations(set.metadata.annotations.as_ref());
    let gates = options.ok().and_then(|it| it.gates).unwrap_or_default();
    let mut groups = objects.placements.iter().flat_map(group_names);
    if !groups.any(|it| it == CANARY) || gates.iter().all(|it| it.after.is_none()) {
        return Ok(());
    }
    let all = match selection::read(target, objects, None).await {
        Err(error) if error.is_forbidden() => {
            let view = target.relay(is_preview).view(false, &[]).await;
            match view.map_err(|source| target.failed("read the clusters of", source))? {
                Some(view) => selection::read(target, objects, Some(&view)).await?,
                // The hub lets nothing through an empty canary in any case.
                None => Vec::new(),
            }
        }
        all => all?,
    };
    let mut groups = all.iter().flat_map(|it| it.1.groups.iter().flatten());
    if all.iter().all(|it| it.1.clusters.is_empty())
        || groups.any(|(group, clusters)| group.name == CANARY && !clusters.is_empty())
    {
        return Ok(());
    }
    Err(target.refused(
        "--canary matches none of the selected clusters, so no gate would hold them back; correct it, or remove the gates with --gate=",
    ))
}

/// Fails if the set's earlier values, or a cluster that answers, show a Secret which data needs, and whose
/// values would be replaced. The agents refuse that in any case, but only after other objects are written.
async fn check_keys(
    target: &Target,
    proposal: &Proposal,
    means: Means,
) -> Result<(), CommandError> {
    let keys = &proposal.keys;
    let mut problems: BTreeSet<_> = keys.refusals.iter().cloned().collect();
    if problems.is_empty()
        && keys.needs_clusters
        && means.may_ask
        && let Ok(plan) = Box::pin(Plan::read(target, &proposal.objects, &[])).await
    {
        let mut named = BTreeSet::new();
        for (cluster, preview) in
            dry_runs::preview(target, &plan, Scope::Keys, REMOVALS_TIMEOUT).await?
        {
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
