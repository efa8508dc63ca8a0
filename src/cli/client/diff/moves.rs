//! Orders the changes of a tree so that an object which moves between two sets keeps running.
//!
//! The hub keeps an object that one set drops if another set wants it, so it must get that set first.

use std::collections::BTreeSet;

use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::consent::key_of;
use muster_ctl::error::CommandError;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;

use super::plan::unrendered;
use super::spec::manifests;
use crate::cli::client::tree::after_dependencies;

/// The keys of the objects that a change adds to a set, and of those that it drops.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    gained: BTreeSet<String>,
    dropped: BTreeSet<String>,
}

impl Traffic {
    pub(crate) async fn read(
        target: &Target,
        old: Option<&ManifestWorkReplicaSet>,
        new: &Objects,
    ) -> Result<Self, CommandError> {
        let keys = async |objects: &Objects| {
            let specs = Box::pin(unrendered(target, objects)).await?;
            let all = manifests(&specs).filter(|it| it["kind"] != "Namespace");
            Ok::<BTreeSet<_>, CommandError>(all.map(key_of).collect())
        };
        let (mut before, after) = (BTreeSet::new(), keys(new).await?);
        if let Some(old) = old {
            // A set that cannot be read must still take its repair.
            before = keys(&old.clone().into()).await.unwrap_or_default();
        }
        Ok(Self {
            gained: &after - &before,
            dropped: &before - &after,
        })
    }

    pub(super) fn drops(&self, key: &str) -> bool {
        self.dropped.contains(key)
    }

    /// Returns an object that moves from this set to another.
    pub(crate) fn to<'a>(&'a self, other: &'a Self) -> Option<&'a String> {
        self.dropped.intersection(&other.gained).next()
    }
}

/// Returns the order of the writes: each set after those that it `needs`, and after those that gain its
/// objects.
pub(crate) fn order(all: &[&Traffic], needs: &[Vec<usize>]) -> Result<Vec<usize>, CommandError> {
    let earlier = |(own, needs): (&&Traffic, &Vec<usize>)| {
        let gainers = (0..all.len()).filter(|it| own.to(all[*it]).is_some());
        gainers.chain(needs.iter().copied()).collect()
    };
    let earlier: Vec<Vec<_>> = all.iter().zip(needs).map(earlier).collect();
    after_dependencies(&earlier).map_err(|left| {
        let pairs = left.iter().flat_map(|from| left.iter().map(move |to| (from, to)));
        let moved: BTreeSet<_> = pairs.filter_map(|(from, to)| all[*from].to(all[*to])).collect();
        let moved: Vec<_> = moved.into_iter().map(String::as_str).collect();
        CommandError::Refused(format!(
            "nothing was changed: {} cannot move in one change, because each of the applications has \
             to wait for the other; first add the objects to their new folders, and drop them later",
            moved.join(", ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    fn traffic(gained: &str, dropped: &str) -> Traffic {
        let keys = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        Traffic {
            gained: keys(gained),
            dropped: keys(dropped),
        }
    }

    #[test]
    fn the_set_that_gains_an_object_goes_first_or_nothing_is_written() {
        let (giver, gainer, other) = (traffic("", "x"), traffic("x", ""), traffic("y", "z"));
        let all = [&giver, &gainer, &other];
        assert_eq!(order(&all, &[vec![], vec![2], vec![]]).unwrap(), [2, 1, 0]);
        let error = order(&all, &[vec![], vec![0], vec![]]).unwrap_err();
        assert!(error.to_string().contains(": x cannot move"), "{error}");
        let error = order(&[&traffic("z", "y"), &other], &[vec![], vec![]]).unwrap_err();
        assert!(error.to_string().contains(": y, z cannot move"), "{error}");
    }

    /// Writes the sets in this order. Returns whether each has found those that it needs, and each
    /// object has always had a set. `moves` has the old and the new set of each object.
    fn is_safe(order: &[usize], moves: &[(usize, usize)], needs: &[Vec<usize>]) -> bool {
        (1..=order.len()).all(|count| {
            let written = &order[..count];
            let has_set = |it: &(usize, usize)| !written.contains(&it.0) || written.contains(&it.1);
            let own = &needs[order[count - 1]];
            moves.iter().all(has_set) && own.iter().all(|it| written.contains(it))
        })
    }

    fn permutations(count: usize) -> Vec<Vec<usize>> {
        let mut all = vec![Vec::new()];
        for next in 0..count {
            for shorter in std::mem::take(&mut all) {
                for at in 0..=next {
                    let mut longer = shorter.clone();
                    longer.insert(at, next);
                    all.push(longer);
                }
            }
        }
        all
    }

    #[test]
    fn no_object_is_ever_without_a_set_and_only_a_change_without_a_safe_order_is_refused() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..500 {
            let mut rng = StdRng::seed_from_u64(seed);
            let count: usize = rng.random_range(1..=5);
            let moves: Vec<(usize, usize)> = (0..rng.random_range(0..5_usize))
                .map(|_| (rng.random_range(0..count), rng.random_range(0..count)))
                .collect();
            let needs: Vec<Vec<usize>> = (0..count)
                .map(|at| (0..at).filter(|_| rng.random_bool(0.2)).collect())
                .collect();
            let mut all: Vec<_> = (0..count).map(|_| Traffic::default()).collect();
            for (object, &(from, to)) in moves.iter().enumerate() {
                if from != to {
                    all[from].dropped.insert(object.to_string());
                    all[to].gained.insert(object.to_string());
                }
            }
            let mut safe = permutations(count);
            safe.retain(|it| is_safe(it, &moves, &needs));
            let found = order(&Vec::from_iter(&all), &needs);
            outcomes.insert(found.is_ok());
            match found {
                Ok(found) => assert!(safe.contains(&found), "seed {seed}: {found:?}"),
                Err(error) => assert!(
                    safe.is_empty() && error.to_string().contains("cannot move"),
                    "seed {seed}: {error}"
                ),
            }
        }
        assert_eq!(outcomes.len(), 2);
    }
}
