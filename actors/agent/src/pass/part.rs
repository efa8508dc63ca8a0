//! The works of an application, decoded for one pass.

use std::collections::HashMap;

use muster_api::conditions as read;
use muster_api::constants::{MANIFEST_APPLIED, WORK_APPLIED, WORK_COMPLETE};
use muster_api::work::{
    ConditionRule, ManifestCondition, ManifestResourceMeta, ManifestWorkSpec, ManifestWorkStatus,
    UpdateStrategyType,
};
use muster_contract::inventory::Inventory;
use muster_contract::manifest::{ManifestError, ParsedManifest};
use muster_contract::parts::is_stub;
use muster_work::executor::Rights;
use muster_work::ownership::Orphans;

use crate::application::{Application, Member};
use crate::work::{SpecError, Work};

/// The spec of a work, and the status that the pass begins with.
pub(super) struct Decoded {
    pub(super) spec: ManifestWorkSpec,
    pub(super) before: ManifestWorkStatus,
}

impl Decoded {
    /// Decodes each work, or returns the first whose spec is rejected.
    pub(super) fn all(application: &Application) -> Result<Vec<Self>, (usize, SpecError)> {
        let mut all: Vec<Self> = Vec::new();
        for (at, Member { work, is_surplus }) in application.members.iter().enumerate() {
            let mut spec = ManifestWorkSpec::default();
            if !is_surplus {
                spec = work.admitted_spec().map_err(|error| (at, error))?;
                // All are applied with the rights of the first.
                if all
                    .first()
                    .is_some_and(|it| it.spec.executor != spec.executor)
                {
                    return Err((at, SpecError::Executor));
                }
            }
            let before = work.status();
            all.push(Self { spec, before });
        }
        Ok(all)
    }

    /// Decodes each work for its deletion. A spec that cannot be read counts as empty.
    pub(super) fn leniently(application: &Application) -> Vec<Self> {
        let rights = application.first().rights();
        let decode = |Member { work, is_surplus }: &Member| Self {
            spec: (work.spec().ok())
                .filter(|it| !is_surplus && Rights::of(it.executor.as_ref()) == rights)
                .unwrap_or_default(),
            before: work.status(),
        };
        application.members.iter().map(decode).collect()
    }
}

/// One work of an application.
pub(super) struct Part<'a> {
    pub(super) work: &'a Work,
    pub(super) spec: &'a ManifestWorkSpec,
    pub(super) before: &'a ManifestWorkStatus,
    pub(super) orphans: Orphans<'a>,
    /// The entries of that status by group, kind, namespace and name.
    known: HashMap<[&'a str; 4], &'a ManifestCondition>,
}

fn object_of(meta: &ManifestResourceMeta) -> [&str; 4] {
    [&meta.group, &meta.kind, &meta.namespace, &meta.name].map(String::as_str)
}

impl<'a> Part<'a> {
    pub(super) fn all(application: &'a Application, decoded: &'a [Decoded]) -> Vec<Self> {
        let part = |(member, Decoded { spec, before }): (&'a Member, &'a Decoded)| {
            let entries = before.resource_status.manifests.iter().rev();
            Self {
                work: &member.work,
                spec,
                before,
                orphans: Orphans::read(spec.delete_option.as_ref(), member.work.has_hub_labels()),
                known: entries
                    .map(|it| (object_of(&it.resource_meta), it))
                    .collect(),
            }
        };
        application.members.iter().zip(decoded).map(part).collect()
    }

    /// Returns the entry of an object, at any position.
    pub(super) fn entry<'s>(
        &'s self,
        meta: &'s ManifestResourceMeta,
    ) -> Option<&'s ManifestCondition> {
        let known: &HashMap<[&str; 4], &ManifestCondition> = &self.known;
        known.get(&object_of(meta)).copied()
    }

    /// Returns whether the status says that this generation of the manifest was applied.
    pub(super) fn has_applied(&self, meta: &ManifestResourceMeta) -> bool {
        let entry = self.entry(meta).filter(|it| it.resource_meta == *meta);
        entry.is_some_and(|it| {
            read::is_true_for(&it.conditions, MANIFEST_APPLIED, self.work.generation)
        })
    }

    /// Returns whether a manifest stands for an object that is leaving this work.
    pub(super) fn is_stub(&self, manifest: &ParsedManifest) -> bool {
        self.work.is_handing_over()
            && is_stub(&manifest.object)
            && self.spec.manifest_configs.iter().any(|config| {
                let (id, strategy) = (&config.resource_identifier, config.update_strategy.as_ref());
                let own = [manifest.gvk().group, manifest.namespace(), manifest.name()];
                [own, ["*"; 3]].contains(&[&*id.group, &*id.namespace, &*id.name])
                    && strategy.is_some_and(|it| it.type_ == UpdateStrategyType::ReadOnly)
            })
    }
}

/// Returns whether one of the rules says when an object is complete.
///
/// Differs from upstream: `Complete` without a rule for it is a leftover. Upstream goes on ignoring
/// such a work until its spec changes once more.
pub(super) fn completes(rules: &[ConditionRule]) -> bool {
    rules.iter().any(|rule| rule.condition == WORK_COMPLETE)
}

/// Returns whether this generation of an application is applied and has completed, and still has a
/// rule that can complete it.
pub(super) fn is_complete(parts: &[Part<'_>]) -> bool {
    let has = |part: &Part<'_>, type_| {
        read::is_true_for(&part.before.conditions, type_, part.work.generation)
    };
    let mut current = parts
        .iter()
        .filter(|it| !it.spec.workload.manifests.is_empty());
    let is_open = |it: &Part<'_>| {
        read::find(&it.before.conditions, WORK_COMPLETE).is_some() && !has(it, WORK_COMPLETE)
    };
    (parts[0].spec.manifest_configs.iter()).any(|it| completes(&it.condition_rules))
        && current.clone().any(|it| has(it, WORK_COMPLETE))
        && current.all(|it| has(it, WORK_APPLIED) && !is_open(it))
}

/// Where a manifest comes from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) part: usize,
    pub(super) ordinal: i32,
    pub(super) is_stub: bool,
}

/// The manifests of all parts, numbered through.
#[derive(Default)]
pub(super) struct Manifests {
    pub(super) parsed: Vec<Result<ParsedManifest, ManifestError>>,
    pub(super) places: Vec<Place>,
    /// The objects of each part.
    pub(super) inventories: Vec<Inventory>,
}

impl Manifests {
    /// The stubs of an application that `is_assembled` name no objects of it.
    pub(super) fn of(parts: &[Part<'_>], is_assembled: bool) -> Self {
        let mut all = Self::default();
        for (at, part) in parts.iter().enumerate() {
            let start = all.parsed.len();
            for (ordinal, manifest) in (0..).zip(&part.spec.workload.manifests) {
                let parsed = ParsedManifest::parse(all.parsed.len(), manifest.as_json());
                let is_stub = parsed.as_ref().is_ok_and(|it| part.is_stub(it));
                all.places.push(Place {
                    part: at,
                    ordinal,
                    is_stub,
                });
                all.parsed.push(parsed);
            }
            let own = all.parsed[start..].iter().flatten();
            let own = own.filter(|it| !is_assembled || !all.places[it.ordinal].is_stub);
            all.inventories.push(Inventory::of(own));
        }
        all
    }

    /// Iterates over those that can be read and are no stubs.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &ParsedManifest> + Send {
        let all = self.parsed.iter().flatten();
        all.filter(|it| !self.places[it.ordinal].is_stub)
    }
}
