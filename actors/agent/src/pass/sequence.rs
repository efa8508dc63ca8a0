//! Decides which manifests of a pass have to wait, and which are not applied at all.

use muster_api::work::ManifestResourceMeta;
use muster_work::apply::apply_order;
use muster_work::apply::hooks::{Release, Stage};
use muster_work::conditions::{ApplyFailure, describe};
use muster_work::manifest::{Gvk, ManifestError, ParsedManifest, defined_types};

use crate::object_key::gvk_of;
use crate::pass::state::Pass;
use crate::pass::work_status::{ManifestReport, NotApplied};
use crate::work::Work;

/// Why an object is only looked up.
#[derive(Debug)]
pub(super) enum Standby {
    /// Its turn has not come.
    Waiting(NotApplied),
    /// Its manifest is not applied, and it need not exist.
    NotNeeded(&'static str),
}

/// Returns whether a manifest only names an object.
fn is_stub(manifest: &ParsedManifest) -> bool {
    let has_only = |value: &serde_json::Value, allowed: &[&str]| {
        let mut keys = value.as_object().into_iter().flat_map(|it| it.keys());
        keys.all(|key| allowed.contains(&&**key))
    };
    has_only(&manifest.object, &["apiVersion", "kind", "metadata"])
        && has_only(&manifest.object["metadata"], &["name", "namespace"])
}

impl Pass<'_> {
    /// Returns the positions of the manifests in the order in which they are applied. `has_objects`
    /// is unknown without a record, and then nothing is.
    pub(super) fn order(
        &mut self,
        parsed: &[Result<ParsedManifest, ManifestError>],
        has_objects: Option<bool>,
    ) -> Vec<(usize, Stage)> {
        let release = &mut self.memory.ledger.release;
        let has_hooks = self.work.has_hooks() && self.extras.dry_run.is_none();
        let Some(has_objects) = has_objects.filter(|_| has_hooks) else {
            release.take_if(|_| !has_hooks);
            let order = apply_order(parsed).into_iter();
            return order.map(|at| (at, Stage::Main)).collect();
        };
        let current = Release::of(parsed, release.as_ref(), has_objects, self.work.is_rollback);
        release.insert(current).order(parsed)
    }

    /// Starts a manifest's turn. `failed` is the first earlier one that was not applied.
    pub(super) fn enter(&mut self, stage: Stage, failed: Option<&ManifestReport>) {
        let release = self.memory.ledger.release.as_ref();
        let is_open = release.is_some_and(|it| !it.done);
        if is_open
            && self.blocker.is_none()
            && (self.stage.is_hook() || matches!(stage, Stage::Post(_)))
        {
            self.blocker = failed.map(|report| describe(&report.meta));
        }
        self.stage = stage;
    }

    /// Returns why a manifest is not applied in this pass, if it is not.
    pub(super) fn standby(&self, manifest: &ParsedManifest, is_read_only: bool) -> Option<Standby> {
        if self.stage == Stage::Skipped {
            return Some(Standby::NotNeeded("The hook is for another event"));
        }
        // Neither its health nor its absence may hold up the handover.
        if is_read_only && self.work.is_handing_over() && is_stub(manifest) {
            return Some(Standby::NotNeeded("The object is leaving this work"));
        }
        Some(Standby::Waiting(NotApplied {
            reason: ApplyFailure::WaitingForHook,
            message: format!("waiting for {}", self.blocker.as_ref()?),
        }))
    }

    /// Returns the wait for a type that the cluster lacks, if a work of the same set defines it.
    pub(super) fn awaited_type(&mut self, meta: &ManifestResourceMeta) -> Option<Standby> {
        let (env, work) = (self.env, self.work);
        let name = |gvk: Gvk<'_>| gvk.to_string();
        let defined = self.defined_types.get_or_insert_with(|| {
            let mut works = env.claims.works();
            works.retain(|it| it.name == work.name || it.set().is_some() && it.set() == work.set());
            let manifests = works.iter().flat_map(Work::manifests);
            let types =
                |it: ParsedManifest| defined_types(&it.object).map(name).collect::<Vec<_>>();
            manifests.flat_map(types).collect()
        });
        let gvk = name(gvk_of(meta));
        let is_awaited = self.extras.dry_run.is_none() && defined.contains(&gvk);
        is_awaited.then(|| {
            Standby::Waiting(NotApplied {
                reason: ApplyFailure::WaitingForCluster,
                message: format!("waiting for the CRD of {} to be established", meta.kind),
            })
        })
    }
}
