//! How often the status of a work with many objects travels.

use muster_api::constants::WORK_PROGRESSING;
use muster_contract::entries::health_request;
use serde_json::json;
use tokio::time::sleep;

use super::*;

#[actix::test]
async fn the_steps_of_a_quick_rollout_share_the_writes_of_a_large_status() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    let names: Vec<_> = (0..6).map(|it| format!("web{it}")).collect();
    let maps = (0..70).map(|it| config_map(&format!("cm{it}"), json!({})));
    let manifests: Vec<_> = maps.chain(names.iter().map(|it| deployment(it))).collect();
    let mut spec = workload(manifests);
    spec["manifestConfigs"] = json!([health_request()]);
    world.create_work("w", spec).await;
    world.settled("w").await;
    world.hub_gate.clear();

    for ready in [0, 1] {
        for name in &names {
            let status = json!({"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1,
                "readyReplicas": ready, "availableReplicas": ready,
                "conditions": [{"type": "Available", "status": "True"},
                    {"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"}]});
            world.set_status(deploy(name), status).await;
            sleep(Duration::from_millis(30)).await;
        }
    }
    world
        .work("w", |it| has_condition(it, WORK_PROGRESSING, "False"))
        .await;
    sleep(TIMEOUT).await;
    let writes = world.hub_gate.writes().len();
    assert!(writes <= 2, "{writes} writes for 12 changes");
    world.end().await;
}
