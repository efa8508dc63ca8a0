//! Tests when a set deletes its works, and above all when it does not.

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use muster_contract::annotations::PROTECT_DATA_LABEL;
use proptest::prelude::*;

use super::basics::{NEW, OLD, actions, key, selects, template, work};
use crate::replicaset::*;

const ALL: [&str; 6] = ["c1", "c2", "c3", "c4", "c5", "c6"];
const NONE: [&str; 0] = [];

/// A set whose writes succeed at once, with a manual clock.
struct Fleet {
    set: ReplicaSet,
    now: Timestamp,
}

impl Fleet {
    fn new(rules: RemovalRules) -> Self {
        let mut set = ReplicaSet::new("default", "web");
        set.set_removal_rules(rules, None);
        set.set_template(template(1, NEW, &["p"]));
        set.set_placement("p", Some(selects(&ALL)));
        let now = Timestamp::from_second(1_000_000).unwrap();
        let mut fleet = Self { set, now };
        fleet.wait(0);
        fleet
    }

    fn select(&mut self, clusters: &[&str]) {
        self.set.set_placement("p", Some(selects(clusters)));
    }

    fn keep(&mut self, clusters: &[String]) {
        self.select(&clusters.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Carries out all writes now and at each timer within `seconds`. Returns the deletions.
    fn wait(&mut self, seconds: i64) -> Vec<String> {
        let (end, mut deleted) = (self.now + SignedDuration::from_secs(seconds), Vec::new());
        loop {
            self.set.tick(self.now);
            let actions = self.set.take_actions(usize::MAX);
            assert_eq!(self.set.status(), self.set.recount());
            if actions.is_empty() {
                let Some(at) = self.set.wake_at().filter(|at| *at <= end) else {
                    self.now = end;
                    return deleted;
                };
                assert!(at > self.now, "a timer in the past would spin");
                self.now = at;
            }
            for action in actions {
                match action {
                    WorkAction::Delete { key, cause } => {
                        deleted.push(format!("{} {}", key.cluster, cause.as_str()));
                        self.set.remove_work(&key);
                    }
                    WorkAction::EndConsent { .. } => unreachable!(),
                    WorkAction::Create { key, placement }
                    | WorkAction::Patch { key, placement, .. }
                    | WorkAction::Part { key, placement, .. } => {
                        let facts = WorkFacts {
                            labels: Arc::new(self.set.work_labels(&placement)),
                            placement,
                            ..work(NEW, "AV")
                        };
                        self.set.set_work(key, facts);
                    }
                }
            }
        }
    }

    fn announcement(&self) -> Option<String> {
        let mut conditions = self.set.status().conditions.into_iter();
        Some(conditions.find(|it| it.kind == "RemovalPending")?.message)
    }
}

fn fleet() -> Fleet {
    Fleet::new(RemovalRules::default())
}

fn undecided(clusters: &[&str]) -> Arc<PlacementFacts> {
    Arc::new(PlacementFacts {
        is_decided: false,
        ..PlacementFacts::clone(&selects(clusters))
    })
}

#[test]
fn a_deselection_counts_once_it_has_settled() {
    let mut fleet = fleet();
    fleet.select(&ALL[1..]);
    assert_eq!(fleet.wait(4), NONE);
    fleet.select(&ALL);
    assert_eq!(fleet.wait(60), NONE);
    fleet.select(&ALL[1..]);
    assert_eq!(fleet.wait(4), NONE);
    assert_eq!(fleet.wait(1), ["c1 ClusterDeselected"]);
}

#[test]
fn a_count_that_is_ahead_of_the_decisions_makes_it_settle_longer() {
    let mut fleet = fleet();
    let facts = PlacementFacts {
        selected: 6,
        ..PlacementFacts::clone(&selects(&ALL[1..]))
    };
    fleet.set.set_placement("p", Some(Arc::new(facts)));
    assert_eq!(fleet.wait(19), NONE);
    assert_eq!(fleet.wait(1), ["c1 ClusterDeselected"]);
}

#[test]
fn a_placement_that_is_missing_undecided_or_misspelt_deletes_nothing() {
    let mut fleet = fleet();
    for facts in [None, Some(undecided(&[])), Some(undecided(&ALL[1..]))] {
        fleet.set.set_placement("p", facts);
        assert_eq!(fleet.wait(100_000), NONE);
    }
    fleet.set.set_template(template(2, NEW, &["typo"]));
    assert_eq!(fleet.wait(100_000), NONE);
    assert_eq!(
        fleet.set.status().message,
        "placement typo does not exist; the works in 6 clusters stay until placement typo has decisions"
    );
    fleet.set.set_template(template(3, NEW, &["p"]));
    fleet.select(&ALL);
    assert_eq!(actions(&mut fleet.set), NONE);
    assert_eq!(fleet.set.status().summary.available, 6);
}

#[test]
fn one_undecided_placement_holds_back_what_another_deselects() {
    let mut fleet = fleet();
    fleet.set.set_template(template(2, NEW, &["p", "q"]));
    fleet.select(&ALL[1..]);
    assert_eq!(fleet.wait(1000), NONE);
    fleet.set.set_placement("q", Some(selects(&[])));
    assert_eq!(fleet.wait(4), NONE);
    assert_eq!(fleet.wait(1), ["c1 ClusterDeselected"]);
}

#[test]
fn a_cluster_that_changes_placement_keeps_its_work_and_its_template_until_its_turn() {
    let mut set = ReplicaSet::new("default", "web");
    set.set_policy(super::basics::stopped("not its turn"));
    set.set_template(template(2, NEW, &["q"]));
    set.set_work(key("c1"), work(OLD, "AV"));
    set.set_placement("q", Some(selects(&["c1"])));
    let adoption = WorkAction::Patch {
        key: key("c1"),
        placement: "q".to_owned(),
        template: false,
    };
    assert_eq!(set.take_actions(9), [adoption]);
}

#[test]
fn a_placement_whose_work_was_adopted_gets_another_and_a_duplicate_goes_last() {
    let mut fleet = fleet();
    fleet.set.set_template(template(2, NEW, &["p", "q"]));
    fleet.select(&ALL[1..]);
    fleet.set.set_placement("q", Some(selects(&["c1"])));
    assert_eq!(fleet.wait(60), NONE);
    assert_eq!(fleet.set.work(&key("c1")).unwrap().placement, "q");

    fleet.select(&ALL);
    let [WorkAction::Create { key: second, .. }] = &fleet.set.take_actions(9)[..] else {
        panic!("expected one new work");
    };
    assert_ne!(*second, key("c1"));
    fleet.set.set_work(second.clone(), work(NEW, ""));
    fleet.set.set_placement("q", Some(selects(&[])));
    assert_eq!(fleet.wait(60), NONE, "the new work owns nothing yet");
    fleet.set.set_work(second.clone(), work(NEW, "A"));
    assert_eq!(fleet.wait(0), ["c1 WorkReplaced"]);
    assert!(fleet.set.has_live_work(second));
}

#[test]
fn only_a_removal_from_three_clusters_and_more_than_half_is_announced() {
    let rules = RemovalRules::default();
    for (clusters, out_of, expected) in [(2, 2, false), (3, 3, true), (3, 6, false), (3, 5, true)] {
        assert_eq!(rules.is_mass_removal(clusters, out_of), expected);
    }
    let mut fleet = fleet();
    fleet.select(&ALL[3..]);
    assert_eq!(fleet.wait(5).len(), 3);
    fleet.select(&[]);
    assert_eq!(fleet.wait(5), NONE);
    assert_eq!(
        fleet.announcement().unwrap(),
        "the set will be removed from 3 of 3 clusters, first c4, because they are no longer \
         selected, and it has left 3 clusters within an hour: this happens at \
         1970-01-12T13:56:50Z, or once it is approved with muster rollout approve web -n default --removal"
    );
    assert_eq!(fleet.wait(599), NONE);
    assert_eq!(fleet.wait(1).len(), 3);
    assert_eq!(fleet.announcement(), None);
}

#[test]
fn labels_that_go_one_by_one_or_clusters_that_come_instead_do_not_evade_the_brake() {
    let mut fleet = fleet();
    let others = ["d1", "d2", "d3", "d4", "d5", "d6", "d7"];
    for gone in 1..=ALL.len() {
        fleet.select(&[&ALL[gone..], &others].concat());
        assert_eq!(fleet.wait(3), NONE);
    }
    assert_eq!(fleet.wait(60), NONE);
    assert!(
        fleet
            .announcement()
            .unwrap()
            .contains("from 6 of 6 clusters")
    );
}

#[test]
fn a_mass_removal_can_be_undone_cluster_by_cluster() {
    let mut fleet = fleet();
    fleet.select(&[]);
    for back in 1..=ALL.len() {
        assert_eq!(fleet.wait(30), NONE);
        assert!(fleet.announcement().is_some());
        fleet.select(&ALL[..back]);
    }
    assert_eq!(fleet.wait(100_000), NONE);
    assert_eq!(fleet.announcement(), None);
}

#[test]
fn an_approval_counts_only_for_the_removal_that_was_announced() {
    let rules = RemovalRules {
        needs_approval: true,
        ..RemovalRules::default()
    };
    let mut fleet = Fleet::new(rules);
    fleet.select(&[]);
    assert_eq!(fleet.wait(5), NONE);
    let announced = fleet.now;
    assert_eq!(fleet.wait(100_000), NONE);
    fleet.set.set_removal_rules(rules, Some(announced));
    assert_eq!(fleet.wait(0).len(), 6);
    fleet.select(&ALL);
    fleet.wait(0);
    fleet.select(&[]);
    assert_eq!(fleet.wait(100_000), NONE);
}

#[test]
fn a_new_hub_continues_the_wait() {
    let mut fleet = fleet();
    fleet.select(&ALL[1..]);
    fleet
        .set
        .resume_removal(fleet.now - Duration::from_secs(500), "WaitingForDelay");
    assert_eq!(fleet.wait(99), NONE);
    assert_eq!(fleet.wait(1), ["c1 ClusterDeselected"]);
}

#[test]
fn deleting_the_set_never_waits_but_deleting_its_namespace_does() {
    let mut fleet = fleet();
    fleet.set.set_placement("p", None);
    fleet.set.set_deletion(Some(RemovalCause::NamespaceDeleted));
    assert_eq!(fleet.wait(599), NONE);
    assert!(
        fleet
            .announcement()
            .unwrap()
            .contains("its namespace is being deleted")
    );
    assert_eq!(fleet.wait(1)[5], "c6 NamespaceDeleted");

    let mut fleet = self::fleet();
    fleet.select(&[]);
    assert_eq!(fleet.wait(60), NONE);
    fleet.set.set_deletion(Some(RemovalCause::SetDeleted));
    assert_eq!(fleet.wait(0)[5], "c6 SetDeleted");
    assert!(!fleet.set.has_unwanted_works());
}

#[test]
fn a_set_that_takes_the_place_of_a_deleted_one_keeps_the_remaining_works() {
    let mut fleet = fleet();
    fleet.set.set_deletion(Some(RemovalCause::SetDeleted));
    assert_eq!(fleet.set.take_actions(1).len(), 1);
    fleet.set.set_deletion(None);
    assert_eq!(fleet.wait(100_000), NONE);
}

#[test]
fn constant_deselections_do_not_hold_back_the_earlier_ones() {
    let mut fleet = fleet();
    let mut deleted = Vec::new();
    for round in 0..31 {
        fleet.select(&ALL[1 + round % 2..]);
        deleted.extend(fleet.wait(2));
    }
    assert_eq!(deleted, ["c1 ClusterDeselected"]);
}

/// Returns the names of a large fleet, and a set in all its clusters that waits for approvals.
fn large_fleet(size: usize) -> (Vec<String>, Fleet) {
    let names: Vec<_> = (0..size).map(|n| format!("d{n}")).collect();
    let mut fleet = Fleet::new(RemovalRules::IMMEDIATE);
    fleet.keep(&names);
    fleet.wait(0);
    let rules = RemovalRules {
        needs_approval: true,
        ..RemovalRules::default()
    };
    fleet.set.set_removal_rules(rules, None);
    (names, fleet)
}

#[test]
fn a_slow_loop_and_a_slow_hub_meet_the_brake_before_any_work_goes() {
    // The size of the fleet, the clusters of each step, and the seconds between two.
    for (size, step, seconds) in [(100, 1, 2), (1000, 100, 25)] {
        let (names, mut fleet) = large_fleet(size);
        for gone in (step..=size).step_by(step) {
            fleet.keep(&names[gone..]);
            assert_eq!(fleet.wait(seconds), NONE, "after {gone} of {size}");
        }
        assert_eq!(fleet.wait(100_000), NONE);
        let expected = format!("from {size} of {size} clusters");
        assert!(fleet.announcement().unwrap().contains(&expected));
    }
}

#[test]
fn a_large_removal_that_is_no_mass_removal_goes_after_a_minute() {
    let (names, mut fleet) = large_fleet(100);
    fleet.keep(&names[10..]);
    assert_eq!(fleet.wait(59), NONE);
    assert_eq!(fleet.wait(1).len(), 10);
}

#[test]
fn removals_add_up_for_an_hour_and_across_restarts() {
    for (seconds, expected) in [(600, 3), (2000, 6)] {
        let (names, mut fleet) = large_fleet(7);
        let mut deleted = 0;
        for gone in 1..=6 {
            fleet.keep(&names[gone..]);
            deleted += fleet.wait(seconds).len();
            let stored = serde_json::from_value(fleet.set.peaks().patch()).unwrap();
            fleet.set.resume_peaks(Peaks::read(Some(&stored)));
            if fleet.announcement().is_some() {
                break;
            }
        }
        assert_eq!(deleted, expected, "one every {seconds} s");
    }
}

#[test]
fn after_an_approval_removals_count_against_the_new_size() {
    let (names, mut fleet) = large_fleet(20);
    fleet.keep(&names[12..]);
    assert_eq!(fleet.wait(5), NONE);
    let rules = fleet.set.removal.rules;
    fleet.set.set_removal_rules(rules, Some(fleet.now));
    assert_eq!(fleet.wait(1).len(), 12);
    fleet.keep(&names[13..]);
    assert_eq!(fleet.wait(5), ["d12 ClusterDeselected"]);
}

fn protected(generation: i64) -> Template {
    let mut protected = template(generation, NEW, &["p"]);
    let label = PROTECT_DATA_LABEL;
    protected.labels.insert(label.to_owned(), "true".to_owned());
    protected
}

proptest! {
    #[test]
    fn a_protected_set_leaves_all_its_former_clusters_only_when_approved(
        former in 2..=4_usize,
        new in 1..=5_usize,
        restarts_after in prop::option::of(0..10_i64),
        ends_protection: bool,
    ) {
        let names = |prefix, count| (0..count).map(|it| format!("{prefix}{it}")).collect::<Vec<_>>();
        let mut fleet = Fleet::new(RemovalRules::IMMEDIATE);
        fleet.set.set_template(protected(2));
        fleet.keep(&names("prod", former));
        fleet.wait(0);
        fleet.set.set_removal_rules(RemovalRules::default(), None);
        if ends_protection {
            fleet.set.set_template(template(3, NEW, &["p"]));
        }
        fleet.keep(&names("test", new));
        if let Some(seconds) = restarts_after {
            prop_assert_eq!(fleet.wait(seconds), NONE);
            let (old, status) = (fleet.set.clone(), fleet.set.status());
            fleet.set = ReplicaSet::new("default", "web");
            fleet.set.set_removal_rules(RemovalRules::default(), None);
            fleet.set.set_template(old.template.clone().unwrap());
            fleet.keep(&names("test", new));
            for (key, work) in old.all_works() {
                fleet.set.set_work(key, work.clone());
            }
            if let Some(announced) = status.conditions.iter().find(|it| it.kind == "RemovalPending") {
                fleet.set.resume_removal(fleet.now, announced.reason);
            }
        }
        prop_assert_eq!(fleet.wait(100_000), NONE);
        fleet.set.set_removal_rules(RemovalRules::default(), Some(fleet.now));
        prop_assert_eq!(fleet.wait(0).len(), former);
    }
}

#[test]
fn a_set_stays_in_a_cluster_until_its_successor_has_arrived() {
    let mut successor = ReplicaSet::new("default", "shop");
    successor.set_template(template(1, NEW, &["p"]));
    assert_eq!(successor.expected_clusters(), Some([].into()));
    successor.set_placement("p", Some(undecided(&[])));
    assert_eq!(successor.expected_clusters(), None);
    successor.set_placement("p", Some(selects(&ALL[..4])));
    successor.set_work(key("c1"), work(NEW, "AV"));
    successor.set_work(key("c2"), work(NEW, ""));
    successor.set_work(key("c3"), work(OLD, "AV"));

    let mut fleet = fleet();
    fleet.set.set_successors(None);
    fleet.set.set_deletion(Some(RemovalCause::SetDeleted));
    assert_eq!(fleet.wait(60), NONE);
    assert!(fleet.set.needs_successors());
    fleet.set.set_successors(Some(vec![Successor {
        set: "default/shop".to_owned(),
        object: "Service a/b".to_owned(),
        clusters: successor.expected_clusters(),
    }]));
    let deleted = fleet.wait(60);
    assert_eq!(deleted, ["c1 SetDeleted", "c5 SetDeleted", "c6 SetDeleted"]);
    let message = fleet.set.status().message;
    assert!(
        message.contains("c2 waits for set default/shop"),
        "{message}"
    );
    fleet.set.set_successors(Some(Vec::new()));
    assert_eq!(fleet.wait(0).len(), 3);
}

#[test]
fn a_work_has_a_consent_only_while_its_set_gives_that() {
    let listed = Listed {
        change: Change::Pruning,
        objects: ["PersistentVolumeClaim a/b".to_owned()].into(),
        kept: Vec::new(),
    };
    let listed = ["c1", "c2"].map(|it| (it.to_owned(), listed.clone()));
    let text = SetConsent::annotation(1, Timestamp::UNIX_EPOCH, listed.into()).unwrap();
    let mut fleet = fleet();
    fleet.set.set_policy(Policy {
        consent: Some(serde_json::from_str(&text).unwrap()),
        ..Policy::default()
    });
    fleet.set.set_pause(Pause {
        all: true,
        ..Pause::default()
    });
    let give = |set: &mut ReplicaSet, cluster: &str, hash, has_consent| {
        let key = set.work_keys().find(|it| &*it.cluster == cluster).unwrap();
        let work = WorkFacts {
            spec_hash: hash,
            has_consent,
            ..set.work(&key).unwrap().clone()
        };
        set.set_work(key, work);
    };
    for (cluster, hash) in [("c1", NEW), ("c2", OLD), ("c3", NEW)] {
        give(&mut fleet.set, cluster, hash, true);
    }
    let ended = |set: &mut ReplicaSet| {
        let all = set.take_actions(usize::MAX).into_iter();
        let all = all.filter(|it| matches!(it, WorkAction::EndConsent { .. }));
        all.map(|it| it.key().cluster.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(ended(&mut fleet.set), ["c2", "c3"]);
    give(&mut fleet.set, "c2", OLD, false);
    give(&mut fleet.set, "c3", NEW, false);
    fleet.set.set_policy(Policy::default());
    assert_eq!(ended(&mut fleet.set), ["c1"]);
}

#[test]
fn a_protected_set_of_any_size_needs_the_approval_to_leave_its_last_cluster() {
    let causes = [
        RemovalCause::NamespaceDeleted,
        RemovalCause::DefinitionDeleted,
    ];
    for deletion in causes.map(Some).into_iter().chain([None]) {
        let mut fleet = Fleet::new(RemovalRules::IMMEDIATE);
        fleet.set.set_template(protected(2));
        fleet.select(&ALL[..2]);
        fleet.wait(0);
        fleet.set.set_removal_rules(RemovalRules::default(), None);
        fleet.select(&ALL[..1]);
        assert_eq!(fleet.wait(5), ["c2 ClusterDeselected"]);

        assert!(fleet.set.is_widespread());
        match deletion {
            None => fleet.select(&[]),
            cause => fleet.set.set_deletion(cause),
        }
        assert_eq!(fleet.wait(100_000), NONE);
        let announcement = fleet.announcement().unwrap();
        assert!(announcement.contains("happens once it is approved"));
        let approval = Some(fleet.now);
        fleet
            .set
            .set_removal_rules(RemovalRules::default(), approval);
        assert_eq!(fleet.wait(0).len(), 1);
    }
}

proptest! {
    /// Whatever placements do, a cluster loses its last work only after all placements have been
    /// decided and have left it out for the whole settling time.
    #[test]
    fn no_cluster_is_emptied_without_a_settled_deselection(
        history in prop::collection::vec((0_u8..6, 0_usize..64, 0_i64..8), 1..40)
    ) {
        let mut fleet = Fleet::new(RemovalRules { delay: Duration::from_secs(9), ..RemovalRules::default() });
        fleet.set.set_template(template(2, NEW, &["p", "q"]));
        let mut known = [Some(63), None];
        let mut wanted_until = [fleet.now; 6];
        for (step, mask, seconds) in history {
            let chosen = (0..6).filter(|n| mask >> n & 1 == 1).map(|n| ALL[n]);
            let chosen: Vec<_> = chosen.collect();
            let which = usize::from(step % 2);
            known[which] = (step < 4).then_some(mask);
            let facts = match step {
                0..4 => Some(selects(&chosen)),
                _ => (mask % 2 == 0).then(|| undecided(&chosen)),
            };
            fleet.set.set_placement(["p", "q"][which], facts);
            let had: Vec<_> = fleet.set.presence().keys().cloned().collect();
            fleet.wait(seconds);
            let has = fleet.set.presence();
            for (n, cluster) in ALL.into_iter().enumerate() {
                if known.iter().any(|mask| mask.is_none_or(|mask| mask >> n & 1 == 1)) {
                    wanted_until[n] = fleet.now;
                }
                if had.contains(&cluster.into()) && !has.contains_key(cluster) {
                    prop_assert!(fleet.now.duration_since(wanted_until[n]).as_secs() >= 5);
                }
            }
        }
    }
}
