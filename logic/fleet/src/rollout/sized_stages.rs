//! Stages that have a number or a share of the clusters, instead of a selector.

use std::collections::BTreeSet;

use muster_api::ClusterName;
use muster_api::set_options;

use super::stages::{Group, Groups, size};
use super::strategy::Count;

/// The most stages of a set.
pub const MAX_STAGES: usize = 16;

/// An invalid stage. The message starts with the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SizedStageError {
    /// See [`MAX_STAGES`].
    #[error("sizedStages: more than {MAX_STAGES} stages")]
    TooMany,
    /// The stage at this position would have no cluster.
    #[error("sizedStages[{0}].clusters: expected a number or a percentage above 0")]
    Size(usize),
    /// Gates could not tell the stage at this position from another.
    #[error(
        "sizedStages[{0}].name: expected a name that is no number, and that no other stage has"
    )]
    Name(usize),
}

#[derive(Debug, Clone, PartialEq)]
struct SizedStage {
    name: String,
    count: Count,
    /// The name of the decision group that it takes its clusters from, which may be empty.
    source: String,
}

/// The sized stages of a set.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SizedStages(Vec<SizedStage>);

impl SizedStages {
    /// Reads the field of a set.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid field.
    pub fn read(stages: &[set_options::SizedStage]) -> Result<Self, SizedStageError> {
        if stages.len() > MAX_STAGES {
            return Err(SizedStageError::TooMany);
        }
        let read = |(at, stage): (usize, &set_options::SizedStage)| {
            let name = &stage.name;
            let is_taken = stages[..at].iter().any(|it| it.name == *name)
                || stages.iter().any(|it| it.group.as_ref() == Some(name));
            if is_taken || name.is_empty() || name.parse::<u32>().is_ok() {
                return Err(SizedStageError::Name(at));
            }
            let count = Count::read(&stage.clusters).ok();
            let count = count.filter(|it| !it.is_zero_or_less());
            Ok(SizedStage {
                name: name.clone(),
                count: count.ok_or(SizedStageError::Size(at))?,
                source: stage.group.clone().unwrap_or_default(),
            })
        };
        let all = stages.iter().enumerate().map(read);
        all.collect::<Result<_, _>>().map(Self)
    }

    /// Returns whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the decision group that the stage with this name takes its clusters from, if it is sized.
    pub fn source_of(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|it| it.name == name);
        found.map(|it| &*it.source)
    }

    /// Returns `groups` with each stage right before the group that it takes its clusters from. The
    /// stages take the clusters with the lowest `rank` first, and among those the first by name.
    pub fn divide<K: Ord>(&self, groups: Groups, rank: impl Fn(&ClusterName) -> K) -> Groups {
        let mut all = groups
            .into_iter()
            .map(|(it, members)| (it.name, members))
            .collect::<Vec<_>>();
        let sources: BTreeSet<_> = self.0.iter().map(|it| &it.source).collect();
        for source in sources {
            let of_source = all.iter().filter(|it| it.0 == *source);
            let mut left: Vec<_> = of_source.flat_map(|it| it.1.iter().cloned()).collect();
            left.sort_by_cached_key(|it| (rank(it), it.clone()));
            let total = size(left.len());
            let take = |stage: &SizedStage| {
                let count = left.len().min(stage.count.concurrency(total) as usize);
                (stage.name.clone(), left.drain(..count).collect())
            };
            let own = self.0.iter().filter(|it| it.source == *source);
            let stages: Vec<_> = own.map(take).collect();
            let left = BTreeSet::from_iter(left);
            for (_, members) in all.iter_mut().filter(|it| it.0 == *source) {
                members.retain(|it| left.contains(it));
            }
            let at = all.iter().position(|it| it.0 == *source);
            let at = at.unwrap_or(all.len());
            all.splice(at..at, stages);
        }
        let numbered = (0..).zip(all);
        (numbered.map(|(index, (name, members))| (Group { index, name }, members))).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(stages: Value) -> Result<SizedStages, SizedStageError> {
        SizedStages::read(&parse(stages))
    }

    fn parse(stages: Value) -> Vec<set_options::SizedStage> {
        serde_json::from_value(stages).unwrap()
    }

    #[test]
    fn a_stage_takes_the_lowest_ranks_of_its_group_and_goes_before_it() {
        let stages = read(json!([{"name": "one", "clusters": 1, "group": "prod"},
            {"name": "half", "clusters": "50%", "group": "prod"}, {"name": "late", "clusters": 9}]));
        let group = |index, name: &str, members: &str| {
            let name = name.to_owned();
            (
                Group { index, name },
                members.split(' ').map(Into::into).collect(),
            )
        };
        let groups = [
            group(0, "dev", "a"),
            group(1, "prod", "b c d e f"),
            group(2, "", "g h"),
        ];
        let divided = stages
            .unwrap()
            .divide(groups.into(), |it| it.as_str() == "b");
        let shown = divided.iter().map(|(group, members)| {
            let members: String = members.iter().map(ClusterName::as_str).collect();
            format!("{}={members}", group.name)
        });
        assert_eq!(
            shown.collect::<Vec<_>>().join(" "),
            "dev=a one=c half=def prod=b late=gh ="
        );
    }

    #[test]
    fn invalid_stages_are_named() {
        let stage = |name: &str, clusters: Value| json!({"name": name, "clusters": clusters});
        for (second, expected) in [
            (stage("b", json!(0)), SizedStageError::Size(1)),
            (stage("b", json!("many")), SizedStageError::Size(1)),
            (stage("a", json!(1)), SizedStageError::Name(1)),
            (stage("7", json!(1)), SizedStageError::Name(1)),
        ] {
            assert_eq!(read(json!([stage("a", json!(1)), second])), Err(expected));
        }
        let many = (0..=MAX_STAGES).map(|it| stage(&format!("s{it}"), json!(1)));
        assert_eq!(read(many.collect()), Err(SizedStageError::TooMany));
    }
}
