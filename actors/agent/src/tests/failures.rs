//! Invalid input and failing clusters.

use muster_api::constants::{MANIFEST_APPLIED, WORK_APPLIED, WORK_AVAILABLE, WORK_DELETING};
use serde_json::{Value, json};

use super::*;

fn good() -> Value {
    config_map("good", json!({"a": "b"}))
}

#[actix::test]
async fn invalid_manifests_are_reported_and_the_rest_are_applied() {
    let world = AgentFixture::lenient().await;
    let metadata = json!({"namespace": "ns1", "name": "x"});
    let cases = [
        (
            json!({"apiVersion": "v1", "metadata": metadata}),
            "Object 'Kind' is missing",
        ),
        (
            json!({"kind": "ConfigMap", "metadata": metadata}),
            "Object 'apiVersion' is missing",
        ),
        (
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": "ns1"}}),
            "name must be set in manifest",
        ),
        (
            json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"namespace": "ns1", "name": "x", "generateName": "x-"},
            }),
            "generateName must not be set in manifest",
        ),
        (
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}}),
            "metadata.namespace: Required value",
        ),
        (
            json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"namespace": "ns1", "name": "../../secrets/x"},
            }),
            "metadata.name: Invalid value",
        ),
        (
            json!({"apiVersion": "example.io/v1", "kind": "Widget", "metadata": metadata}),
            r#"the server doesn't have a resource type "Widget""#,
        ),
        (
            json!({"apiVersion": "apps/v1beta1", "kind": "Deployment", "metadata": metadata}),
            "the server doesn't have a resource type \"Deployment\" in apps/v1beta1; change the \
             manifest's apiVersion to apps/v1",
        ),
        (
            config_map("good", json!({"a": "other"})),
            "duplicate manifest for resource ns1/good with resource type v1.ConfigMap: manifests 0 \
             and 9 are for the same object",
        ),
    ];
    let count = cases.len();
    let mut objects = vec![good()];
    objects.extend(cases.iter().map(|(manifest, _)| manifest.clone()));
    world.create_work("w", workload(objects)).await;
    let work = world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    let applied = manifest_statuses(&work, WORK_APPLIED);
    assert_eq!(applied[0], "True");
    assert_eq!(applied[1..], vec!["False"; count]);
    for (ordinal, (_, text)) in cases.iter().enumerate() {
        let message = message(&work, ordinal + 1, WORK_APPLIED);
        let text = format!("Failed to apply manifest: {text}");
        assert!(
            message.starts_with(&text),
            "{message} does not begin with {text}"
        );
    }
    assert_eq!(world.get(cm("good")).await.unwrap()["data"]["a"], "b");
    world.end().await;
}

/// A hub without admission checks accepts such works.
#[actix::test]
async fn duplicate_manifests_for_one_object_are_applied_once() {
    let world = AgentFixture::start().await;
    let role = |namespace: &str| {
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": "a", "namespace": namespace}, "rules": []})
    };
    let odd = |version: &str| {
        json!({"apiVersion": format!("odd.example.io/{version}"), "kind": "Odd",
            "metadata": {"name": "o", "namespace": "ns1"}})
    };
    let all = [role("ns1"), role(""), good(), odd("v1"), odd("v2")];
    world.create_work("w", workload(all)).await;
    let failed = |work: &ManifestWork| {
        manifest_statuses(work, MANIFEST_APPLIED) == ["True", "False", "True", "False", "False"]
    };
    let work = world.work("w", failed).await;
    for (ordinal, text) in [
        (
            1,
            "duplicate manifest for resource /a with resource type \
             rbac.authorization.k8s.io/v1.ClusterRole: manifests 0 and 1 are for the same object",
        ),
        (3, r#"the server doesn't have a resource type "Odd""#),
        (
            4,
            "duplicate manifest for resource ns1/o with resource type odd.example.io/v2.Odd: \
             manifests 3 and 4 are for the same object",
        ),
    ] {
        let reported = message(&work, ordinal, MANIFEST_APPLIED);
        assert!(reported.contains(text), "{reported}");
    }
    world.end().await;
}

#[actix::test]
async fn an_unsupported_strategy_is_reported_and_not_applied() {
    // The current CRD rejects this strategy, but a newer hub might accept it.
    let world = AgentFixture::lenient().await;
    let mut spec = workload([good()]);
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {"resource": "configmaps", "namespace": "ns1", "name": "good"},
        "updateStrategy": {"type": "Merge"},
    }]);
    world.create_work("w", spec).await;
    let work = world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    assert_eq!(
        message(&work, 0, WORK_APPLIED),
        "Failed to apply manifest: the update strategy Merge is not supported by this version of \
         the agent"
    );
    world.polls(2).await;
    assert!(world.get(cm("good")).await.is_none());
    world.end().await;
}

#[actix::test]
async fn an_unknown_kind_is_applied_soon_after_its_type_appears() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    let [object, crd] =
        [0, 1].map(|index| super::apply::crd_and_object()["workload"]["manifests"][index].clone());
    world.create_work("w", workload([object])).await;
    let work = world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    assert_eq!(manifest_statuses(&work, WORK_AVAILABLE), ["Unknown"]);
    // Let every backoff reach its maximum.
    tokio::time::sleep(Duration::from_secs(600)).await;
    world.spoke_gate.clear();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let lookups: usize = world
        .spoke_gate
        .reads()
        .get("/apis/my.domain/v1")
        .copied()
        .unwrap_or(0);
    assert!(
        (10..=20).contains(&lookups),
        "{lookups} discovery requests in a minute"
    );

    let _: Value = world.spoke.create(super::apply::CRD, &crd).await.unwrap();
    let started = tokio::time::Instant::now();
    world.settled("w").await;
    assert!(
        started.elapsed() < Duration::from_secs(6),
        "{:?}",
        started.elapsed()
    );
    world.end().await;
}

#[actix::test]
async fn works_waiting_for_the_same_type_share_discovery_requests() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    let object = super::apply::crd_and_object()["workload"]["manifests"][0].clone();
    for index in 0..20 {
        world
            .create_work(&format!("w{index}"), workload([object.clone()]))
            .await;
    }
    for index in 0..20 {
        let failed = |work: &_| has_condition(work, WORK_APPLIED, "False");
        world.work(&format!("w{index}"), failed).await;
    }
    world.spoke_gate.clear();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let lookups: usize = world
        .spoke_gate
        .reads()
        .get("/apis/my.domain/v1")
        .copied()
        .unwrap_or(0);
    assert!(
        (10..=61).contains(&lookups),
        "{lookups} discovery requests in a minute"
    );
    world.end().await;
}

#[actix::test]
async fn a_broken_api_group_fails_only_its_own_kinds() {
    let world = AgentFixture::start().await;
    world.spoke_gate.fail(|_, path| {
        let broken = path == "/apis/broken.io/v1";
        broken.then_some(Fault::Refused(
            503,
            "ServiceUnavailable",
            "no endpoints available",
        ))
    });
    let broken = json!({
        "apiVersion": "broken.io/v1", "kind": "Thing", "metadata": {"namespace": "ns1", "name": "t"},
    });
    world.create_work("w", workload([broken, good()])).await;
    let work = world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    assert_eq!(manifest_statuses(&work, WORK_APPLIED), ["False", "True"]);
    let text = message(&work, 0, WORK_APPLIED);
    assert!(
        text.contains("failed to discover broken.io/v1: no endpoints available"),
        "{text}"
    );
    assert!(
        world.deps.health.not_ready().is_empty(),
        "the cluster is reachable"
    );
    world.end().await;
}

#[actix::test]
async fn an_unreachable_cluster_is_reported_until_it_recovers() {
    let world = AgentFixture::start().await;
    world.create_work("w", workload([good()])).await;
    world.settled("w").await;
    world.spoke_gate.fail(|_, _| Some(Fault::Broken));
    let work = world
        .work("w", |work| has_condition(work, WORK_AVAILABLE, "Unknown"))
        .await;
    assert_eq!(manifest_statuses(&work, WORK_APPLIED), ["False"]);
    let text = message(&work, 0, WORK_APPLIED);
    assert!(
        text.contains("the API server cannot be reached: connection reset by test"),
        "{text}"
    );
    let meta = &status(&work).resource_status.manifests[0].resource_meta;
    assert_eq!(meta.resource, "configmaps", "the resolved resource is kept");
    let reasons = world.deps.health.not_ready();
    assert!(reasons[0].starts_with("cluster1 spoke: "), "{reasons:?}");

    // A deletion also reports the outage.
    world.delete_work("w").await;
    let deleting = world
        .work("w", |work| has_condition(work, WORK_DELETING, "True"))
        .await;
    let text = muster_api::conditions::find(&status(&deleting).conditions, WORK_DELETING);
    assert!(
        text.unwrap().message.contains("the managed cluster"),
        "{text:?}"
    );

    world.spoke_gate.allow();
    world.work_gone_within(Duration::from_secs(90), "w").await;
    assert!(world.deps.health.not_ready().is_empty());
    assert!(world.get(cm("good")).await.is_none());
    world.end().await;
}

#[actix::test]
async fn an_unresponsive_cluster_gets_one_request_per_pass() {
    let world = AgentFixture::start().await;
    let objects: Vec<_> = (0..5)
        .map(|n| config_map(&format!("cm{n}"), json!({})))
        .collect();
    world.create_work("w", workload(objects)).await;
    world.settled("w").await;
    // The cluster stops responding in the middle of a pass.
    world
        .spoke_gate
        .fail(|_, path| path.contains("/configmaps/").then_some(Fault::Silent));
    world.cause_pass("w").await;
    let started = tokio::time::Instant::now();
    let silent = |work: &ManifestWork| has_condition(work, WORK_AVAILABLE, "Unknown");
    eventually_within(
        Duration::from_secs(60),
        || async { world.works().get_opt("w").await.unwrap() },
        |work| work.as_ref().is_some_and(silent),
    )
    .await;
    assert!(
        started.elapsed() < Duration::from_secs(40),
        "{:?}",
        started.elapsed()
    );
    world.end().await;
}

#[actix::test]
async fn a_rejected_manifest_is_retried_with_backoff() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    world.spoke_gate.fail(|method, path| {
        let forbidden = method == "POST" && path.ends_with("/configmaps");
        forbidden.then_some(Fault::Refused(403, "Forbidden", "configmaps is forbidden"))
    });
    world.create_work("w", workload([good()])).await;
    let work = world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    assert_eq!(
        message(&work, 0, WORK_APPLIED),
        "Failed to apply manifest: configmaps is forbidden"
    );
    world.spoke_gate.clear();
    tokio::time::sleep(Duration::from_secs(600)).await;
    let writes = world.spoke_gate.writes().into_iter();
    let tries = writes.filter(|it| it.1.ends_with("/configmaps")).count();
    assert!((15..=40).contains(&tries), "{tries} tries in ten minutes");
    world.end().await;
}

#[actix::test]
async fn a_corrected_spec_does_not_wait_for_the_backoff() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    let mut misplaced = good();
    misplaced["metadata"]["namespace"] = "non-existent-namespace".into();
    world.create_work("w", workload([misplaced])).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    world.edit_work("w", workload([good()])).await;
    let started = tokio::time::Instant::now();
    world.settled("w").await;
    assert!(
        started.elapsed() < Duration::from_secs(1),
        "{:?}",
        started.elapsed()
    );
    world.end().await;
}

#[actix::test]
async fn a_status_conflict_is_retried_without_backoff() {
    let world = AgentFixture::start().await;
    let mut refusals = 2;
    world.hub_gate.fail(move |method, path| {
        let hit = method == "PATCH" && path.ends_with("/status") && refusals > 0;
        refusals -= i32::from(hit);
        hit.then_some(Fault::Refused(
            409,
            "Conflict",
            "the object has been modified",
        ))
    });
    world.create_work("w", workload([good()])).await;
    let started = tokio::time::Instant::now();
    world.settled("w").await;
    assert!(
        started.elapsed() < Duration::from_millis(500),
        "no backoff was needed"
    );
    world.end().await;
}

#[actix::test]
async fn a_status_conflict_reads_the_whole_work_only_if_the_watch_is_late() {
    // The first read is that of the metadata.
    for (is_late, reads) in [(false, 1), (true, 2)] {
        let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
        let mut is_first = true;
        world.hub_gate.fail(move |method, path| {
            let is_status = method == "PATCH" && path.ends_with("/status");
            (is_status && std::mem::take(&mut is_first)).then_some(Fault::Held)
        });
        world.create_work("w", workload([good()])).await;
        world.hub_gate.wait_for_held().await;
        if is_late {
            world.hub_gate.mute_watches();
        }
        let note = json!({"metadata": {"annotations": {"note": "crossed"}}});
        world.patch_work("w", note).await;
        world.hub_gate.release();
        world.settled("w").await;
        assert_eq!(world.hub_gate.responses(409), 1);
        let path = format!(
            "/apis/work.open-cluster-management.io/v1/namespaces/{CLUSTER}/manifestworks/w"
        );
        assert_eq!(world.hub_gate.reads()[&path], reads, "late: {is_late}");
        world.end().await;
        tokio::time::resume();
    }
}

#[actix::test]
async fn a_rejected_status_write_is_retried() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    world.hub_gate.fail(|method, path| {
        let status = method == "PATCH" && path.ends_with("/status");
        status.then_some(Fault::Refused(403, "Forbidden", "not yet"))
    });
    world.create_work("w", workload([good()])).await;
    world.object(cm("good"), |object| object.is_some()).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    world.hub_gate.allow();
    world.settled("w").await;
    world.end().await;
}

#[actix::test]
async fn an_oversized_work_from_a_source_is_rejected_and_keeps_its_objects() {
    use muster_cloudevents::work::{MAX_MANIFEST_BYTES, SOURCE_LABEL};

    let world = AgentFixture::lenient().await;
    world.create_work("w", workload([good()])).await;
    world.settled("w").await;
    let large = |name| config_map(name, json!({"a": "x".repeat(MAX_MANIFEST_BYTES / 2)}));
    let large = workload([large("large"), large("other")]);
    let patch = json!({"metadata": {"labels": {SOURCE_LABEL: "hub"}}, "spec": large});
    world.patch_raw_work("w", patch).await;
    let work = world
        .work("w", |work| has_condition(work, "Applied", "False"))
        .await;
    let message = &work.status.unwrap().conditions[0].message;
    assert!(message.ends_with("exceeds the 512000 limit"), "{message}");
    assert!(world.get(cm("large")).await.is_none());
    assert!(world.get(cm("good")).await.is_some());
    world.end().await;
}

#[actix::test]
async fn an_unreadable_spec_is_reported_and_does_not_affect_other_works() {
    let world = AgentFixture::lenient().await;
    world.create_work("w", workload([good()])).await;
    world.settled("w").await;
    world
        .patch_raw_work("w", json!({"spec": {"workload": {"manifests": 7}}}))
        .await;
    let unreadable = || async {
        let work = world.raw_work("w").await;
        work["status"]["conditions"][0]["message"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    eventually(unreadable, |text| {
        text.contains("the spec cannot be read: invalid type")
    })
    .await;
    world
        .create_work("w2", workload([config_map("other", json!({}))]))
        .await;
    world.settled("w2").await;
    assert!(
        world.get(cm("good")).await.is_some(),
        "its objects are kept"
    );
    world.end().await;
}

#[actix::test]
async fn a_work_recovers_when_its_crd_is_recreated() {
    let world = AgentFixture::start().await;
    let [object, crd] =
        [0, 1].map(|index| super::apply::crd_and_object()["workload"]["manifests"][index].clone());
    let created: Value = world.spoke.create(super::apply::CRD, &crd).await.unwrap();
    world.create_work("w", workload([object])).await;
    world.settled("w").await;

    let uid = created["metadata"]["uid"].as_str().unwrap();
    world
        .spoke
        .delete(super::apply::CRD, uid, None)
        .await
        .unwrap();
    let work = world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    let text = "Failed to apply manifest: the server doesn't have a resource type \"Guestbook\"";
    world
        .work("w", |work| message(work, 0, WORK_APPLIED) == text)
        .await;
    assert_ne!(manifest_statuses(&work, WORK_AVAILABLE), ["True"]);

    let _: Value = world.spoke.create(super::apply::CRD, &crd).await.unwrap();
    world.settled("w").await;
    world.end().await;
}

#[actix::test]
async fn a_manifest_removed_right_after_creation_leaves_nothing_behind() {
    let world = AgentFixture::start().await;
    for round in 0..20 {
        let name = format!("w{round}");
        let (a, b) = (format!("a{round}"), format!("b{round}"));
        let objects = [&a, &b].map(|name| config_map(name, json!({})));
        world.create_work(&name, workload(objects)).await;
        tokio::time::sleep(Duration::from_millis(round)).await;
        world
            .edit_work(&name, workload([config_map(&b, json!({}))]))
            .await;
        world.settled(&name).await;
        world.object(cm(&a), |object| object.is_none()).await;
        let only_b = [format!("configmaps/{b}")];
        eventually(|| world.recorded(&name), |names| *names == only_b).await;
    }
    world.end().await;
}

#[actix::test]
async fn concurrent_works_avoid_conflicts_and_respect_the_worker_limit() {
    let world = AgentFixture::with(|settings| settings.workers = 3).await;
    // Exclude the initial list of records, which belongs to no work.
    world.polls(1).await;
    world.spoke_gate.clear();
    world.spoke_gate.fail_by_uri(|_, uri| {
        // The change detector's lists take no worker.
        let is_list = uri
            .query()
            .is_some_and(|it| it.contains("resourceVersion=0"));
        Some(if is_list {
            Fault::Broken
        } else {
            Fault::Slow(Duration::from_millis(5))
        })
    });
    for n in 0..100 {
        let name = format!("w{n}");
        world
            .create_work(&name, workload([config_map(&name, json!({"n": "0"}))]))
            .await;
    }
    for n in 0..100 {
        world.settled(&format!("w{n}")).await;
    }
    let conflicts = world.hub_gate.responses(409);
    assert!(conflicts <= 1, "{conflicts} conflicts in 100 works");
    let most = world.spoke_gate.max_in_flight();
    assert_eq!(most, 3);
    world.end().await;
}

#[actix::test]
async fn a_manifest_that_nests_too_deeply_fails_alone() {
    let world = AgentFixture::lenient().await;
    let metadata = json!({"namespace": CLUSTER, "name": "w", "uid": "u", "generation": 1});
    let work = json!({"metadata": metadata, "spec": workload([good(), json!("deep")])});
    let deep = "[".repeat(200) + &"]".repeat(200);
    let work = work.to_string().replace(r#""deep""#, &deep);
    let put = |_| serde_json::from_str(&work).unwrap();
    world.hub_mirror.put_raw(CLUSTER, "w", put).await.unwrap();
    let has_failed = |work: &_| has_condition(work, WORK_APPLIED, "False");
    let work = world.work("w", has_failed).await;
    assert!(message(&work, 1, WORK_APPLIED).contains("nests more than 127 levels"));
    assert!(world.get(cm("good")).await.is_some());
    world.end().await;
}
