//! Finds out whether edits of objects need a pass. Reads only those objects, and writes none.

use std::sync::Arc;

use muster_contract::conditions::notes::EDITED;
use muster_contract::dry_run::{DryRun, reports_drift};
use muster_contract::manifest::ParsedManifest;
use muster_work::data_kinds::DataKinds;
use muster_work::executor::Rights;
use muster_work::plan::goal::Want;
use muster_work::plan::object::{Next, ObjectPlan};
use muster_work::plan::sequence::{Role, Sequence, Turn};

use crate::application::Application;
use crate::client::spoke::Target;
use crate::env::Env;
use crate::object_key::key_of;
use crate::pass::goal::{self, Subject};
use crate::pass::memory::Memory;
use crate::pass::object::leave_replicas;
use crate::pass::observation::Observer;
use crate::pass::part::{Decoded, Manifests, Part, completes};
use crate::pass::peers::peers;
use crate::pass::reconcile::limits;
use crate::pass::record::Records;
use crate::pass::state::{Pass, Tally};
use crate::pass::steps::ask;
use crate::requeue::RequeueReasons;

/// Returns whether a pass would leave these objects and their statuses as they are. In doubt, it is `false`.
pub(super) async fn are_harmless(
    env: &Env,
    application: &Application,
    memory: &mut Memory,
    edited: &[Arc<str>],
) -> bool {
    let Ok(decoded) = Decoded::all(application) else {
        return false;
    };
    let parts = Part::all(application, &decoded);
    let spec = parts[0].spec;
    let rights = Rights::of(spec.executor.as_ref());
    let kinds = DataKinds::of(&spec.manifest_configs);
    let limits = limits(env, &parts, &rights, &kinds, DryRun::of(spec).is_some());
    if memory.is_waiting || limits.is_dry_run || !limits.lets_write() {
        return false;
    }
    let (manifests, mut tally) = (
        Manifests::of(&parts, application.is_assembled()),
        Tally::default(),
    );
    let records = Records::ensure(
        env,
        &parts,
        &manifests.inventories,
        memory,
        &mut tally.requeue,
    );
    let Ok(Ok(records)) = records.await else {
        return false;
    };
    tally.survey(limits, &manifests.parsed);
    let mut release = memory.ledger.release.clone();
    let mut pass = Pass {
        env,
        parts: &parts,
        limits,
        dry_run: None,
        records,
        memory,
        observer: Observer::new(env, &parts, None),
        tally,
    };
    let (mut sequence, mut harmless) = (Sequence::new(manifests.parsed, release.as_ref()), 0);
    while let Some(Turn { at, manifest, role }) = sequence.next(release.as_mut()) {
        let (place, part) = (manifests.places[at], &parts[manifests.places[at].part]);
        let entry = usize::try_from(place.ordinal).ok();
        let entry = entry.and_then(|it| part.before.resource_status.manifests.get(it));
        let (Some(entry), Ok(parsed), false) = (entry, manifest, place.is_stub) else {
            continue;
        };
        let (meta, key) = (&entry.resource_meta, key_of(&entry.resource_meta));
        if !edited.iter().any(|it| **it == *key) {
            continue;
        }
        let Ok(config) = pass.observer.configs[place.part].find(Target::from(meta).id()) else {
            return false;
        };
        let subject = Subject {
            part,
            part_at: place.part,
            at,
            meta: meta.clone(),
            key,
            config,
            role,
        };
        let noted = EDITED.find(&entry.conditions).map(|it| &it.message);
        let plan = Box::pin(idle_plan(&mut pass, &subject, parsed)).await;
        if plan.is_none_or(|it| it.additions().as_ref() != noted) {
            return false;
        }
        harmless += 1;
    }
    harmless == edited.len() && pass.tally.requeue == RequeueReasons::default()
}

/// Returns the finished plan of an ordinary object, if that plan has no step.
async fn idle_plan<'a>(
    pass: &mut Pass<'a>,
    subject: &Subject<'a>,
    mut parsed: ParsedManifest,
) -> Option<Box<ObjectPlan>> {
    let rules = subject.config.condition_rules;
    if subject.role != Role::Apply
        || reports_drift(rules)
        || completes(rules)
        || !subject.part.has_applied(&subject.meta)
    {
        return None;
    }
    leave_replicas(pass, subject, &mut parsed);
    let (mut plan, _) = goal::plan(pass, subject, parsed).await.ok()?;
    if matches!(plan.goal.want, Want::Nothing) {
        return Some(plan);
    }
    plan.read(pass.env.spoke.get(subject.target()).await.ok()?, false);
    loop {
        let next;
        (plan, next) = ask(plan, ObjectPlan::next).await;
        match next.ok()? {
            Next::Peers => {
                let peers = peers(pass.env, pass.limits, &plan.goal, plan.live.as_ref()?);
                plan.shared_with(peers);
            }
            // Only a pass takes note of the values of a key.
            Next::Done if plan.has_unseen_values() => return None,
            Next::Done if !plan.is_contended && plan.withheld.is_none() => return Some(plan),
            _ => return None,
        }
    }
}
