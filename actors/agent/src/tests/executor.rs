//! Works with an executor. Upstream's executor tests are mirrored in `tests/stories`.

use super::*;

/// A manifest that is rejected for another reason must not bypass the permission check.
#[actix::test]
async fn values_the_executor_cannot_read_are_withheld_despite_other_errors() {
    let world = AgentFixture::lenient().await;
    let existing = config_map("cm1", json!({"a": "hush"}));
    let _: Value = world.spoke.create(cm("cm1"), &existing).await.unwrap();
    for strategy in ["ReadOnly", "Update", "Nonsense"] {
        let name = strategy.to_lowercase();
        let mut spec = workload([config_map("cm1", json!({"a": "b"}))]);
        spec["executor"] = json!({"subject": {
            "type": "ServiceAccount", "serviceAccount": {"namespace": "ns1", "name": "sa"},
        }});
        spec["manifestConfigs"] = json!([{
            "resourceIdentifier": {"resource": "configmaps", "namespace": "ns1", "name": "cm1"},
            "updateStrategy": {"type": strategy},
            "feedbackScrapeType": "Watch",
            "feedbackRules": [{
                "type": "JSONPaths", "jsonPaths": [{"name": "a", "path": ".data.a"}],
            }],
        }]);
        world.create_work(&name, spec).await;
        let work = world
            .work(&name, |work| has_condition(work, WORK_APPLIED, "False"))
            .await;
        assert_eq!(values(&work, 0), [], "{strategy}");
        assert_eq!(
            message(&work, 0, "StatusFeedbackSynced"),
            "Sync status feedback failed with error system:serviceaccount:ns1:sa has no \
             permission to get configmaps cm1",
            "{strategy}"
        );
    }
    assert_eq!(world.get(cm("cm1")).await.unwrap()["data"]["a"], "hush");
    // A watch does not leak the value either.
    assert_eq!(world.spoke_gate.watches("configmaps"), 0);
    world
        .merge(cm("cm1"), json!({"data": {"a": "secret"}}))
        .await;
    world.polls(1).await;
    let work = world.works().get("readonly").await.unwrap();
    assert_eq!(values(&work, 0), []);
    world.end().await;
}
