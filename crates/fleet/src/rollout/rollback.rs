//! A rollback is the rollout of an earlier template, with a plan that always ends.

use std::time::Duration;

use muster_api::set_options::RollbackOrder;

use super::stages::{Group, Groups, plan};
use super::strategy::{Count, DEFAULT_DEADLINE, Order, Strategy};

/// Returns the strategy and groups that undo a rollout. No failure stops them, nothing soaks, and a
/// cluster that does not answer is left behind at its deadline.
pub fn rollback(forward: &Strategy, groups: &Groups, order: &RollbackOrder) -> (Strategy, Groups) {
    let mut strategy = Strategy {
        order: Order::All,
        soak: Some(Duration::ZERO),
        deadline: forward.deadline.or(Some(DEFAULT_DEADLINE)),
        max_failures: Count::Percent(100.0),
        mandatory: Vec::new(),
        needs_canary: false,
    };
    if *order == RollbackOrder::AtOnce {
        return (strategy, groups.clone());
    }
    strategy.order = Order::PerGroup;
    let mut plan = plan(forward, groups);
    plan.members.sort_by(|a, b| (a.1, &a.0).cmp(&(b.1, &b.0)));
    let steps = plan
        .members
        .chunk_by(|a, b| a.1 == b.1)
        .flat_map(|members| {
            let stage = &plan.stages[members[0].1];
            let size = stage
                .concurrency
                .map_or(usize::MAX, |size| size.max(1) as usize);
            members.chunks(size).map(move |step| (stage.label(), step))
        });
    let reversed = (0..).zip(steps.rev()).map(|(index, (name, step))| {
        (
            Group { index, name },
            step.iter().map(|(cluster, _)| cluster.clone()).collect(),
        )
    });
    (strategy, reversed.collect())
}
