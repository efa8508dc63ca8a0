//! The rate of a set's status writes.

use super::*;

#[actix::test]
async fn changes_are_written_at_once_until_the_budget_is_spent() {
    let settings = HubSettings {
        // No write is earned during the test.
        coalesce: Duration::from_secs(3_600),
        ..HubSettings::default()
    };
    let hub = Hub::start_with(1, Gate::default(), settings).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let work = hub.wait_for_works(&["c1"]).await.remove(0);
    let writes = || {
        let writes = hub.world.gate.writes().into_iter();
        writes
            .filter(|(_, path)| path.ends_with("/web/status"))
            .count()
    };
    let available = [("Applied", "True"), ("Available", "True")];
    for ready in 1..=25 {
        hub.report(&work, &available, ready).await;
        eventually("the change is written, or the budget is spent", || async {
            let status = json!(hub.status("web").await);
            let is_shown = status["feedback"][0]["values"][0]["sum"] == ready;
            (is_shown || writes() >= 10).then_some(()).ok_or(status)
        })
        .await;
    }
    // Other sets have their own budget.
    hub.catch_up("other").await;
    assert_eq!(writes(), 10);
    hub.stop().await;
}

#[actix::test]
async fn changes_are_batched_but_still_shown_while_writes_of_works_hang() {
    let gate = Gate::default();
    for cluster in ["c2", "c3"] {
        gate.slow_down(
            &format!("{cluster}/manifestworks"),
            Duration::from_secs(3_600),
        );
    }
    let hub = Hub::start_with(3, gate, HubSettings::default()).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let work = hub.wait_for_works(&["c1"]).await.remove(0);
    let started = tokio::time::Instant::now();
    let available = [("Applied", "True"), ("Available", "True")];
    for ready in 1..=5 {
        hub.report(&work, &available, ready).await;
        eventually("the change is written", || async {
            let status = json!(hub.status("web").await);
            let is_shown = status["feedback"][0]["values"][0]["sum"] == ready;
            is_shown.then_some(()).ok_or(status)
        })
        .await;
    }
    // Five writes have four pauses between them, however fast the machine is.
    assert!(started.elapsed() >= 4 * Duration::from_millis(100));
    hub.stop().await;
}

#[actix::test]
async fn a_change_of_feedback_also_restores_what_others_have_overwritten() {
    let hub = Hub::start(1).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let work = hub.wait_for_works(&["c1"]).await.remove(0);
    let available = [("Applied", "True"), ("Available", "True")];
    let mut statuses = Vec::new();
    for ready in 1..=3 {
        if ready == 3 {
            let patch = Patch::Merge(json!({"status": {"message": "edited", "conditions": null}}));
            let (sets, params) = (hub.sets(), PatchParams::default());
            sets.patch_status("web", &params, &patch).await.unwrap();
            hub.catch_up("other").await;
        }
        hub.report(&work, &available, ready).await;
        let mut status = eventually("the change is written", || async {
            let status = json!(hub.status("web").await);
            let is_shown = status["feedback"][0]["values"][0]["sum"] == ready;
            if is_shown { Ok(status) } else { Err(status) }
        })
        .await;
        status["feedback"].take();
        statuses.push(status);
    }
    assert_eq!(statuses[0]["phase"], "Ready");
    assert_eq!([&statuses[1], &statuses[2]], [&statuses[0]; 2]);
    hub.stop().await;
}
