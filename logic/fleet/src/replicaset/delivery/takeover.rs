//! The way back from a takeover that fails before its set has a stable release.
//!
//! No revision describes what the objects were, so the works keep their specs. A label has the agents
//! restore what they have noted on the objects.

use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_contract::annotations::{PART_LABEL, TAKE_OVER_LABEL, UNDO_TAKEOVER_LABEL};

use crate::release::Target;
use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::state::{Course, ReplicaSet};
use crate::rollout::saturating_add;

/// How long the verdict waits for agents to report. One of an earlier version never does.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

impl ReplicaSet {
    /// Returns whether a work needs [`UNDO_TAKEOVER_LABEL`]. It keeps that until its spec is written.
    pub(crate) fn undoes_takeover(&self, cluster: &ClusterName, work: &WorkFacts) -> bool {
        let labels = &work.labels;
        let takes_over = labels.get(TAKE_OVER_LABEL).is_some_and(|it| it == "true");
        let may_undo = takes_over && !labels.contains_key(PART_LABEL) && !work.has_other_agent;
        // Once a release was complete, the values from before the takeover are outdated.
        let releases = self.policy.releases.as_deref().filter(|_| may_undo);
        let is_first = releases.is_some_and(|it| !it.is_inherited && it.last_complete().is_none());
        labels.contains_key(UNDO_TAKEOVER_LABEL)
            || is_first && self.target(cluster, Some(work)) == Target::Stranded
    }

    /// Returns whether a work has that label. Its objects then say nothing about its release.
    pub(crate) fn has_undone_takeover(&self) -> bool {
        let mut works = self.works.values();
        works.any(|it| it.facts.labels.contains_key(UNDO_TAKEOVER_LABEL))
    }

    /// Returns the works that undo the takeover of the current release, in no order.
    fn undoing_works(&self) -> Vec<(&ClusterName, &WorkFacts)> {
        let labels = self.template.as_ref().map(|it| &it.labels);
        let takes_over = labels.is_some_and(|it| it.contains_key(TAKE_OVER_LABEL));
        if !takes_over || self.course() != Course::Stranded {
            return Vec::new();
        }
        let works = self.works.iter().map(|(key, it)| (&key.cluster, &it.facts));
        works
            .filter(|it| !it.1.deleting && self.undoes_takeover(it.0, it.1))
            .collect()
    }

    /// Returns until when the verdict waits for their agents, if it does.
    pub(crate) fn awaits_undoing_until(&self) -> Option<Timestamp> {
        let end = saturating_add(self.failure()?.time, REPORT_TIMEOUT);
        let works = (self.now < end).then(|| self.undoing_works())?;
        let mut reports = works.iter().map(|it| it.1.conditions.is_takeover_undone);
        reports.any(|it| it.is_none()).then_some(end)
    }

    /// Says how far the takeover is undone and how to go on, if it is being undone.
    pub(crate) fn describe_undoing(&self) -> Option<String> {
        let works = self.undoing_works();
        let with = |report: bool| {
            (works.iter()).filter(move |it| it.1.conditions.is_takeover_undone == Some(report))
        };
        let problems = with(false).filter_map(|it| Some((it.0, &it.1.problem.as_ref()?.text)));
        let problem = (problems.min()).map(|(name, text)| format!(": {text}, on cluster {name}"));
        (!works.is_empty()).then(|| {
            format!(
                "; the takeover is undone in {} of {} clusters{}; apply a fix with --take-over, or \
                 run muster rollout retry {}",
                with(true).count(),
                works.len(),
                problem.unwrap_or_default(),
                self.name
            )
        })
    }
}
