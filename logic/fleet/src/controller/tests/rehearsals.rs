//! Compares each rehearsal with the rollout that follows it, second by second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::set_options::GateType;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};

use super::hub::{Groups, Hub, NEW, START};
use crate::rehearsal::{Scene, rehearse};
use crate::release::State;
use crate::replicaset::Choices;
use crate::rollout::Maintenance;

const GROUPS: &Groups<'_> = &[
    ("dev", "0", &["a", "b"]),
    ("prod", "1", &["c", "d", "e", "f", "g", "h", "i"]),
];
/// The clusters that may be absent. Each stage keeps one that gives evidence.
const OTHERS: [&str; 5] = ["b", "f", "g", "h", "i"];
/// It opens three minutes after [`START`].
const WINDOW: &str = "{start: '12:03', end: '18:00'}";

fn rules() -> impl Strategy<Value = (Value, Value)> {
    let gates = vec![
        json!({"type": "Manual", "before": "prod"}),
        json!({"type": "Soak", "after": "dev", "duration": "50s"}),
        json!({"type": "Window", "before": "prod", "window": {"start": "12:02", "end": "18:00"}}),
    ];
    let sizes = select(vec![json!(1), json!(2), json!("20%")]);
    let parts = (
        0..4,
        select(vec!["0", "20s"]),
        subsequence(gates, 0..=3),
        sizes,
    );
    parts.prop_map(|(kind, soak, gates, size)| {
        let body = json!({"minSuccessTime": soak});
        let per_group = json!({"type": "ProgressivePerGroup", "progressivePerGroup": body});
        match kind {
            0 => (
                json!({"type": "All", "all": body}),
                json!({"growingWaves": true}),
            ),
            1 => {
                let body = json!({"minSuccessTime": soak, "maxConcurrency": size});
                (
                    json!({"type": "Progressive", "progressive": body}),
                    json!({}),
                )
            }
            2 => (per_group, json!({"gates": gates})),
            _ => {
                let stages = json!([{"name": "early", "clusters": size, "group": "prod"}]);
                (per_group, json!({"gates": gates, "sizedStages": stages}))
            }
        }
    })
}

fn scene(hub: &Hub, closed: &[&str]) -> Scene {
    let (set, compiled) = hub.api.set();
    let works = hub.api.works.iter();
    Scene {
        set: (*set).clone(),
        blueprint: Arc::clone(&compiled.config.blueprint),
        placements: vec![("p".to_owned(), Some(Arc::clone(&hub.placement)))],
        works: works.map(|it| (it.0.clone(), it.1.facts.clone())).collect(),
        revisions: Some(hub.api.listed()),
        offline: hub.offline.clone(),
        paused: Vec::new(),
        windows: (closed
            .iter()
            .map(|it| ((*it).into(), Maintenance::read(WINDOW))))
        .collect(),
        needs: Vec::new(),
        min_success_time: Duration::ZERO,
        replaces_pods: true,
        now: hub.now,
    }
}

/// Returns when each cluster has got the new image, and when the release was complete.
fn roll_out(hub: &mut Hub, closed: &[&str]) -> (BTreeMap<String, Timestamp>, Option<Timestamp>) {
    let (mut starts, mut end) = (BTreeMap::new(), None);
    for _ in 0..45 {
        hub.set_windows(&closed.join(" "), &Maintenance::read(WINDOW).state(hub.now));
        loop {
            let clusters = hub.succeed();
            starts.extend(
                clusters
                    .split_whitespace()
                    .map(|it| (it.to_owned(), hub.now)),
            );
            let gate = hub.set().wait().map(|it| it.gate.clone());
            match gate.filter(|it| it.type_ == GateType::Manual) {
                Some(gate) => hub.approve(&gate.group),
                None if clusters.is_empty() => break,
                None => {}
            }
        }
        end = end.or((hub.state() == State::Complete).then_some(hub.now));
        hub.wait(10);
    }
    (starts, end)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_rollout_follows_its_rehearsal(
        (strategy, options) in rules(),
        offline in subsequence(OTHERS.to_vec(), 0..=2),
        closed in subsequence(OTHERS.to_vec(), 0..=2),
    ) {
        let mut hub = Hub::with_old(Choices::SAFE, strategy, &options, GROUPS);
        hub.set_offline(&offline.join(" "));
        hub.roll_out(NEW);
        let rehearsal = rehearse(&scene(&hub, &closed));

        let (starts, end) = roll_out(&mut hub, &closed);

        let steps = rehearsal.stages.iter().flat_map(|it| &it.steps);
        let predicted = steps.flat_map(|step| step.clusters.iter().map(|it| (it.clone(), step.start)));
        prop_assert_eq!(predicted.collect::<BTreeMap<_, _>>(), starts.clone());
        prop_assert_eq!(starts.len(), 9 - offline.len());
        prop_assert!(end >= Some(START));
        prop_assert_eq!((rehearsal.release, rehearsal.earliest_end), (Some(2), end));
        prop_assert!(rehearsal.stages.iter().all(|it| it.returns_to == Some(1)));
        for cluster in offline.iter().chain(&closed) {
            let mut all = rehearsal.deferred.iter();
            let own = all.find(|it| it.clusters.iter().any(|it| it == cluster));
            prop_assert_eq!(own.map(|it| it.until), Some(starts.get(*cluster).copied()));
        }
    }
}
