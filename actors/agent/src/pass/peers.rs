//! Finds the other works that own an object, and their manifests for it.

use muster_api::work::UpdateStrategyType;
use muster_contract::applied_work::work_name;
use muster_contract::manifest::ParsedManifest;
use muster_work::apply::Desired;
use muster_work::apply::sharing::{Removes, Rival};
use muster_work::manifest_config::ManifestConfigs;
use muster_work::ownership::{is_record, references_of};
use muster_work::plan::gate::Limits;
use muster_work::plan::goal::{Goal, Peers, Want};
use serde_json::Value;

use crate::env::Env;
use crate::work::Work;

/// Returns the peers of a work with these limits. Works of no set share objects as they do in OCM.
pub(super) fn peers(env: &Env, limits: Limits<'_>, goal: &Goal, live: &Value) -> Peers {
    let (set, is_limited) = (limits.policy.set, !limits.rights.is_agent());
    let (mut peers, mut is_earlier) = (Peers::default(), true);
    for reference in references_of(live)
        .iter()
        .filter(|it| set.is_some() && is_record(it))
    {
        if goal.records.contains(&reference.name) {
            is_earlier = false;
            continue;
        }
        let other = work_name(&env.identity.hub_hash, &reference.name);
        let other = other
            .and_then(|name| env.claims.work(name))
            .filter(|it| !it.deleting);
        match other.as_ref().and_then(|it| Some((it, it.set()?))) {
            Some((_, other)) if Some(other) == set => peers.has_sibling = true,
            // A work with an executor gives way. Otherwise a team could fail a release of the administrator.
            Some((work, _)) if !is_limited && !work.rights().is_agent() => {
                peers.has_inferior = true;
            }
            // The label is `namespace.name`, and a namespace has no dot.
            Some((work, other)) => {
                let rival = rival(work, goal, is_earlier, is_limited);
                peers
                    .rivals
                    .extend(rival.map(|it| (other.replacen('.', "/", 1), it)));
            }
            None => {}
        }
    }
    peers
}

/// Returns `None` if the work does not keep the object's content up to date.
fn rival(work: &Work, goal: &Goal, is_earlier: bool, is_limited: bool) -> Option<Rival> {
    let (meta, Want::Content(content)) = (&goal.meta, &goal.want) else {
        return None;
    };
    let spec = work.spec().ok()?;
    let mut configs = ManifestConfigs::new(&spec.manifest_configs);
    let config = configs.find(goal.id()).ok()?;
    let settings = config
        .update_strategy
        .and_then(|it| it.server_side_apply.clone());
    let removes = match (config.strategy(), content.manager()) {
        (UpdateStrategyType::ServerSideApply, Some(ours))
            if settings.unwrap_or_default().field_manager == ours =>
        {
            Removes::Everything
        }
        (UpdateStrategyType::ServerSideApply, Some(_)) => Removes::Nothing,
        (UpdateStrategyType::ServerSideApply | UpdateStrategyType::Update, _) => Removes::Content,
        _ => return None,
    };
    let namespaced = !meta.namespace.is_empty();
    let is_same = |it: &ParsedManifest| {
        (it.gvk().group, it.gvk().kind, it.name()) == (&meta.group, &meta.kind, &meta.name)
            && (!namespaced || it.namespace() == meta.namespace)
    };
    let manifest = work.manifests().find(is_same)?;
    Some(Rival {
        manifest: Desired::new(manifest, namespaced).ok()?,
        removes,
        is_earlier,
        is_superior: is_limited && spec.executor.is_none(),
    })
}
