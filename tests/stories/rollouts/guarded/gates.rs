//! Gates hold the clusters behind them.

use anyhow::{Result, ensure};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::fixture::{fleet, guarded};
use crate::stories::rollouts::rollout::{config_map, deployment};
use crate::support::{Backend, Story, World};

pub(super) fn stories() -> Vec<Story> {
    on_each_backend![
        an_approval_opens_one_gate_for_one_template,
        a_condition_over_feedback_holds_until_it_is_true,
        a_soak_ends_and_a_closed_window_runs_into_its_deadline,
        an_invalid_option_is_named_and_writes_nothing,
    ]
}

const GENERATION: &str = "/metadata/generation";

async fn an_approval_opens_one_gate_for_one_template(world: World) -> Result<()> {
    let fleet = fleet(&world, "").await?;
    let gates = json!({"gates": [{"type": "Manual", "after": "canary"}]});
    fleet.create(&guarded(&config_map("app"), &gates)).await?;
    fleet
        .reaches("Progressing", "Paused", "approval after group canary")
        .await?;
    let fleet = fleet.restart().await?;
    let waves = fleet
        .exits(0, "rollout status web --watch=false -o wide")
        .await?;
    let parts = [
        "canary",
        "[####################]",
        "next: b, behind the Manual gate of canary",
    ];
    ensure!(parts.iter().all(|it| waves.contains(it)), "{waves}");
    fleet
        .prints(1, "rollout approve web --group other", "no gate names")
        .await?;
    fleet.each_has(GENERATION, json!([1, null, null])).await?;

    fleet
        .prints(0, "rollout approve web --group canary", "canary approved")
        .await?;
    let set = fleet.is_ready().await?;
    let approval = set["metadata"]["annotations"]["approved.muster.dev/canary"].to_string();
    let user = fleet
        .kubectl(&[
            "auth",
            "whoami",
            "-o",
            "jsonpath={.status.userInfo.username}",
        ])
        .await?;
    ensure!(approval.contains(&format!(" by {user} at 2")), "{approval}");
    fleet
        .prints(1, "rollout approve web", "no gate is waiting")
        .await?;
    fleet
        .prints(1, "rollout restart web", "has no Deployment")
        .await?;

    fleet.change("new").await?;
    fleet
        .reaches("Progressing", "Paused", "approval after group canary")
        .await?;
    fleet.each_has(GENERATION, json!([2, 1, 1])).await?;

    let set = fleet.get(&["mwrs", "web"]).await?;
    let template = set["status"]["rollout"]["template"]
        .as_str()
        .unwrap_or_default();
    let key = "/metadata/annotations/approved.muster.dev~1canary";
    if world.backend() == Backend::Embedded {
        let forged = fleet
            .put(key, format!("{template} by eve at noon").into())
            .await;
        let error = format!("{:?}", forged.err());
        ensure!(error.contains("cannot approve as eve"), "{error}");
    }
    fleet.put(key, template.into()).await?;
    fleet.is_ready().await.map(drop)
}

async fn a_condition_over_feedback_holds_until_it_is_true(world: World) -> Result<()> {
    let fleet = fleet(&world, "").await?;
    let options = json!({"healthCheck": "WellKnown", "gates": [{"type": "Condition",
        "after": "canary", "expression": "feedback['deployments/web'].ReadyReplicas.sum >= 2"}]});
    fleet.create(&guarded(&deployment(1), &options)).await?;
    fleet
        .reaches(
            "Progressing",
            "Paused",
            "the condition after group canary (false)",
        )
        .await?;
    fleet.each_has(GENERATION, json!([1, null, null])).await?;
    fleet.roll_to(deployment(2)).await?;
    fleet.is_ready().await.map(drop)
}

async fn a_soak_ends_and_a_closed_window_runs_into_its_deadline(world: World) -> Result<()> {
    let fleet = fleet(&world, "").await?;
    let soak = json!({"onFailure": "Wait",
        "gates": [{"type": "Soak", "after": "canary", "duration": "1h"}]});
    fleet.create(&guarded(&config_map("app"), &soak)).await?;
    let set = fleet
        .reaches("Progressing", "Paused", "the soak after group canary")
        .await?;
    let end: Timestamp = serde_json::from_value(set["status"]["rollout"]["nextTime"].clone())?;
    ensure!(
        end > Timestamp::now() + SignedDuration::from_mins(50),
        "{end}"
    );
    fleet.put("/spec/gates/0/duration", "2s".into()).await?;
    fleet.is_ready().await?;

    let clock = |hours| {
        (Timestamp::now() + SignedDuration::from_hours(hours))
            .strftime("%H:%M")
            .to_string()
    };
    let window = json!([{"type": "Window", "after": "canary", "deadline": "1s",
        "window": {"start": clock(2), "end": clock(3)}}]);
    fleet.put("/spec/gates", window).await?;
    fleet.change("new").await?;
    fleet
        .reaches(
            "Stalled",
            "RolloutFailed",
            "the deadline passed while waiting for the window",
        )
        .await?;
    fleet.each_has(GENERATION, json!([2, 1, 1])).await
}

async fn an_invalid_option_is_named_and_writes_nothing(world: World) -> Result<()> {
    let fleet = fleet(&world, "").await?;
    let gates = json!({"gates": [{"type": "Condition", "after": "canary", "expression": "1 +"}]});
    let created = fleet.create(&guarded(&config_map("app"), &gates)).await;
    if world.backend() == Backend::Embedded {
        let error = format!("{:#?}", created.err());
        ensure!(error.contains("gates[0].expression"), "{error}");
    } else {
        created?;
        fleet
            .reaches("Stalled", "NotAsExpected", "gates[0].expression")
            .await?;
    }
    fleet.each_has(GENERATION, json!([null, null, null])).await
}
