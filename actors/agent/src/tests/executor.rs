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

impl AgentFixture {
    /// Lets the account `ns1/sa` use these verbs on ConfigMaps.
    async fn grant(&self, verbs: &[&str]) {
        let (group, metadata) = ("rbac.authorization.k8s.io", json!({"name": "sa"}));
        let role = json!({"apiVersion": format!("{group}/v1"), "kind": "Role", "metadata": metadata,
            "rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": verbs}]});
        let binding = json!({"apiVersion": format!("{group}/v1"), "kind": "RoleBinding",
            "metadata": metadata, "roleRef": {"apiGroup": group, "kind": "Role", "name": "sa"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "ns1", "name": "sa"}]});
        for (resource, object) in [("roles", role), ("rolebindings", binding)] {
            let target = target(group, resource, "sa");
            self.spoke
                .apply(target, &object, "test", true)
                .await
                .unwrap();
        }
    }
}

fn as_account(mut spec: Value) -> Value {
    spec["executor"] = json!({"subject": {
        "type": "ServiceAccount", "serviceAccount": {"namespace": "ns1", "name": "sa"},
    }});
    spec
}

#[actix::test]
async fn a_complete_object_gets_no_owner_from_an_executor_that_may_only_read_it() {
    let world = AgentFixture::with_garbage_collector().await;
    world.grant(&["get"]).await;
    let existing = config_map("quota", json!({"a": "b"}));
    let before: Value = world.spoke.create(cm("quota"), &existing).await.unwrap();
    let mut spec = as_account(workload([existing]));
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {"resource": "configmaps", "namespace": "ns1", "name": "quota"},
        "conditionRules": [{"type": "CEL", "condition": "Complete", "celExpressions": ["true"]}],
    }]);
    world.create_in_set("app", "w", spec).await;
    let is_complete = |work: &_| manifest_statuses(work, "Complete") == ["True"];
    world.work("w", is_complete).await;
    world.cause_pass("w").await;
    world.polls(2).await;
    let work = world.works().get("w").await.unwrap();
    assert!(message(&work, 0, "Applied").contains("has no permission to create"));
    world.delete_work("w").await;
    world.work_gone("w").await;
    assert_eq!(world.get(cm("quota")).await, Some(before));
    world.end().await;
}

#[actix::test]
async fn an_object_stays_if_its_executor_may_no_longer_delete_it() {
    let world = AgentFixture::with_garbage_collector().await;
    world.grant(&["*"]).await;
    let spec = as_account(workload([config_map("a", json!({}))]));
    world.create_in_set("app", "w", spec).await;
    world.settled("w").await;
    world.grant(&["get"]).await;
    world.polls(1).await;
    world.delete_work("w").await;
    world.work_gone("w").await;
    let live = world.get(cm("a")).await.expect("it stays");
    assert!(live["metadata"]["ownerReferences"][0].is_null(), "{live}");
    world.event("Kept", "the executor may not delete it").await;
    world.end().await;
}
