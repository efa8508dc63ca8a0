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
            (is_shown || writes() >= 20).then_some(()).ok_or(status)
        })
        .await;
    }
    // Other sets have their own budget.
    hub.catch_up("other").await;
    assert_eq!(writes(), 20);
    hub.stop().await;
}
