//! A replica set as pure state, with one work in each of N clusters, and status events for it.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::Arc;

use jiff::Timestamp;
use muster_fleet::replicaset::{
    Decision, PlacementFacts, PlacementRef, Policy, ReplicaSet, Report, ResourceKey, Template,
    Value, WorkFacts, WorkKey, work_name,
};
use muster_fleet::rollout::{ConditionFacts, Gates, Truth, WorkConditions};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::json;

const PLACEMENT: &str = "all";
const SPEC_HASH: [u8; 32] = [7; 32];

/// The state, and what is needed to make the next event.
#[derive(Debug)]
pub struct Subject {
    set: ReplicaSet,
    is_guarded: bool,
    labels: Arc<BTreeMap<String, String>>,
    work: String,
    /// The value that each cluster reported last.
    ready: Vec<i64>,
    random: StdRng,
}

/// One work's new state.
pub type Event = (WorkKey, WorkFacts);

fn cluster(index: usize) -> String {
    format!("cluster-{index:06}")
}

impl Subject {
    /// A rolled out set over `clusters` clusters.
    pub fn new(clusters: usize) -> Self {
        Self::with(clusters, false)
    }

    /// The same with health and `onFailure`. One more cluster waits at a closed `Condition` gate.
    pub fn guarded(clusters: usize) -> Self {
        let subject = Self::with(clusters, true);
        let message = subject
            .set
            .status()
            .conditions
            .into_iter()
            .map(|it| it.message);
        assert!(
            message
                .collect::<String>()
                .contains("the condition before group 1 (false)")
        );
        subject
    }

    fn with(clusters: usize, is_guarded: bool) -> Self {
        let strategy = if is_guarded {
            "ProgressivePerGroup"
        } else {
            "All"
        };
        let reference = json!([{"name": PLACEMENT, "rolloutStrategy": {"type": strategy}}]);
        let references: Vec<_> = serde_json::from_value(reference).unwrap_or_default();
        let mut set = ReplicaSet::new("default", "web");
        set.set_template(Template {
            generation: 1,
            spec_hash: SPEC_HASH,
            labels: BTreeMap::new(),
            placements: PlacementRef::read_all(&references),
        });
        let decision = Decision {
            name: format!("{PLACEMENT}-decision-1"),
            group_index: Some("0".to_owned()),
            group_name: String::new(),
            clusters: (0..clusters).map(cluster).collect(),
        };
        let number = u32::try_from(clusters).unwrap_or(u32::MAX);
        let selected = if is_guarded {
            let last = Decision {
                name: format!("{PLACEMENT}-decision-2"),
                group_index: Some("1".to_owned()),
                group_name: String::new(),
                clusters: vec![cluster(clusters)],
            };
            let expression = "feedback['deployments/web'].ReadyReplicas.min > 3";
            let gates = json!([{"type": "Condition", "before": "1", "expression": expression}]);
            let gates: Vec<_> = serde_json::from_value(gates).unwrap_or_default();
            let gates = Gates::read(&gates, &[PLACEMENT]).unwrap_or_default();
            set.set_policy(Policy {
                fails: true,
                gates,
                ..Policy::default()
            });
            PlacementFacts::from_decisions(number + 1, 2, [&decision, &last])
        } else {
            PlacementFacts::from_decisions(number, 1, [&decision])
        };
        set.set_placement(PLACEMENT, Some(Arc::new(selected)));
        let labels = Arc::new(set.work_labels(PLACEMENT));
        let mut subject = Self {
            set,
            is_guarded,
            labels,
            work: work_name("default", "web", PLACEMENT),
            ready: vec![0; clusters],
            random: StdRng::seed_from_u64(4),
        };
        for event in subject.wave() {
            subject.take(event);
        }
        subject
    }

    /// Status events of random clusters; each changes the reported values.
    pub fn events(&mut self, count: usize) -> Vec<Event> {
        (0..count)
            .map(|_| {
                let index = self.random.random_range(0..self.ready.len());
                self.event(index)
            })
            .collect()
    }

    /// One status event of each cluster, in random order.
    pub fn wave(&mut self) -> Vec<Event> {
        let mut order: Vec<usize> = (0..self.ready.len()).collect();
        order.shuffle(&mut self.random);
        order.into_iter().map(|index| self.event(index)).collect()
    }

    fn event(&mut self, index: usize) -> Event {
        let ready = (self.ready[index] + 1) % 4;
        self.ready[index] = ready;
        let is_true = Some(ConditionFacts {
            status: Truth::True,
            observed_generation: Some(1),
            transition: Timestamp::UNIX_EPOCH,
        });
        let is_false = is_true
            .filter(|_| self.is_guarded)
            .map(|it| ConditionFacts {
                status: Truth::False,
                ..it
            });
        let facts = WorkFacts {
            placement: PLACEMENT.to_owned(),
            generation: 1,
            spec_hash: SPEC_HASH,
            inputs: 0,
            labels: Arc::clone(&self.labels),
            version: Some(1),
            started: None,
            unannotated: None,
            deleting: false,
            waits_for: None,
            problem: None,
            conditions: WorkConditions {
                applied: is_true,
                available: is_true,
                progressing: is_false,
                degraded: is_false,
                has_health: self.is_guarded,
            },
            report: report(ready),
        };
        (
            WorkKey {
                cluster: cluster(index).into(),
                name: self.work.as_str().into(),
            },
            facts,
        )
    }

    /// Handles each event as the hub does, excluding the status write.
    pub fn take(&mut self, (key, facts): Event) {
        self.set.set_work(key, facts);
        black_box(self.set.take_actions(usize::MAX));
        if self.is_guarded {
            black_box((self.set.failure(), self.set.is_complete()));
        }
    }

    /// Computes everything again, as a hub without running counters would.
    pub fn recount(&self) {
        black_box(self.set.recount());
    }
}

/// The three well-known values of a Deployment.
fn report(ready: i64) -> Report {
    let resource = ResourceKey {
        group: "apps".to_owned(),
        version: "v1".to_owned(),
        resource: "deployments".to_owned(),
        name: "web".to_owned(),
        namespace: "default".to_owned(),
    };
    let value = |name: &str, value| (name.to_owned(), Value::Integer(value));
    let values = vec![
        value("ReadyReplicas", ready),
        value("Replicas", 3),
        value("AvailableReplicas", ready),
    ];
    Report::from_iter([(resource, values)])
}
