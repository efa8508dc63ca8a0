//! The two ways through the states of a world.

use std::collections::{HashSet, VecDeque};
use std::fmt;
use std::rc::Rc;

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::world::{Step, World};

/// The steps of one walk.
const WALK: usize = 60;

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
            writeln!(f, "{:<16} {world}", format!("{step:?}"))?;
            if let Err(rule) = result {
                return write!(f, "BROKEN: {rule}\n{}", world.hub.set.status().message);
            }
        }
        let rule = world.check_end().err().unwrap_or_default();
        write!(f, "BROKEN: {rule}\n{}", world.hub.set.status().message)
    }
}

/// The last step to a state.
struct Trail {
    step: Step,
    before: Option<Rc<Self>>,
}

/// Visits every state, breadth first, and returns their number.
pub(super) fn explore(start: &World) -> Result<usize, Counterexample> {
    let mut seen = HashSet::from([start.fingerprint()]);
    let mut queue = VecDeque::from([(start.clone(), None)]);
    while let Some((world, before)) = queue.pop_front() {
        for step in world.steps() {
            let mut next = world.clone();
            let before = Option::clone(&before);
            let trail = Rc::new(Trail { step, before });
            let taken = next.take(step);
            if taken.is_ok() && !seen.insert(next.fingerprint()) {
                continue;
            }
            if taken.and_then(|()| next.check_end()).is_err() {
                let trail = std::iter::successors(Some(&trail), |it| it.before.as_ref());
                let mut steps: Vec<_> = trail.map(|it| it.step).collect();
                steps.reverse();
                let start = Box::new(start.clone());
                return Err(Counterexample { start, steps });
            }
            queue.push_back((next, Some(trail)));
        }
    }
    Ok(seen.len())
}

/// Takes random steps. Half of them are free ones, so that releases get somewhere.
pub(super) fn walk(start: &World, seed: u64) -> Result<(), Counterexample> {
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let (mut world, mut steps) = (start.clone(), Vec::new());
    for _ in 0..WALK {
        let mut open = world.steps();
        let cost = [0, 0, 0, 1, 2][random.next_u32() as usize % 5];
        if open.iter().any(|it| it.cost() as u32 == cost) {
            open.retain(|it| it.cost() as u32 == cost);
        }
        let step = open[random.next_u32() as usize % open.len()];
        steps.push(step);
        if world.take(step).and_then(|()| world.check_end()).is_err() {
            return Err(shrink(start, steps));
        }
    }
    Ok(())
}

/// Leaves out each step that the failure does not need.
fn shrink(start: &World, mut steps: Vec<Step>) -> Counterexample {
    let fails = |steps: &[Step]| {
        let mut world = start.clone();
        for (number, step) in steps.iter().enumerate() {
            if world.steps().contains(step) && world.take(*step).is_err() {
                return number + 1 == steps.len();
            }
        }
        world.check_end().is_err()
    };
    while let Some(shorter) = (0..steps.len())
        .map(|at| [&steps[..at], &steps[at + 1..]].concat())
        .find(|it| fails(it))
    {
        steps = shorter;
    }
    let start = Box::new(start.clone());
    Counterexample { start, steps }
}
