//! What has happened to a set since its release started, for notifications and the dashboard.

use std::collections::{BTreeMap, VecDeque};

use jiff::{SignedDuration, Timestamp};
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_fleet::blueprint::template_id;
use muster_fleet::replicaset::{Milestone, Milestones};
use muster_fleet::rollout::Tally;
use serde::Serialize;

use crate::Notification;
use crate::views::ObjectName;

/// With more samples, every other one is dropped.
const MAX_SAMPLES: usize = 64;
const MAX_EVENTS: usize = 16;
const MAX_VALUES: usize = 8;
/// Changes closer together than this share a sample.
const RESOLUTION: SignedDuration = SignedDuration::from_millis(250);

#[derive(Debug, Default, Serialize)]
pub(super) struct History {
    #[serde(skip)]
    pub(super) milestones: Milestones,
    events: VecDeque<Notification>,
    samples: Vec<Sample>,
}

#[derive(Debug, Serialize)]
struct Sample {
    time: Timestamp,
    /// The clusters that have succeeded, soak, are in progress, have failed and wait.
    clusters: [u32; 5],
    /// The sums of the first integer values of the feedback.
    sums: BTreeMap<String, i64>,
}

impl History {
    fn add(&mut self, sample: Sample) {
        if let [.., earlier, _] = &self.samples[..]
            && sample.time.duration_since(earlier.time) < RESOLUTION
        {
            self.samples.pop();
        } else if self.samples.len() == MAX_SAMPLES {
            self.samples = self.samples.drain(..).step_by(2).collect();
        }
        self.samples.push(sample);
    }

    /// Records a status of a release, and returns the milestones that it passes.
    pub(super) fn record(
        &mut self,
        id: &ObjectName,
        release: u32,
        template: [u8; 32],
        status: &ManifestWorkReplicaSetStatus,
        tally: &Tally,
    ) -> Vec<Notification> {
        let (time, passed) = (Timestamp::now(), self.milestones.observe(release, status));
        if passed.contains(&Milestone::Started) {
            self.samples.clear();
            self.events.clear();
        }
        let notification = |milestone| Notification {
            milestone,
            time,
            namespace: id.namespace.clone(),
            name: id.name.clone(),
            template: template_id(&template),
            message: status.message.clone(),
            summary: status.summary,
        };
        let passed: Vec<_> = passed.into_iter().map(notification).collect();
        self.events.extend(passed.iter().cloned());
        self.events
            .drain(..self.events.len().saturating_sub(MAX_EVENTS));
        let sums = status.feedback.iter().flat_map(|object| {
            let values = object.values.iter();
            values.filter_map(|it| {
                it.sum.map(|sum| {
                    (
                        format!("{}/{} {}", object.resource, object.name, it.name),
                        sum,
                    )
                })
            })
        });
        self.add(Sample {
            time,
            clusters: [
                tally.succeeded,
                tally.soaking,
                tally.started + tally.progressing,
                tally.failed + tally.timed_out + tally.rolled_back,
                tally.waiting + tally.held + tally.deferred,
            ],
            sums: sums.take(MAX_VALUES).collect(),
        });
        passed
    }
}
