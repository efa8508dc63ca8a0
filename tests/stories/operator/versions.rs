//! The invariant about applications: no cluster loses one, or goes back to an earlier release, unasked.
//!
//! Each apply has a ConfigMap with the name of its set and the number of its step. Once an apply has
//! succeeded in a cluster, that cluster must have this release or a later one, until a user's command
//! asks for something else.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

/// The step of each set's release in a cluster.
pub(super) type Releases = BTreeMap<String, usize>;

/// What a cluster runs, and what it must go on running.
#[derive(Debug, Default)]
pub(super) struct Versions {
    /// The cluster as it was last seen.
    pub(super) running: Releases,
    floors: BTreeMap<String, Floor>,
}

#[derive(Debug)]
struct Floor {
    step: usize,
    may_be_evicted: bool,
}

impl Versions {
    /// Takes an apply that has succeeded, if it has reached this cluster.
    pub(super) fn succeed(&mut self, set: &str, step: usize) {
        if self.running.get(set) == Some(&step) {
            let floor = Floor {
                step,
                may_be_evicted: false,
            };
            self.floors.insert(set.to_owned(), floor);
        }
    }

    /// Takes a user's order that may remove a set or send it back.
    pub(super) fn release(&mut self, set: &str) {
        self.floors.remove(set);
    }

    /// Takes a user's order that removes all sets from this cluster.
    pub(super) fn release_all(&mut self) {
        self.floors.clear();
    }

    /// Lets the sets go, but not back: the hub may lack their works, and the agent has a grace period.
    pub(super) fn allow_eviction(&mut self) {
        (self.floors.values_mut()).for_each(|it| it.may_be_evicted = true);
    }

    /// Returns what the cluster has lost.
    pub(super) fn observe(&mut self, now: Releases) -> Vec<String> {
        self.running = now;
        let mut lost = Vec::new();
        self.floors.retain(|set, floor| {
            let step = floor.step;
            match self.running.get(set) {
                Some(now) if *now >= step => return true,
                Some(now) => lost.push(format!("release {step} of {set}, back at release {now}")),
                None if floor.may_be_evicted => {}
                None => lost.push(format!("the application {set}")),
            }
            false
        });
        lost
    }
}

/// Checks the invariant itself.
pub(super) fn judges_known_cases() -> Result<()> {
    let shop = |step: Option<usize>| step.map(|it| ("shop".to_owned(), it)).into_iter().collect();
    let nothing: fn(&mut Versions) = |_| ();
    for (order, then, is_lost) in [
        (nothing, Some(5), false),
        (nothing, Some(6), false),
        (nothing, Some(4), true),
        (nothing, None, true),
        (|it| it.release("shop"), Some(4), false),
        (|it| it.release("blog"), Some(4), true),
        (Versions::release_all, None, false),
        (Versions::allow_eviction, None, false),
        (Versions::allow_eviction, Some(4), true),
    ] {
        let mut versions = Versions::default();
        versions.observe(shop(Some(5)));
        versions.succeed("shop", 5);
        order(&mut versions);
        let lost = versions.observe(shop(then));
        ensure!(lost.len() == usize::from(is_lost), "{then:?}: {lost:?}");
    }
    Ok(())
}
