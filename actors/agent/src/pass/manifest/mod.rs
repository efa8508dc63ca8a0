//! Reconciles one manifest. This file identifies its object, or reports why that failed.

mod executor;
mod intent;
mod live;
mod object;
mod observation;

use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_COMPLETE};
use muster_api::work::{ManifestResourceMeta, UpdateStrategyType};
use muster_informers::Concern;
use muster_watchdog::working_on;
use muster_work::apply::hooks::Stage;
use muster_work::apply::runs::without_finalizer;
use muster_work::conditions::ApplyFailure;
use muster_work::executor::Verb;
use muster_work::manifest::{ManifestError, ParsedManifest};
use muster_work::ownership::Owner;

use self::live::{Live, id_of, object_read, reading_of};
pub(crate) use self::object::Object;
use crate::client::rest_mapper::MapError;
use crate::client::spoke::Target;
use crate::object_key::key_of;
use crate::pass::apply_error::ApplyError;
use crate::pass::sequence::Standby;
use crate::pass::state::{Pass, Tracked};
use crate::pass::work_status::{ManifestReport, NotApplied, ReadOutcome};

/// Returns the identity in a manifest, without the resource.
fn identity(ordinal: i32, parsed: &ParsedManifest) -> ManifestResourceMeta {
    let gvk = parsed.gvk();
    ManifestResourceMeta {
        ordinal,
        group: gvk.group.to_owned(),
        version: gvk.version.to_owned(),
        kind: gvk.kind.to_owned(),
        resource: String::new(),
        namespace: parsed.namespace().to_owned(),
        name: parsed.name().to_owned(),
    }
}

impl Pass<'_> {
    /// Applies one manifest and reads its object. Errors go into the report, and retries into
    /// [`Pass::requeue`].
    pub(crate) async fn manifest(
        &mut self,
        ordinal: usize,
        parsed: Result<ParsedManifest, ManifestError>,
        owner: Result<&Owner, &ApplyError>,
    ) -> Object {
        let position = i32::try_from(ordinal).unwrap_or(i32::MAX);
        let parsed = match parsed {
            Ok(parsed) => parsed,
            Err(error) => {
                let meta = ManifestResourceMeta {
                    ordinal: position,
                    ..ManifestResourceMeta::default()
                };
                let error = error.to_string();
                return self.not_applied(meta, error, &Live::Unidentified, Tracked::Unresolved);
            }
        };
        let gvk = parsed.gvk();
        let mut meta = identity(position, &parsed);
        working_on(format!("{} {}/{}", meta.kind, meta.namespace, meta.name));
        if let Err(error) = parsed.check_name() {
            // Such a manifest can never have been applied.
            let error = error.to_string();
            return self.not_applied(meta, error, &Live::Unidentified, Tracked::Absent);
        }
        let owner = match owner {
            Ok(owner) => owner,
            Err(error) => return self.given_up(meta, error),
        };
        if let Some(lost) = self.lost.clone() {
            return self.given_up(meta, &lost.into());
        }

        let duplicate = self.named.add(&parsed, None);
        let mapping = match (self.env.spoke.mapper.find(gvk).await, duplicate) {
            (Ok(mapping), _) => mapping,
            // The first manifest for this object reports the missing kind.
            (Err(MapError::NoKind { .. }), Err(duplicate)) => {
                let error = duplicate.to_string();
                return self.not_applied(meta, error, &Live::Unidentified, Tracked::Absent);
            }
            (Err(error), _) => return self.unmapped(meta, &parsed, &error),
        };
        meta.resource = mapping.resource;
        if !mapping.namespaced {
            meta.namespace.clear();
        } else if meta.namespace.is_empty() {
            let error = ApplyError::NoNamespace(meta.kind.clone()).to_string();
            return self.not_applied(meta, error, &Live::NotFound, Tracked::Absent);
        }

        match self.configs.find(id_of(&meta)) {
            Ok(config) => {
                let is_read_only = *config.strategy() == UpdateStrategyType::ReadOnly;
                if let Some(standby) = self.standby(&parsed, is_read_only) {
                    return Box::pin(self.stand_by(meta, ordinal, standby)).await;
                }
                self.object(meta, config, parsed, owner).await
            }
            Err(error) => {
                let error = error.to_string();
                let live = Live::Failed(error.clone());
                self.not_applied(meta, error, &live, Tracked::Unresolved)
            }
        }
    }

    /// Only looks an object up, so that it stays in the record.
    async fn stand_by(
        &mut self,
        meta: ManifestResourceMeta,
        ordinal: usize,
        why: Standby,
    ) -> Object {
        let key = key_of(&meta);
        self.memory.subscriptions.remove(&key);
        self.objects.entry(key.into()).or_insert(ordinal);
        let mut live = self.look_up(&meta).await;
        if let (Stage::Skipped, Live::Found(object)) = (self.stage, &mut live) {
            // No pass waits for its result any longer.
            let (rights, target) = (&self.memory.ledger.rights, Target::from(&meta));
            if without_finalizer(object).is_some() {
                match self.env.may(rights, Verb::Patch, target).await {
                    Ok(true) => self.let_go(target, object).await,
                    Ok(false) => {}
                    Err(error) => self.failed(&error),
                }
            }
        }
        self.reads
            .extend(object_read(&live, &meta, Concern::Nothing));
        let (_, tracked) = reading_of(&live, &meta);
        let seen = live.outcome();
        let report = match why {
            Standby::Waiting(wait) => ManifestReport::new(meta, Err(wait), seen),
            Standby::NotNeeded(why) if seen == ReadOutcome::NotFound => {
                ManifestReport::new(meta, Ok(()), ReadOutcome::NotNeeded(why))
            }
            Standby::NotNeeded(_) => ManifestReport::new(meta, Ok(()), seen),
        };
        Object { report, tracked }
    }

    fn unmapped(
        &mut self,
        meta: ManifestResourceMeta,
        parsed: &ParsedManifest,
        error: &MapError,
    ) -> Object {
        match error {
            MapError::NoKind { .. } => {
                let standby = self.standby(parsed, true);
                let (applied, seen, tracked) = match standby.or_else(|| self.awaited_type(&meta)) {
                    Some(Standby::NotNeeded(why)) => {
                        (Ok(()), ReadOutcome::NotNeeded(why), Tracked::Absent)
                    }
                    Some(Standby::Waiting(wait)) => {
                        (Err(wait), ReadOutcome::Unidentified, Tracked::Unresolved)
                    }
                    None => {
                        self.requeue.types = true;
                        let error = error.to_string();
                        return self.not_applied(
                            meta,
                            error,
                            &Live::Unidentified,
                            Tracked::Unresolved,
                        );
                    }
                };
                self.requeue.types |= applied.is_err();
                let report = ManifestReport::new(meta, applied, seen);
                return Object { report, tracked };
            }
            MapError::Discovery { source, .. } if source.is_unreachable() => {
                return self.given_up(meta, &source.clone().into());
            }
            MapError::Discovery { source, .. } => self.failed(source),
        }
        let error = error.to_string();
        self.not_applied(meta, error, &Live::Unidentified, Tracked::Unresolved)
    }

    /// Reports a manifest that was not tried, since requests to the cluster fail. The resource is
    /// taken from the former status, so that the entry stays the one of this object.
    fn given_up(&mut self, mut meta: ManifestResourceMeta, error: &ApplyError) -> Object {
        self.gave_up = true;
        if let Some(request) = error.request() {
            self.failed(request);
        }
        let known = self.known.at(meta.ordinal).filter(|known| {
            let same_spec = self.known.get(known).is_some_and(|entry| {
                entry.conditions.iter().any(|condition| {
                    // A truncated entry has only `Complete`.
                    [MANIFEST_APPLIED, MANIFEST_COMPLETE].contains(&condition.type_.as_str())
                        && condition.observed_generation == Some(self.work.generation)
                })
            });
            is_entry_for(known, &meta, same_spec)
        });
        if let Some(known) = known {
            meta = known.clone();
        }
        let live = Live::Failed(error.to_string());
        self.not_applied(meta, error.to_string(), &live, Tracked::Unresolved)
    }

    /// Builds the report of a manifest that was not applied.
    fn not_applied(
        &self,
        meta: ManifestResourceMeta,
        message: String,
        live: &Live,
        tracked: Tracked,
    ) -> Object {
        let ordinal = usize::try_from(meta.ordinal).unwrap_or(usize::MAX);
        let applied = Err(NotApplied {
            reason: ApplyFailure::default(),
            message,
        });
        let report = ManifestReport {
            plans: self.memory.plans.get(&ordinal).cloned().unwrap_or_default(),
            ..ManifestReport::new(meta, applied, live.outcome())
        };
        Object { report, tracked }
    }
}

/// Whether a status entry describes the object of a manifest whose scope is unknown.
///
/// Entries of cluster-scoped objects have no namespace even if the manifest has one. After a spec
/// change, the same difference may instead mean that a missing namespace was added.
fn is_entry_for(
    known: &ManifestResourceMeta,
    meta: &ManifestResourceMeta,
    same_spec: bool,
) -> bool {
    known.group == meta.group
        && known.version == meta.version
        && known.kind == meta.kind
        && known.name == meta.name
        && (known.namespace == meta.namespace || same_spec && known.namespace.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_entry_is_not_reused_for_another_namespace() {
        let meta = |namespace: &str| ManifestResourceMeta {
            namespace: namespace.to_owned(),
            name: "x".to_owned(),
            ..ManifestResourceMeta::default()
        };
        assert!(is_entry_for(&meta("a"), &meta("a"), false));
        assert!(!is_entry_for(&meta("a"), &meta("b"), false));
        assert!(!is_entry_for(&meta(""), &meta("b"), false));
        assert!(is_entry_for(&meta(""), &meta("b"), true), "cluster-scoped");
    }
}
