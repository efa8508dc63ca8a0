//! Failures after the record of a set was lost, or has come from an earlier hub.

use serde_json::{Value, json};

use super::hub::{Groups, Hub, NEW, NEWER, OLD};
use crate::release::{RELEASE_ANNOTATION, State};
use crate::replicaset::Choices;
use crate::replicaset::tests::basics::key;

const GROUPS: &Groups<'_> = &[("canary", "0", &["a"]), ("prod", "1", &["b", "c"])];

/// Returns a set whose new image has got to prod, and has no result there.
fn hanging(max_failures: u32) -> Hub {
    let strategy = json!({"type": "ProgressivePerGroup",
        "progressivePerGroup": {"maxFailures": max_failures}});
    let mut hub = Hub::new(strategy, &json!({}), GROUPS);
    assert_eq!([hub.succeed(), hub.write()], ["a", "b c"]);
    hub.report("b c", "AP");
    hub
}

fn images(hub: &Hub) -> [u8; 3] {
    ["a", "b", "c"].map(|it| hub.image(it))
}

#[test]
fn a_tolerated_failure_goes_back_alone_after_the_record_was_lost() {
    let mut hub = hanging(1);
    hub.annotate(RELEASE_ANNOTATION, None);
    assert_eq!(hub.write(), "");
    hub.restart();
    hub.wait(1);
    hub.report("b", "APD");
    assert_eq!(hub.write(), "b");
    assert_eq!(
        (images(&hub), hub.state()),
        ([NEW, OLD, NEW], State::Rolling)
    );
}

#[test]
fn a_replaced_release_is_judged_after_the_record_was_lost() {
    let mut hub = hanging(0);
    hub.wait(300);
    hub.roll_out(NEWER);
    assert_eq!(hub.write(), "a");
    hub.annotate(RELEASE_ANNOTATION, None);
    assert_eq!(hub.write(), "");
    hub.wait(301);
    hub.write();
    assert_eq!(hub.releases().get(2).unwrap().state, State::Failed);
    assert_eq!(images(&hub), [NEWER, OLD, OLD]);
}

#[test]
fn an_upgrade_moves_no_cluster_whose_failure_was_tolerated() {
    let mut hub = hanging(1);
    hub.is_down = true;
    hub.wait(1);
    hub.report("b", "APD");
    let mut former: Value = serde_json::from_str(&hub.releases().to_string()).unwrap();
    let fields = former.as_object_mut().unwrap();
    fields.retain(|key, _| !["log", "stages"].contains(&key.as_str()));
    hub.annotate(RELEASE_ANNOTATION, Some(former.to_string()));
    for _ in 0..2 {
        hub.restart();
        assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
        assert!(hub.releases().is_inherited);
    }
}

#[test]
fn a_higher_number_on_a_work_raises_only_that_of_the_next_release() {
    let mut hub = Hub::with_old(Choices::SAFE, json!({"type": "All"}), &json!({}), GROUPS);
    hub.edit(&key("c"), |it| it.mark.release = 7);
    for _ in 0..2 {
        hub.write();
        let shown = hub.set().status().releases[0];
        assert_eq!((shown.release, shown.clusters), (1, 3));
        assert_eq!(hub.api.listed()[0].number, 1);
        hub.restart();
    }
    hub.roll_out(NEW);
    hub.finish();
    let numbers: Vec<_> = hub.releases().all().map(|it| it.number).collect();
    assert_eq!((numbers, images(&hub)), (vec![8, 1], [NEW; 3]));
}
