//! Deadlines and rollbacks while a placement cannot roll out, or an agent's clock is wrong.

use std::rc::Rc;

use jiff::SignedDuration;
use serde_json::json;

use super::hub::{Groups, Hub, OLD};
use crate::release::State;
use crate::replicaset::Choices;
use crate::replicaset::tests::basics::{in_groups, key};

const GROUPS: &Groups<'_> = &[("canary", "0", &["a"]), ("prod", "1", &["b", "c"])];

/// Each keeps the placement from rolling out.
const MISTAKES: [fn(&mut Hub); 3] = [invalid_strategy, misnamed_gate, invalid_group_index];

fn invalid_strategy(hub: &mut Hub) {
    let strategy = json!({"type": "Progressive", "progressive": {"maxConcurrency": 0}});
    hub.change(|it| it.strategy = Rc::new(strategy));
}

fn misnamed_gate(hub: &mut Hub) {
    hub.set_option("gates", json!([{"type": "Manual", "before": "prd"}]));
}

fn invalid_group_index(hub: &mut Hub) {
    let groups: &Groups<'_> = &[("canary", "x", &["a"]), ("prod", "1", &["b", "c"])];
    hub.place(in_groups(groups));
}

/// Returns a set whose new image has got to prod, and has no result there.
fn hanging() -> Hub {
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &json!({}), GROUPS);
    assert_eq!([hub.succeed(), hub.write()], ["a", "b c"]);
    hub.report("b c", "AP");
    hub
}

#[test]
fn a_placement_that_cannot_roll_out_stops_no_deadline_and_no_rollback() {
    for (number, mistake) in MISTAKES.into_iter().enumerate() {
        let mut hub = hanging();
        mistake(&mut hub);
        assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
        hub.wait(601);
        hub.finish();
        let images = ["a", "b", "c"].map(|it| hub.image(it));
        assert_eq!((images, hub.state()), ([OLD; 3], State::Failed), "{number}");
    }
}

#[test]
fn a_first_release_does_not_recover_because_its_placement_cannot_roll_out() {
    let strategy = json!({"type": "ProgressivePerGroup"});
    let mut hub = Hub::empty(Choices::SAFE, strategy, json!({}), GROUPS);
    let started = hub.write();
    hub.report(&started, "AP");
    invalid_strategy(&mut hub);
    hub.wait(601);
    assert_eq!(hub.state(), State::Failed);
}

#[test]
fn a_new_plan_keeps_the_deadline_of_an_agent_whose_clock_is_ahead() {
    let mut hub = hanging();
    for cluster in ["b", "c"] {
        hub.edit(&key(cluster), |facts| {
            let progressing = facts.conditions.progressing.as_mut().unwrap();
            progressing.transition += SignedDuration::from_hours(2);
        });
    }
    hub.wait(300);
    hub.set_option("rollbackOrder", "AtOnce".into());
    assert_eq!(hub.state(), State::Rolling);
    hub.wait(301);
    assert_eq!(hub.state(), State::Failed);
}
