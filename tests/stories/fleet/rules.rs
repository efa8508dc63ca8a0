//! Judges each change of a cluster by the rules of releases.

use anyhow::{Context, Result, bail, ensure};

use super::history::Event;
use super::knowledge::{Knowledge, Member, Record, Stay};
use super::shape::{ClusterId, Gate, Shape};
use super::step::Step;
use super::version::{Pods, Version};

/// Returns what is known after these events, or the first violation.
pub(super) fn judge(shape: Shape, events: &[Event]) -> Result<Knowledge> {
    let mut known = Knowledge::new(shape);
    for event in events {
        check(&known, event).with_context(|| event.to_string())?;
        known.learn(event);
    }
    Ok(known)
}

fn check(known: &Knowledge, event: &Event) -> Result<()> {
    if let Event::Configured(id, inputs) = event {
        let member = &known.members[id];
        ensure!(
            inputs.password >= member.final_password,
            "a release with password {} was complete there",
            member.final_password
        );
        return is_writable(known, member);
    }
    let Some(id) = event.touched() else {
        return Ok(());
    };
    let member = &known.members[&id];
    if matches!(known.step, Some(Step::Hotfix(edited, _)) if edited == id) {
        return Ok(());
    }
    ensure!(!member.outside.is_on(), "the set does not select it");
    is_writable(known, member)?;
    match event {
        Event::Got(_, pods) => {
            may_begin(known, member, pods.version)?;
            if known.is_forward(id, pods) {
                has_a_slot(known, id, pods)
            } else {
                may_go_back(known, member, pods.version)
            }
        }
        Event::Migrated(_, version) => may_begin(known, member, *version),
        Event::Reverted(_, version) => {
            let has_left = member.version() != Some(*version) || member.has_migrated;
            let may_have_left = has_left || known.last_restart.is_some() || member.region > 0;
            ensure!(may_have_left, "it has never begun another release");
            Ok(())
        }
        _ => Ok(()),
    }
}

/// An agent that has been offline may deliver what the hub wrote before a pause.
fn is_writable(known: &Knowledge, member: &Member) -> Result<()> {
    let holds = [known.paused, known.frozen, member.paused, member.frozen];
    let mut began = holds.into_iter().filter_map(|it| it.since);
    let is_held = began.any(|it| it < known.now && !member.offline.has_held_since(it));
    ensure!(!is_held, "it is paused or frozen");
    Ok(())
}

fn may_begin(known: &Knowledge, member: &Member, version: Version) -> Result<()> {
    let record = known.records.get(&version);
    let record = record.context("no user has asked for that version")?;
    if record.is_failed && member.version() != Some(version) {
        let holds = [known.paused, known.frozen, member.paused, member.frozen];
        let since = record.first_request;
        // The hub could not replace the work that waited for the agent.
        let is_overdue =
            member.offline.has_held_since(since) && holds.iter().any(|it| it.has_held_since(since));
        let has_no_better = member.has_had(version) && last_good(known, member).is_none();
        ensure!(
            is_overdue || has_no_better,
            "that version has failed, and no user has asked for it again"
        );
    }
    if member.has_had(version) {
        return Ok(());
    }
    // An agent that has been offline may deliver what the hub wrote before it refused the spec.
    let is_refused = |it: usize| it < known.now && !member.offline.has_held_since(it);
    ensure!(
        known.spec != Some(version) || !known.refused.since.is_some_and(is_refused),
        "the hub has refused the spec"
    );
    let closed = member.closed.since;
    let is_closed = closed.is_some_and(|it| it < record.first_request);
    ensure!(!is_closed, "its maintenance window is closed");
    has_passed_the_gate(known, member, record)
}

fn has_passed_the_gate(known: &Knowledge, member: &Member, record: &Record) -> Result<()> {
    let (shape, since) = (known.shape, record.first_request);
    let was_canary = |member: &Member| member.canary.has_held_since(since);
    if !shape.has_canary || was_canary(member) || record.is_approved {
        return Ok(());
    }
    ensure!(
        shape.gate != Some(Gate::Manual),
        "that version has not been approved"
    );
    let mut healthy = record.healthy_in.iter();
    ensure!(
        healthy.any(|id| was_canary(&known.members[id])),
        "that version has not been healthy in a canary"
    );
    Ok(())
}

/// Counts the clusters that are starting pods which are new to them. A cluster that has been absent
/// may have given up its slot.
fn has_a_slot(known: &Knowledge, id: ClusterId, pods: &Pods) -> Result<()> {
    let Some(limit) = known.shape.max_concurrency else {
        return Ok(());
    };
    let is_changing = |member: &Member| {
        member.stays.split_last().is_some_and(|(last, earlier)| {
            let is_new = earlier.iter().all(|it| it.pods != last.pods);
            let has_ended = last.was_healthy || last.was_failing;
            is_new && !last.is_return && !has_ended && !member.was_absent_since(last.began)
        })
    };
    let member = &known.members[&id];
    let requested = known.records[&pods.version].last_request;
    let is_new = member.stays.iter().all(|it| it.pods != *pods);
    let is_down = |it: &Stay| !it.was_healthy || member.lost.has_held_since(it.began);
    let is_replaced = member.stays.last().is_some_and(is_down);
    if !is_new || is_replaced || member.offline.has_held_since(requested) {
        return Ok(());
    }
    let changing = known.members.iter().filter(|(_, it)| is_changing(it));
    let changing: Vec<_> = changing.map(|(id, _)| format!("c{id}")).collect();
    ensure!(
        changing.len() < limit,
        "the limit is {limit}, and {} are changing already",
        changing.join(", ")
    );
    Ok(())
}

/// Returns the position of the newest earlier stay to which a cluster can certainly return.
fn last_good(known: &Knowledge, member: &Member) -> Option<usize> {
    let (last, earlier) = member.stays.split_last()?;
    earlier.iter().rposition(|stay: &Stay| {
        let is_other = stay.pods.version != last.pods.version || last.is_return;
        // A later release of the same version may have failed.
        let is_latest = known.records[&stay.pods.version].last_request <= stay.request;
        // The cluster may have gone back to it, and have left it again while it was failing.
        let mut same = (earlier.iter())
            .filter(|it| it.pods.version == stay.pods.version && it.began >= stay.began);
        stay.is_final && !same.any(|it| it.was_failing) && is_other && is_latest
    })
}

fn may_go_back(known: &Knowledge, member: &Member, version: Version) -> Result<()> {
    let Some((last, earlier)) = member.stays.split_last() else {
        return Ok(());
    };
    let left = last.pods.version;
    if left == version {
        ensure!(known.last_restart.is_some(), "nothing was restarted");
        return Ok(());
    }
    let may_have_failed = |it: &Record| it.last_fault.is_some() || known.shape.has_deadline;
    // A later release may have come and gone before the agent applied it. The cluster then keeps its
    // pods only if the hub has seen them succeed.
    let mut later = (known.records.values()).filter(|it| it.last_request > last.request);
    let is_unseen = !last.is_final && member.offline.has_held_since(last.began);
    let is_in_doubt = last.was_failing || !last.was_healthy || is_unseen;
    // A cluster without a work gets the stable release, whatever it has had.
    let is_lost = member.lost.has_held_since(last.began);
    if !(is_in_doubt && later.any(may_have_failed)) {
        ensure!(!last.is_final, "the release of {left} was complete");
        ensure!(
            is_lost || may_have_failed(&known.records[&left]),
            "{left} has neither failed nor been aborted"
        );
    }
    let Some(position) = earlier.iter().rposition(|it| it.pods.version == version) else {
        let has_own = earlier
            .iter()
            .any(|it| it.is_final && it.pods.version != left);
        ensure!(is_lost || !has_own, "it has never had that version");
        return Ok(());
    };
    if let Some(good) = last_good(known, member).filter(|it| *it > position) {
        bail!("{} has succeeded there since", earlier[good].pods.version);
    }
    Ok(())
}
