//! The two ways through the states of a world.

use std::collections::HashSet;
use std::fmt;

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::step::{Cost, Step};
use super::world::World;

/// The steps of one walk.
const WALK: usize = 40;

/// A broken rule, and the steps that lead there.
pub(super) struct Counterexample {
    start: Box<World>,
    steps: Vec<Step>,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut world = (*self.start).clone();
        for step in &self.steps {
            let result = world.take(*step);
            writeln!(f, "{:<22} {world}", format!("{step:?}"))?;
            if let Err(rule) = result {
                return write!(f, "BROKEN: {rule}\n{}", world.hub.set().status().message);
            }
        }
        Ok(())
    }
}

/// Visits every state, depth first, and returns their number.
pub(super) fn explore(start: &World) -> Result<usize, Counterexample> {
    let (mut seen, mut path) = (HashSet::new(), Vec::new());
    if is_sound(start, &mut seen, &mut path) {
        Ok(seen.len())
    } else {
        Err(shrink(start, path))
    }
}

/// Leaves the steps to a broken rule in `path`.
fn is_sound(world: &World, seen: &mut HashSet<u64>, path: &mut Vec<Step>) -> bool {
    for step in world.steps() {
        let mut next = Box::new(world.clone());
        path.push(step);
        if next.take(step).is_err()
            || seen.insert(next.fingerprint()) && !is_sound(&next, seen, path)
        {
            return false;
        }
        path.pop();
    }
    true
}

/// Takes random steps, and then free ones until none is left.
pub(super) fn walk(start: &World, seed: u64) -> Result<(), Counterexample> {
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let (mut world, mut steps) = (start.clone(), Vec::new());
    loop {
        let mut open = world.steps();
        let cost = [
            Cost::Free,
            Cost::Free,
            Cost::Free,
            Cost::Command,
            Cost::Disturbance,
        ];
        let cost = cost[random.next_u32() as usize % cost.len()];
        if open.iter().any(|it| it.cost() == cost) {
            open.retain(|it| it.cost() == cost);
        }
        let chosen = open
            .get(random.next_u32() as usize % open.len().max(1))
            .copied();
        let Some(step) = chosen
            .filter(|_| steps.len() < WALK)
            .or_else(|| world.next_free_step())
        else {
            return Ok(());
        };
        steps.push(step);
        assert!(steps.len() < 10 * WALK, "the walk does not end: {steps:?}");
        if world.take(step).is_err() {
            return Err(shrink(start, steps));
        }
    }
}

/// Leaves out each step that the failure does not need.
fn shrink(start: &World, mut steps: Vec<Step>) -> Counterexample {
    let failing = |steps: Vec<Step>| {
        let (mut world, mut taken) = (start.clone(), Vec::new());
        for step in steps {
            if world.possible().contains(&step) {
                taken.push(step);
                if world.take(step).is_err() {
                    return Some(taken);
                }
            }
        }
        None
    };
    while let Some(shorter) =
        (0..steps.len()).find_map(|at| failing([&steps[..at], &steps[at + 1..]].concat()))
    {
        steps = shorter;
    }
    let start = Box::new(start.clone());
    Counterexample { start, steps }
}
