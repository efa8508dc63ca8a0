//! Checks what the clusters must end with. The caller repeats a check until it succeeds.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use super::history::Health;
use super::knowledge::{Knowledge, Member, Stay};
use super::status::Status;
use super::version::{Quality, Version};

/// No cluster stays on a version that cannot work, once it has failed or its deadline has passed.
pub(super) fn none_stays_broken(known: &Knowledge) -> Result<()> {
    if known.is_halted() || !known.has_way_back {
        return Ok(());
    }
    let is_broken = |it: &Stay| {
        let is_due = it.health == Health::Failing || known.shape.has_deadline;
        it.pods.version.quality != Quality::Good && is_due
    };
    for (id, member) in &known.members {
        ensure!(
            member.is_absent() || !member.stays.last().is_some_and(is_broken),
            "c{id} stays broken on an unfinished release"
        );
    }
    Ok(())
}

/// In a healthy fleet, each cluster that can take changes has a work and its present values. If the
/// set is ready, it also has the present password.
pub(super) fn all_catch_up(
    status: Status<'_>,
    known: &Knowledge,
    works: &BTreeMap<String, Version>,
) -> Result<()> {
    let is_ready = status.is("Ready");
    let has_failed = |it: &Stay| {
        let is_superseded = is_ready && Some(it.pods.version) != known.spec;
        (it.was_failing || !it.was_healthy) && !is_superseded
    };
    // A short deadline can pass before the hub misses an agent.
    let may_be_late = |it: &Member| known.shape.has_deadline && it.offline.has_held_since(0);
    for (id, member) in &known.members {
        let is_excused = may_be_late(member) || member.stays.iter().any(has_failed);
        if member.is_absent() || member.stays.is_empty() || is_excused {
            continue;
        }
        ensure!(
            known.stable_since.is_none() || works.contains_key(&format!("c{id}")),
            "c{id} has no work"
        );
        let is_present = member.inputs.is_some_and(|it| {
            it.region == member.region && (!is_ready || it.password == known.password)
        });
        ensure!(
            is_present || !known.shape.has_inputs,
            "c{id} lacks its present values, and has {:?}",
            member.inputs
        );
    }
    Ok(())
}
