//! A takeover that fails before its set has a stable release.

use muster_contract::annotations::UNDO_TAKEOVER_LABEL;
use serde_json::json;

use super::hub::{Hub, NEW, OLD};
use crate::release::State;
use crate::replicaset::tests::basics::key;
use crate::replicaset::{Choices, Verdict};

const GROUPS: [(&str, &str, &[&str]); 1] = [("all", "0", &["a1", "a2"])];

/// Returns a set whose first release has failed in one of its two clusters.
fn failed(takes_over: bool) -> Hub {
    let options = json!({"onFailure": "Rollback", "takeOver": takes_over});
    let mut hub = Hub::empty(Choices::SAFE, json!({"type": "All"}), options, &GROUPS);
    assert_eq!(hub.write(), "a1 a2");
    hub.report("a1", "APD");
    hub.report("a2", "AVp");
    hub.write();
    hub.wait(3600);
    assert_eq!(hub.write(), "");
    assert_eq!(hub.state(), State::Failed);
    hub
}

fn labelled(hub: &Hub) -> [bool; 2] {
    ["a1", "a2"].map(|it| hub.work(it).labels.contains_key(UNDO_TAKEOVER_LABEL))
}

#[test]
fn only_a_first_release_without_a_takeover_goes_on_when_its_clusters_recover() {
    for takes_over in [false, true] {
        let mut hub = failed(takes_over);
        assert_eq!(labelled(&hub), [takes_over; 2]);
        hub.report("a1", "AVp");
        hub.write();
        assert_eq!(hub.state() == State::Failed, takes_over);
        assert_eq!(labelled(&hub), [takes_over; 2]);
    }
}

#[test]
fn a_takeover_is_undone_if_a_release_without_one_has_replaced_it_and_fails() {
    for takes_over in [false, true] {
        let options = json!({"onFailure": "Rollback", "takeOver": takes_over});
        let mut hub = Hub::empty(Choices::SAFE, json!({"type": "All"}), options, &GROUPS);
        assert_eq!(hub.write(), "a1 a2");
        hub.set_option("takeOver", json!(null));
        hub.roll_out(NEW);
        hub.write();
        hub.restart();
        hub.write();
        hub.report("a1 a2", "APD");
        hub.write();
        hub.wait(3600);
        hub.write();
        assert_eq!(hub.state(), State::Failed);
        assert_eq!(labelled(&hub), [takes_over; 2]);
        if takes_over {
            let text = "the takeover is undone in 0 of 2 clusters; apply a fix with --take-over";
            hub.shows("Progressing", "RolloutFailed", text);
        }
    }
}

#[test]
fn the_status_counts_the_clusters_that_have_undone_the_takeover() {
    let mut hub = failed(true);
    hub.edit(&key("a1"), |it| {
        it.conditions.is_takeover_undone = Some(true);
    });
    let text = "the takeover is undone in 1 of 2 clusters; apply a fix with --take-over, or run \
                muster rollout retry web";
    hub.shows("Progressing", "RolloutFailed", text);
    // The other agent never reports.
    hub.wait(30);
    hub.write();
    assert_eq!(hub.set().verdict(), Verdict::Stopped { is_final: true });
}

#[test]
fn a_fix_or_a_retry_takes_the_objects_over_again() {
    let mut hub = failed(true);
    hub.roll_out(NEW);
    hub.write();
    for (cluster, is_labelled) in ["a1", "a2"].into_iter().zip(labelled(&hub)) {
        assert_eq!(is_labelled, hub.image(cluster) == OLD);
    }
    assert!(labelled(&hub).contains(&false));

    let mut hub = failed(true);
    hub.report("a1 a2", "a");
    // The deadline of the first try has long passed.
    hub.wait(3600);
    hub.retry();
    assert_ne!(hub.write(), "");
    assert_eq!(hub.state(), State::Rolling);
    assert!(labelled(&hub).contains(&false));
}
