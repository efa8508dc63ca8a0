//! Growing waves, and stages that have a number of clusters.

use serde_json::{Value, json};

use super::hub::{Groups, Hub, NEW, OLD};
use crate::release::State;
use crate::replicaset::Choices;

const TWELVE: &Groups<'_> = &[(
    "",
    "0",
    &["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"],
)];

fn growing(strategy: Value) -> Hub {
    Hub::new(strategy, &json!({"growingWaves": true}), TWELVE)
}

/// Returns a set with the stages `one` and `quarter`, and an approval after the first.
fn sized() -> Hub {
    let options = json!({"gates": [{"type": "Manual", "before": "quarter"}],
        "sizedStages": [{"name": "one", "clusters": 1}, {"name": "quarter", "clusters": "25%"}]});
    Hub::with_old(
        Choices::SAFE,
        json!({"type": "ProgressivePerGroup"}),
        &options,
        TWELVE,
    )
}

#[test]
fn an_update_goes_to_one_cluster_then_to_a_tenth_and_then_to_the_rest() {
    let options = json!({"growingWaves": true});
    let mut first = Hub::empty(Choices::SAFE, json!({"type": "All"}), options, TWELVE);
    assert_eq!(first.write().split(' ').count(), 12);

    let mut hub = growing(json!({"type": "All"}));
    assert_eq!(hub.succeed(), "a");
    assert_eq!(hub.write(), "b c");
    hub.report("b", "AVp");
    hub.restart();
    assert_eq!(hub.write(), "");
    hub.report("c", "AVp");
    assert_eq!(hub.succeed(), "d e f g h i j k l");
    assert_eq!(hub.state(), State::Complete);
    hub.undo(None);
    assert_eq!(hub.write().split(' ').count(), 12);
}

#[test]
fn a_bad_update_stops_at_one_cluster() {
    let mut hub = growing(json!({"type": "All"}));
    assert_eq!(hub.write(), "a");
    hub.report("a", "APD");
    assert_eq!(hub.write(), "a");
    assert_eq!((hub.state(), hub.image("a")), (State::Failed, OLD));
}

#[test]
fn another_cluster_takes_the_place_of_one_that_gives_no_evidence() {
    let mut hub = growing(json!({"type": "All", "all": {"maxFailures": 1}}));
    hub.set_offline("a");
    assert_eq!(hub.write(), "b");
    hub.wait(10);
    hub.report("b", "APD");
    assert_eq!(hub.succeed(), "b c");
    assert_eq!([hub.image("b"), hub.image("c")], [OLD, NEW]);
}

#[test]
fn a_sized_stage_takes_clusters_that_can_take_the_change() {
    let mut hub = sized();
    hub.set_offline("a d");
    hub.pause("b");
    hub.roll_out(NEW);
    assert_eq!(hub.succeed(), "c");
    assert_eq!(hub.write(), "");
    hub.set_offline("a e");
    hub.approve("quarter");
    assert_eq!(hub.succeed(), "d f g");
    assert_eq!(hub.succeed(), "h i j k l");
}

#[test]
fn a_sized_stage_lets_no_further_cluster_past_its_gate() {
    let mut hub = sized();
    hub.set_offline("a");
    hub.roll_out(NEW);
    assert_eq!(hub.succeed(), "b");
    for offline in ["", "b", "a b", ""] {
        hub.set_offline(offline);
        assert_eq!(hub.write(), "");
        hub.restart();
        assert_eq!(hub.write(), "");
    }
    hub.abort(true);
    assert_eq!(hub.write(), "b");
    assert_eq!(hub.image("b"), OLD);
}
