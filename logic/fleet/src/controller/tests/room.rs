//! Sets whose works do not fit into the hub's store.

use muster_api::blockers::BlockerReason;
use serde_json::json;

use super::hub::{Groups, Hub, NEW, OLD};
use crate::controller::{RoomReview, Surroundings};
use crate::release::State;
use crate::replicaset::tests::basics::in_groups;
use crate::replicaset::{Choices, PlacementFacts, Verdict};
use crate::room::{Need, Shortage};

const GROUPS: &Groups<'_> = &[("canary", "0", &["a"]), ("prod", "1", &["b", "c"])];
const MORE: &Groups<'_> = &[("canary", "0", &["a", "d"]), ("prod", "1", &["b", "c"])];
const SHORTAGE: Shortage = Shortage {
    needed: (4 << 20) + 1,
    free: (3 << 20) + 1,
    limit: 16 << 20,
};

/// Asks a store that has room for so many works.
fn review(hub: &mut Hub, works: usize) -> RoomReview {
    let around = Surroundings {
        now: hub.now,
        returned: hub.returned,
        values: &hub.values,
    };
    (hub.controller).review_room(around, |need| (need.works > works).then_some(SHORTAGE))
}

fn new_set() -> Hub {
    let strategy = json!({"type": "ProgressivePerGroup"});
    Hub::empty(Choices::SAFE, strategy, json!({}), GROUPS)
}

fn finish(hub: &mut Hub) {
    while !hub.succeed().is_empty() {
        hub.wait(100);
    }
}

/// Returns a running set that has gained a canary for which there is no room.
fn crowded() -> Hub {
    let strategy = json!({"type": "ProgressivePerGroup"});
    let mut hub = Hub::with_old(Choices::SAFE, strategy, &json!({}), GROUPS);
    assert!(!review(&mut hub, 0).is_short);
    hub.set_region("d", 1);
    hub.place(in_groups(MORE));
    assert!(review(&mut hub, 0).is_short);
    assert_eq!(hub.write(), "");
    hub
}

#[test]
fn no_cluster_gets_a_set_until_all_fit() {
    let mut hub = new_set();
    let refused = review(&mut hub, 2);
    assert!(refused.is_short && refused.promised == Need::default());
    assert_eq!(hub.write(), "");
    let status = hub.controller.status();
    let text = "nothing is written: the hub has no room for 3 clusters: the works that it has yet \
                to write need 5 MiB, and 3 of 16 MiB are free, so raise hub.max_objects_mib";
    assert!(status.message.contains(text), "{}", status.message);
    assert_eq!(status.verdict, Verdict::Invalid);
    assert!(!review(&mut hub, 2).has_changed);

    assert_eq!(review(&mut hub, 3).promised.works, 3);
    assert_eq!(hub.succeed(), "a");
    // The later stages keep their room, whatever else has come since.
    let later = review(&mut hub, 0);
    assert_eq!((later.is_short, later.promised.works), (false, 2));
    hub.wait(100);
    assert_eq!(hub.write(), "b c");
    let statuses = review(&mut hub, 0).promised;
    assert!(statuses.works == 0 && statuses != Need::default());
    hub.report("b c", "AVp");
    assert_eq!(review(&mut hub, 0).promised, Need::default());
}

#[test]
fn a_new_set_counts_the_clusters_whose_decisions_have_yet_to_arrive() {
    let mut hub = new_set();
    let known = (*in_groups(GROUPS)).clone();
    let half_decided = PlacementFacts {
        is_decided: false,
        ..known.clone()
    };
    hub.place(half_decided.into());
    assert!(!review(&mut hub, 3).is_short);
    assert_eq!(hub.write(), "");
    let counted = PlacementFacts {
        selected: 4,
        ..known
    };
    hub.place(counted.into());
    assert!(review(&mut hub, 3).is_short);
    assert_eq!(hub.write(), "");
}

#[test]
fn a_cluster_that_does_not_fit_holds_up_no_fix_and_follows_when_there_is_room() {
    let mut hub = crowded();
    let blockers = hub.controller.status().blockers;
    let blocker = BlockerReason::NoRoom.find_in(&blockers).unwrap();
    assert_eq!((blocker.name.as_str(), blocker.count), ("d", Some(1)));

    hub.roll_out(NEW);
    assert!(review(&mut hub, 0).is_short);
    finish(&mut hub);
    assert_eq!(["a", "b", "c"].map(|it| hub.image(it)), [NEW; 3]);
    assert!(hub.content("d").is_none());
    assert_eq!(hub.state(), State::Complete);

    assert!(!review(&mut hub, 1).is_short);
    finish(&mut hub);
    assert_eq!(hub.image("d"), NEW);
}

#[test]
fn a_cluster_that_does_not_fit_holds_up_no_deadline_and_no_rollback() {
    let mut hub = crowded();
    hub.roll_out(NEW);
    assert_eq!(hub.write(), "a");
    hub.report("a", "AP");
    hub.wait(601);
    assert!(review(&mut hub, 0).is_short);
    finish(&mut hub);
    assert_eq!((hub.image("a"), hub.state()), (OLD, State::Failed));
    assert!(hub.content("d").is_none());
}
