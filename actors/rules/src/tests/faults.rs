//! Connection and permission faults, on a paused clock.

use std::time::Duration;

use muster_api::rules::WatchRuleStatus;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::cluster::{HISTORY, MAPS_OF_A, Options, RulesFixture, item};
use super::{eventually, status_wait};
use muster_informers::{RestartInformers, RestartScope};
use muster_testing::Warnings;
use muster_testing::{Fault, Gate, WatchFault};

const SERVER_ERROR: Fault = Fault::Refused(500, "InternalError", "injected failure");

#[actix::test]
async fn a_silent_connection_is_replaced_within_90_seconds() {
    let world = RulesFixture::with_maps().await;
    let lists = world.gate.asked(MAPS_OF_A, false).len();
    world.gate.break_watches(WatchFault::Silent);
    let before = Instant::now();
    world.write("a", "x", "1", json!({})).await;
    world.expect_events("one", &["CREATE x"]).await;
    assert!(before.elapsed() < Duration::from_secs(90));
    // That list has only metadata, and shows whether the server was restored meanwhile.
    assert_eq!(world.gate.asked(MAPS_OF_A, false).len(), lists + 1);
    world.end().await;
}

/// Covers both a resumed watch and a relist.
#[actix::test]
async fn changes_during_a_disconnect_are_delivered_once() {
    for too_old in [false, true] {
        let world = RulesFixture::with_maps().await;
        for name in ["a", "b", "c"] {
            world.write("a", name, "1", json!({})).await;
        }
        let mut events = vec!["CREATE a", "CREATE b", "CREATE c"];
        world.expect_events("one", &events).await;
        let all_lists = || world.gate.asked(MAPS_OF_A, false).len();
        let lists = all_lists();
        world.gate.refuse(MAPS_OF_A, 503);
        world.gate.break_watches(WatchFault::Cut);
        world.delete("a", "a").await;
        world.write("a", "b", "2", json!({})).await;
        if too_old {
            overflow_history(&world).await;
        }
        sleep(Duration::from_secs(10)).await;
        world.expect_events("one", &events).await;
        world.gate.allow();
        // A list reveals deletions only at its end.
        events.extend(["DELETE a", "UPDATE b"]);
        if too_old {
            events[3..].reverse();
        }
        world.expect_events("one", &events).await;
        sleep(Duration::from_secs(100)).await;
        world.expect_events("one", &events).await;
        // One list has only metadata, and shows that the server has not been restored.
        assert_eq!(all_lists() - lists, 1 + usize::from(too_old));
        world.end().await;
    }
}

/// Overflows the server's watch history with changes in another namespace.
async fn overflow_history(world: &RulesFixture) {
    for value in 0..=HISTORY {
        world
            .write("b", "busy", &value.to_string(), json!({}))
            .await;
    }
}

/// Bookmarks keep the watch resumable after the server has dropped its last change.
#[actix::test]
async fn a_quiet_type_is_listed_once() {
    let world = RulesFixture::with_maps().await;
    world.write("a", "x", "1", json!({})).await;
    world.expect_events("one", &["CREATE x"]).await;
    let lists = world.gate.asked(MAPS_OF_A, false).len();
    let watches = || world.gate.asked(MAPS_OF_A, true);
    for _ in 0..5 {
        let before = watches().len();
        overflow_history(&world).await;
        eventually(|| watches().len(), |now| *now > before).await;
    }
    sleep(Duration::from_secs(1_800)).await;
    world.write("a", "x", "2", json!({})).await;
    world.expect_events("one", &["CREATE x", "UPDATE x"]).await;
    assert_eq!(world.gate.asked(MAPS_OF_A, false).len(), lists);
    let watches = watches();
    // The first, five after the overflows, and one for each 50 s.
    assert!((41..=43).contains(&watches.len()), "{watches:?}");
    assert!(
        watches
            .iter()
            .all(|it| it.contains("allowWatchBookmarks=true"))
    );
    world.end().await;
}

#[actix::test]
async fn a_list_that_fails_half_way_deletes_nothing() {
    let world = RulesFixture::start().await;
    let names: Vec<String> = (0..600).map(|n| format!("n{n:03}")).collect();
    for name in &names {
        world.write("a", name, "1", json!({})).await;
    }
    let events = || world.fake_sinks["one"].events();
    let all_delivered = || eventually(|| events().len(), |events| *events == 600);
    // Covers an initial list, the list after a restart and the relist for a new rule.
    world.gate.fail_next("continue=", SERVER_ERROR);
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    all_delivered().await;
    world.gate.fail_next("continue=", SERVER_ERROR);
    world
        .watches
        .send(RestartInformers {
            scope: RestartScope::Areas,
        })
        .await
        .unwrap();
    sleep(Duration::from_secs(30)).await;
    world.gate.fail_next("continue=", SERVER_ERROR);
    world
        .put("more", "one", json!([item(&["configmaps"])]))
        .await;
    sleep(Duration::from_secs(30)).await;
    assert!(!world.gate.has_faults());
    assert_eq!(events().len(), 600);
    world.delete("a", "n599").await;
    let events = eventually(events, |events| events.len() > 600).await;
    assert_eq!(events[600..], ["DELETE n599"]);
    world.end().await;
}

#[actix::test]
async fn a_status_write_that_times_out_is_retried() {
    let world = RulesFixture::start().await;
    let before = Instant::now();
    world.gate.fail_next("/wrong/status", Fault::Silent);
    world.put("wrong", "one", invalid_items("Near")).await;
    world.reason_is("wrong", "InvalidRule").await;
    assert!(!world.gate.has_faults());
    assert!(before.elapsed() < Duration::from_secs(20));
    world.end().await;
}

/// Returns the items of an invalid rule.
fn invalid_items(operator: &str) -> Value {
    json!([{"resources": ["configmaps"], "labelSelector":
        {"matchExpressions": [{"key": "tier", "operator": operator}]}}])
}

/// This includes edits that do not affect the plan.
#[actix::test]
async fn a_status_follows_each_edit() {
    let world = RulesFixture::start().await;
    world.put("wrong", "one", invalid_items("Near")).await;
    world.reason_is("wrong", "InvalidRule").await;
    let edits = [
        (invalid_items("Nearer"), "Nearer"),
        (json!([item(&["configmaps"])]), "1 watch"),
        (json!([item(&["ConfigMaps"])]), "1 watch"),
    ];
    for (generation, (edit, message)) in (2..).zip(edits) {
        world.put("wrong", "one", edit).await;
        let updated = |status: &WatchRuleStatus| {
            status.observed_generation == Some(generation)
                && status.conditions[0].message.contains(message)
        };
        let status = status_wait(5)
            .until(|| world.status("wrong"), updated)
            .await;
        assert_eq!(status.conditions[0].observed_generation, Some(generation));
    }
    world.end().await;
}

/// Other types are not affected.
#[actix::test]
async fn each_watch_error_has_its_own_reason() {
    let world = RulesFixture::start().await;
    for (code, reason) in [
        (403, "Forbidden"),
        (404, "TypeUnknown"),
        (405, "NotWatchable"),
        (500, "WatchFailed"),
    ] {
        world.gate.refuse("/namespaces/a/secrets", code);
        world
            .put("both", "one", json!([item(&["configmaps", "secrets"])]))
            .await;
        let message = world.reason_is("both", reason).await;
        assert!(message.starts_with("secrets.v1 in a: "), "{message}");
        assert!(message.contains("no watch of /api/v1/"), "{message}");
        let before = Instant::now();
        world.write("a", "x", &code.to_string(), json!({})).await;
        let events = world.fake_sinks["one"].events().len();
        eventually(
            || world.fake_sinks["one"].events().len(),
            |now| *now > events,
        )
        .await;
        assert!(before.elapsed() < Duration::from_secs(5));
        world.gate.allow();
        world.reason_is("both", "Watching").await;
        world.remove("both").await;
        world.expect_watches(&[]).await;
    }
    world.end().await;
}

/// A watch that resumes after one disconnect stays ready.
#[actix::test]
async fn a_persistent_watch_failure_is_reported() {
    let world = RulesFixture::with_maps().await;
    world.gate.break_watches(WatchFault::Cut);
    for _ in 0..20 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(world.status("maps").await.conditions[0].reason, "Watching");
    }
    world.gate.refuse(MAPS_OF_A, 500);
    world.gate.break_watches(WatchFault::Cut);
    let message = world.reason_is("maps", "WatchFailed").await;
    assert!(message.starts_with("configmaps.v1 in a: "), "{message}");
    world.gate.allow();
    world.reason_is("maps", "Watching").await;
    world.end().await;
}

#[actix::test]
async fn a_missing_permission_is_logged_once_and_used_once_granted() {
    let world = RulesFixture::start().await;
    let warnings = Warnings::listen();
    world.gate.refuse(MAPS_OF_A, 403);
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    world.reason_is("maps", "Forbidden").await;
    sleep(Duration::from_secs(120)).await;
    assert_eq!(warnings.of("configmaps").len(), 1);
    world.gate.allow();
    let before = Instant::now();
    world.expect_watches(&[MAPS_OF_A]).await;
    assert!(before.elapsed() < Duration::from_secs(30));
    world.reason_is("maps", "Watching").await;
    world.write("a", "x", "1", json!({})).await;
    world.expect_events("one", &["CREATE x"]).await;
    world.end().await;
}

#[actix::test]
async fn a_missing_permission_for_crds_is_logged_once() {
    let warnings = Warnings::listen();
    let world = RulesFixture::start_as(Options {
        gate: {
            let gate = Gate::default();
            gate.refuse("/customresourcedefinitions", 403);
            gate
        },
        ..Options::default()
    })
    .await;
    sleep(Duration::from_secs(300)).await;
    let of_crds = warnings.of("customresourcedefinitions");
    assert_eq!(of_crds.len(), 1, "{of_crds:?}");
    world.gate.allow();
    sleep(Duration::from_secs(60)).await;
    world.gate.refuse("/customresourcedefinitions", 403);
    world.gate.break_watches(WatchFault::Cut);
    sleep(Duration::from_secs(300)).await;
    assert_eq!(warnings.of("customresourcedefinitions").len(), 2);
    world.end().await;
}
