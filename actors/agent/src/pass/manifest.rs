//! Gives each manifest its turn: identifies its object, or reports why that failed.

use jiff::Timestamp;
use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_COMPLETE};
use muster_api::work::ManifestResourceMeta;
use muster_contract::dry_run::DryRun;
use muster_contract::manifest::{Gvk, ManifestError, ParsedManifest, defined_types};
use muster_watchdog::working_on;
use muster_work::conditions::{ApplyFailure, describe};
use muster_work::plan::sequence::{Role, Sequence, Turn};

use crate::apply_error::ApplyError;
use crate::client::rest_mapper::MapError;
use crate::client::spoke::Target;
use crate::object_key::{gvk_of, key_of};
use crate::pass::goal::Subject;
use crate::pass::object::object;
use crate::pass::part::Place;
use crate::pass::state::{Object, Pass, Tracked};
use crate::pass::work_status::{ManifestReport, NotApplied, ReadOutcome};
use crate::work::Work;

/// Why a stub need not exist.
const LEAVING: &str = "The object is leaving this work";

/// Takes all turns. Returns the results of the manifests that had one, in the order of the specs.
pub(super) async fn apply_all(
    pass: &mut Pass<'_>,
    parsed: Vec<Result<ParsedManifest, ManifestError>>,
    places: &[Place],
    is_assembled: bool,
) -> Vec<Object> {
    pass.tally.survey(pass.limits, &parsed);
    let mut sequence = Sequence::new(parsed, pass.memory.ledger.release.as_ref());
    let mut objects: Vec<Option<Object>> = places.iter().map(|_| None).collect();
    while let Some(turn) = sequence.next(pass.memory.ledger.release.as_mut()) {
        let (at, place) = (turn.at, places[turn.at]);
        if pass.dry_run.is_some() && objects[at].is_some() {
            continue;
        }
        let mut object = Box::pin(take(pass, turn, place, is_assembled)).await;
        let report = &mut object.report;
        if pass.dry_run.is_some() {
            let complete = DryRun::complete(pass.parts[0].work.generation, Timestamp::now());
            report.derived.get_or_insert_default().push(complete);
        } else if report.applied.is_err() {
            sequence.fail(at, || describe(&report.meta));
            if let (Some(release), true) =
                (&mut pass.memory.ledger.release, object.has_run_and_failed)
            {
                release.abort(at);
            }
        }
        objects[at] = Some(object);
    }
    objects.into_iter().flatten().collect()
}

/// What is reported of a manifest whose object is not read.
struct Unread {
    applied: Result<(), NotApplied>,
    seen: ReadOutcome,
    tracked: Tracked,
}

impl Unread {
    fn failed(error: &dyn ToString, seen: ReadOutcome, tracked: Tracked) -> Self {
        let applied = Err(NotApplied {
            // Such a manifest can never have been applied.
            is_final: matches!(tracked, Tracked::Absent),
            ..NotApplied::new(ApplyFailure::Apply, error.to_string())
        });
        Self {
            applied,
            seen,
            tracked,
        }
    }

    fn waiting(reason: ApplyFailure, message: String) -> Self {
        Self {
            applied: Err(NotApplied::new(reason, message)),
            seen: ReadOutcome::Unidentified,
            tracked: Tracked::Unresolved,
        }
    }

    const fn not_needed(why: &'static str) -> Self {
        Self {
            applied: Ok(()),
            seen: ReadOutcome::NotNeeded(why),
            tracked: Tracked::Absent,
        }
    }
}

async fn take(pass: &mut Pass<'_>, turn: Turn, place: Place, is_assembled: bool) -> Object {
    let Turn { at, manifest, role } = turn;
    // Neither the health nor the absence of a stub may hold up the handover.
    let role = if place.is_stub { Role::Skip } else { role };
    let mut meta = match &manifest {
        Ok(parsed) => parsed.resource_meta("", true),
        Err(_) => ManifestResourceMeta::default(),
    };
    meta.ordinal = place.ordinal;
    working_on(format!("{} {}/{}", meta.kind, meta.namespace, meta.name));
    let unread = match manifest {
        Err(error) => Unread::failed(&error, ReadOutcome::Unidentified, Tracked::Unresolved),
        Ok(_) if place.is_stub && is_assembled => Unread::not_needed(LEAVING),
        Ok(parsed) => match identify(pass, &mut meta, &parsed, place, &role).await {
            Err(unread) => unread,
            Ok(()) => match pass.observer.configs[place.part].find(Target::from(&meta).id()) {
                Err(error) => Unread::failed(
                    &error,
                    ReadOutcome::Failed(error.to_string()),
                    Tracked::Unresolved,
                ),
                Ok(config) => {
                    let (part, part_at, key) = (&pass.parts[place.part], place.part, key_of(&meta));
                    let subject = Subject {
                        part,
                        part_at,
                        at,
                        meta,
                        key,
                        config,
                        role,
                    };
                    let mut object = object(pass, &subject, parsed).await;
                    object.report.ignored = subject.config.ignored_option();
                    if let (true, ReadOutcome::NotNeeded(why)) =
                        (place.is_stub, &mut object.report.seen)
                    {
                        *why = LEAVING;
                    }
                    return object;
                }
            },
        },
    };
    let report = ManifestReport {
        plans: pass.memory.plans.get(&at).cloned().unwrap_or_default(),
        ..ManifestReport::new(meta, unread.applied, unread.seen)
    };
    let (part, tracked) = (place.part, unread.tracked);
    Object {
        has_run_and_failed: false,
        is_denied: false,
        part,
        report,
        tracked,
    }
}

/// Completes `meta` with the resource and the scope of the manifest's kind.
async fn identify(
    pass: &mut Pass<'_>,
    meta: &mut ManifestResourceMeta,
    parsed: &ParsedManifest,
    place: Place,
    role: &Role,
) -> Result<(), Unread> {
    let unidentified =
        |error: &dyn ToString, tracked| Unread::failed(error, ReadOutcome::Unidentified, tracked);
    // Such a manifest can never have been applied.
    parsed
        .check_name()
        .map_err(|it| unidentified(&it, Tracked::Absent))?;
    if let Some(why) = pass.tally.stopped.clone() {
        return Err(given_up(pass, meta, place, why));
    }
    let duplicate = pass.tally.named.add(parsed, None);
    let mapping = match (pass.env.spoke.mapper.find(parsed.gvk()).await, duplicate) {
        (Ok(mapping), _) => mapping,
        // The first manifest for this object reports the missing kind.
        (Err(MapError::NoKind { .. }), Err(duplicate)) => {
            return Err(unidentified(&duplicate, Tracked::Absent));
        }
        (Err(error @ MapError::NoKind { .. }), Ok(())) => {
            let unread = match role {
                Role::Skip if place.is_stub => return Err(Unread::not_needed(LEAVING)),
                Role::Skip | Role::Discard => {
                    return Err(Unread::not_needed("The hook is for another event"));
                }
                Role::Wait(object) => Unread::waiting(
                    ApplyFailure::WaitingForHook,
                    format!("waiting for {object}"),
                ),
                _ if is_awaited(pass, meta) => {
                    let message = format!("waiting for the CRD of {} to be established", meta.kind);
                    Unread::waiting(ApplyFailure::WaitingForCluster, message)
                }
                _ => not_served(pass, parsed, &error).await,
            };
            pass.tally.requeue.types = true;
            return Err(unread);
        }
        (Err(ref error @ MapError::Discovery { ref source, .. }), _) => {
            pass.tally.failed(source);
            return Err(match pass.tally.stopped.clone() {
                Some(why) => given_up(pass, meta, place, why),
                None => unidentified(error, Tracked::Unresolved),
            });
        }
    };
    meta.resource = mapping.resource;
    if !mapping.namespaced {
        meta.namespace.clear();
    } else if meta.namespace.is_empty() {
        let error = ApplyError::NoNamespace(meta.kind.clone());
        return Err(Unread::failed(
            &error,
            ReadOutcome::NotFound,
            Tracked::Absent,
        ));
    }
    Ok(())
}

/// Reports a kind that the cluster lacks. If only the version is missing, the text names another.
async fn not_served(pass: &Pass<'_>, parsed: &ParsedManifest, error: &MapError) -> Unread {
    let other = Box::pin(pass.env.spoke.mapper.other_version(parsed.gvk())).await;
    let remedy = other.map(|other| {
        let own = parsed.api_version();
        format!(" in {own}; change the manifest's apiVersion to {other}")
    });
    let text = format!("{error}{}", remedy.unwrap_or_default());
    Unread::failed(&text, ReadOutcome::Unidentified, Tracked::Unresolved)
}

/// Returns whether the work, or another of its set, defines a type that the cluster lacks.
fn is_awaited(pass: &mut Pass<'_>, meta: &ManifestResourceMeta) -> bool {
    let (env, work) = (pass.env, pass.parts[0].work);
    let name = |gvk: Gvk<'_>| gvk.to_string();
    let defined = pass.tally.defined_types.get_or_insert_with(|| {
        let mut works = env.claims.works();
        works.retain(|it| it.name == work.name || it.set().is_some() && it.set() == work.set());
        let manifests = works.iter().flat_map(Work::manifests);
        let types = |it: ParsedManifest| defined_types(&it.object).map(name).collect::<Vec<_>>();
        manifests.flat_map(types).collect()
    });
    pass.dry_run.is_none() && defined.contains(&name(gvk_of(meta)))
}

/// Reports a manifest that was not tried, since requests to the cluster fail. The resource is taken
/// from the former status, so that the entry stays the one of this object.
fn given_up(pass: &Pass<'_>, meta: &mut ManifestResourceMeta, place: Place, why: String) -> Unread {
    let part = &pass.parts[place.part];
    let mut entries = part.before.resource_status.manifests.iter();
    if let Some(entry) = entries.find(|it| it.resource_meta.ordinal == meta.ordinal) {
        let same_spec = entry.conditions.iter().any(|condition| {
            // A truncated entry has only `Complete`.
            [MANIFEST_APPLIED, MANIFEST_COMPLETE].contains(&condition.type_.as_str())
                && condition.observed_generation == Some(part.work.generation)
        });
        if is_entry_for(&entry.resource_meta, meta, same_spec) {
            meta.clone_from(&entry.resource_meta);
        }
    }
    Unread::failed(&why.clone(), ReadOutcome::Failed(why), Tracked::Unresolved)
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
