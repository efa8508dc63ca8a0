//! Compares a manifest with those of the other works that own its object.

use muster_api::work::{ManifestResourceMeta, UpdateStrategyType};
use muster_work::applied_work::work_name;
use muster_work::apply::Desired;
use muster_work::apply::sharing::{Removes, Rival, Sharing};
use muster_work::manifest::ParsedManifest;
use muster_work::manifest_config::ManifestConfigs;
use muster_work::ownership::{is_record, references_of};
use serde_json::Value;

use crate::client::spoke::Target;
use crate::env::Env;
use crate::work::Work;

/// Another work of a set that owns the same object.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) work: Work,
    /// Whether it was an owner before us.
    is_earlier: bool,
}

/// Returns the works of sets that own an object besides `work`. Works of no set share objects as
/// they do in OCM.
pub(crate) fn peers(env: &Env, work: &Work, live: &Value) -> Vec<Peer> {
    if work.set().is_none() {
        return Vec::new();
    }
    let (mut peers, mut is_earlier) = (Vec::new(), true);
    for reference in references_of(live).iter().filter(|it| is_record(it)) {
        match work_name(&env.identity.hub_hash, &reference.name) {
            Some(name) if name == &*work.name => is_earlier = false,
            name => {
                let other = name.and_then(|name| env.claims.work(name));
                let other = other.filter(|it| !it.deleting && it.set().is_some());
                peers.extend(other.map(|work| Peer { work, is_earlier }));
            }
        }
    }
    peers
}

impl Peer {
    /// Judges a write of `ours`, which is by server-side apply if there is a `manager`.
    pub(crate) fn judge(
        &self,
        meta: &ManifestResourceMeta,
        ours: &Desired,
        manager: Option<&str>,
        live: &Value,
    ) -> Sharing {
        let rival = self.rival(meta, manager);
        rival.map_or(Sharing::Write, |rival| rival.judge(ours, live))
    }

    /// Returns `None` if the work does not keep the object's content.
    fn rival(&self, meta: &ManifestResourceMeta, manager: Option<&str>) -> Option<Rival> {
        let spec = self.work.spec().ok()?;
        let mut configs = ManifestConfigs::new(&spec.manifest_configs);
        let config = configs.find(Target::from(meta).id()).ok()?;
        let settings = config
            .update_strategy
            .and_then(|it| it.server_side_apply.clone());
        let removes = match (config.strategy(), manager) {
            (UpdateStrategyType::ServerSideApply, Some(ours))
                if settings.unwrap_or_default().field_manager == ours =>
            {
                Removes::Everything
            }
            (UpdateStrategyType::ServerSideApply, Some(_)) => Removes::Nothing,
            (UpdateStrategyType::ServerSideApply | UpdateStrategyType::Update, _) => {
                Removes::Content
            }
            _ => return None,
        };
        let namespaced = !meta.namespace.is_empty();
        let is_same = |it: &ParsedManifest| {
            (it.gvk().group, it.gvk().kind, it.name()) == (&meta.group, &meta.kind, &meta.name)
                && (!namespaced || it.namespace() == meta.namespace)
        };
        let manifest = self.work.manifests().find(is_same)?;
        Some(Rival {
            manifest: Desired::new(manifest, namespaced).ok()?,
            removes,
            is_earlier: self.is_earlier,
        })
    }
}
