//! The way back from a takeover that fails before its set has a stable release.
//!
//! No revision describes what the objects were, so the works keep their specs. A label has the agents
//! restore what they have noted on the objects.

use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_contract::annotations::{
    PART_LABEL, TAKE_OVER_LABEL, TOOK_OVER_LABEL, UNDO_TAKEOVER_LABEL,
};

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
        let may_undo = !labels.contains_key(PART_LABEL) && !work.has_other_agent;
        labels.contains_key(UNDO_TAKEOVER_LABEL)
            || may_undo
                && self.has_open_takeover(work)
                && self.target(cluster, Some(work)) == Target::Stranded
    }

    /// Returns whether a work needs [`TOOK_OVER_LABEL`], so that its takeover outlasts the option.
    pub(crate) fn remembers_takeover(&self, work: &WorkFacts) -> bool {
        // Without the label, the report is that of an earlier try.
        let is_undone = work.labels.contains_key(UNDO_TAKEOVER_LABEL)
            && work.conditions.is_takeover_undone == Some(true);
        self.has_open_takeover(work) && !self.takes_over() && !is_undone
    }

    /// Returns whether a work is or was part of a takeover, and no release has been complete since.
    fn has_open_takeover(&self, work: &WorkFacts) -> bool {
        let has = |key: &str| work.labels.get(key).is_some_and(|it| it == "true");
        // Once a release was complete, the values from before the takeover are outdated.
        let releases = self.policy.releases.as_deref();
        (has(TAKE_OVER_LABEL) || has(TOOK_OVER_LABEL))
            && releases.is_some_and(|it| !it.is_inherited && it.last_complete().is_none())
    }

    fn takes_over(&self) -> bool {
        let label = (self.template.as_ref()).and_then(|it| it.labels.get(TAKE_OVER_LABEL));
        label.is_some_and(|it| it == "true")
    }

    /// Returns whether a work has that label. Its objects then say nothing about its release.
    pub(crate) fn has_undone_takeover(&self) -> bool {
        let mut works = self.works.values();
        works.any(|it| it.facts.labels.contains_key(UNDO_TAKEOVER_LABEL))
    }

    /// Returns the works that undo a takeover, in no order.
    fn undoing_works(&self) -> Vec<(&ClusterName, &WorkFacts)> {
        if self.course() != Course::Stranded {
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
            // Without the option, a retry would take nothing over.
            let retry =
                (self.takes_over()).then(|| format!(", or run muster rollout retry {}", self.name));
            format!(
                "; the takeover is undone in {} of {} clusters{}; apply a fix with --take-over{}",
                with(true).count(),
                works.len(),
                problem.unwrap_or_default(),
                retry.unwrap_or_default()
            )
        })
    }
}
