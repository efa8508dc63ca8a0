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
use super::sides::manifests;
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
            let all = manifests(&Box::pin(unrendered(target, objects)).await?);
            let all = all.iter().filter(|it| it["kind"] != "Namespace");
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
}
