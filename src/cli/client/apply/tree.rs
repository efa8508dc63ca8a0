//! Applies all applications of a tree. Nothing is written until all have passed their checks, and all
//! questions are answered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use kube::Client;
use muster_ctl::error::CommandError;
use muster_ctl::output::print_line;
use muster_ctl::target::{CONCURRENT_WRITES, Target};
use muster_fleet::replicaset::{Progress, progress_line};
use tokio::sync::watch;

use super::change::{Change, Manner, Shipped};
use crate::cli::client::confirm::{CANCELLED, Terminal, print_or_refuse};
use crate::cli::client::delete::Deletion;
use crate::cli::client::diff::{OtherAgents, moves};
use crate::cli::client::interrupt::interruptible;
use crate::cli::client::tree::{Loaded, Stale, Tally, all_or_errors, in_folder};

/// How long `--wait` without `--timeout` waits for a deletion, as `muster delete` does.
const DELETION_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn apply(
    client: &Client,
    loaded: Loaded,
    manner: &Manner,
) -> Result<(), CommandError> {
    let Loaded {
        applications,
        stale,
    } = loaded;
    let needs: Vec<_> = applications.iter().map(|it| it.needs.clone()).collect();
    let agents = OtherAgents::default();
    let mut tally = Tally::new("checked", applications.len());
    let checks = stream::iter(applications).map(async |it| {
        let checked = Change::check(it.target, it.documents, &it.flags, manner, &agents);
        let checked = Box::pin(checked).await;
        checked.map_err(|error| in_folder(&it.folder, &error))
    });
    let checks = checks.buffered(CONCURRENT_WRITES).inspect(|_| tally.add());
    let changes = all_or_errors(checks.collect().await)?;
    let mut traffic = Vec::new();
    for change in &changes {
        traffic.push(Box::pin(change.traffic()).await?);
    }
    let order = moves::order(&Vec::from_iter(&traffic), &needs)?;
    confirm_pruning(&stale, manner).await?;
    let planned: Vec<_> = changes.iter().map(Change::planned).collect();
    let mut changes: Vec<_> = changes.into_iter().enumerate().collect();
    changes.sort_by_cached_key(|it| order.iter().position(|at| *at == it.0));
    let mut tally = Tally::new("listed the removals of", changes.len());
    for (_, change) in &mut changes {
        // A question reads the works of a set, which takes long in a large fleet.
        if manner.yes || !change.is_stored() {
            Box::pin(change.ask(manner, &planned)).await?;
        }
        tally.add();
    }
    let timeout = manner
        .waits
        .then(|| manner.timeout.unwrap_or(DELETION_TIMEOUT));
    let (deletion, mut pruned) = (Deletion::of_pruning(manner.yes, timeout), Vec::new());
    for set in &stale.sets {
        let target = Target::new(client, &set.namespace, &set.name);
        let set = target.get().await?;
        let consent = Box::pin(deletion.ask(&target, &set, &planned)).await?;
        pruned.push((target, set, consent));
    }
    let (total, mut shipped) = (changes.len(), BTreeMap::new());
    for (at, change) in changes {
        let left = total - shipped.len();
        let written = Box::pin(change.write()).await.map_err(|error| {
            CommandError::Refused(format!(
                "{error}; {left} of {total} applications are not applied"
            ))
        });
        shipped.insert(at, written?);
    }
    let shipped: Vec<_> = shipped.into_values().collect();
    // A set that takes the objects of a deleted one over is there first.
    let mut results = Vec::new();
    for (target, set, consent) in &pruned {
        results.push(Box::pin(deletion.run_asked(target, set, consent.as_deref())).await);
    }
    if manner.waits {
        results.push(interruptible(wait(&shipped, &needs, manner)).await);
    } else {
        results.extend(shipped.into_iter().map(Shipped::leave));
    }
    all_or_errors(results).map(drop)
}

/// Lists the sets that `--prune` deletes, and asks on a terminal.
async fn confirm_pruning(stale: &Stale, manner: &Manner) -> Result<(), CommandError> {
    if stale.sets.is_empty() {
        return Ok(());
    }
    let listed = format!("deleting these applications, whose folders are gone:\n{stale}");
    if let Some(terminal) = Terminal::open(manner.yes) {
        let agrees = terminal.agrees_to(&listed, "Delete them?").await?;
        return agrees
            .then_some(())
            .ok_or_else(|| CommandError::Refused(CANCELLED.to_owned()));
    } else if !manner.yes {
        stale.refuse_majority()?;
    }
    print_or_refuse(listed)
}

/// Follows all rollouts, and then prints a line for each. `needs` has the positions of their dependencies.
async fn wait(all: &[Shipped], needs: &[Vec<usize>], manner: &Manner) -> Result<(), CommandError> {
    let failed = watch::Sender::new(BTreeSet::new());
    let follow = async |(at, shipped): (usize, &Shipped)| {
        // The hub gives a set to no cluster while one that it depends on has failed.
        let blocked = async {
            let is_failed = |it: &&usize| failed.borrow().contains(*it);
            let mut changes = failed.subscribe();
            while !needs[at].iter().any(|it| is_failed(&it)) && changes.changed().await.is_ok() {}
            let set = shipped.target.get().await?;
            match Progress::from_set(&set) {
                Progress::Ready => Ok(()),
                _ => Err(CommandError::Incomplete(progress_line(&set))),
            }
        };
        let ended = tokio::select! {
            ended = shipped.wait(manner) => ended,
            ended = blocked => ended,
        };
        if ended.is_err() {
            failed.send_modify(|all| all.extend([at]));
        }
        ended
    };
    let results = join_all(all.iter().enumerate().map(follow)).await;
    let done = results.iter().filter(|it| it.is_ok()).count();
    let printed = print_line(format_args!(
        "{done} of {} applications are rolled out",
        all.len()
    ));
    all_or_errors(results).and(printed)
}
