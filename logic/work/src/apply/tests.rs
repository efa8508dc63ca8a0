use serde_json::{Value, json};

use super::*;
use crate::ownership::{Owner, OwnerChange};
use muster_contract::manifest::ParsedManifest;

fn owner() -> OwnerChange {
    OwnerChange::Own(Owner {
        name: "hash-w".into(),
        uid: "owner-uid".into(),
        anchor: None,
        guard: None,
    })
}

fn desired(object: &Value) -> Desired {
    let manifest = ParsedManifest::parse(0, &object.to_string()).unwrap();
    Desired::new(manifest, true).unwrap()
}

/// Returns the object as a server would store it, with metadata and `defaults` filled in.
fn stored(object: &Value, defaults: &Value) -> Value {
    let mut live = object.clone();
    let server = json!({"metadata": {
        "uid": "live-uid", "resourceVersion": "7", "creationTimestamp": "2026-01-01T00:00:00Z",
        "managedFields": [{"manager": "x"}],
    }});
    fill(&mut live, &server);
    fill(&mut live, defaults);
    live
}

fn fill(object: &mut Value, extra: &Value) {
    match (object, extra) {
        (Value::Object(object), Value::Object(extra)) => {
            for (key, value) in extra {
                fill(object.entry(key).or_insert(Value::Null), value);
            }
        }
        (object, extra) => {
            if object.is_null() {
                *object = extra.clone();
            }
        }
    }
}

fn create(desired: &Desired) -> Value {
    match plan_update(desired, None, &owner(), History::Unapplied) {
        UpdatePlan::Create(object) => object,
        other => panic!("expected a create, got {other:?}"),
    }
}

fn replace(desired: &Desired, live: &Value, history: History<'_>) -> Value {
    match plan_update(desired, Some(live), &owner(), history) {
        UpdatePlan::Replace(object) => object,
        other => panic!("expected an update, got {other:?}"),
    }
}

fn deployment(image: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "ns1", "labels": {"app": "web"}},
        "spec": {"template": {"spec": {"containers": [{"name": "c", "image": image}]}}},
    })
}

/// The spec of an update: the manifest's, with the replicas that it leaves to the cluster.
fn with_live_replicas() -> Value {
    let mut spec = deployment("a:1")["spec"].take();
    spec["replicas"] = 1.into();
    spec
}

fn deployment_defaults() -> Value {
    json!({
        "metadata": {"generation": 1},
        "spec": {"replicas": 1, "template": {"spec": {"dnsPolicy": "ClusterFirst"}}},
        "status": {"replicas": 1},
    })
}

#[test]
fn server_fields_of_an_exported_manifest_are_not_sent() {
    let mut exported = deployment("a:1");
    fill(
        &mut exported,
        &json!({
            "metadata": {
                "uid": "11111111-2222-3333-4444-555555555555", "resourceVersion": "42",
                "generation": 3, "creationTimestamp": "2026-01-01T00:00:00Z", "selfLink": "/x",
                "managedFields": [{}], "generateName": "web-",
                "ownerReferences": [{"apiVersion": "v1", "kind": "X", "name": "x", "uid": "1"}],
            },
            "status": {"replicas": 1},
        }),
    );
    let created = create(&desired(&exported));
    let mut expected = deployment("a:1");
    expected["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "AppliedManifestWork",
        "name": "hash-w", "uid": "owner-uid",
    }]);
    assert_eq!(created, expected);
    assert_eq!(desired(&exported).hash, desired(&deployment("a:1")).hash);
}

#[test]
fn an_idle_work_sends_nothing() {
    let manifest = desired(&deployment("a:1"));
    let live = stored(&create(&manifest), &deployment_defaults());
    let last = manifest.applied(&live);
    for history in [History::Applied(&last), History::AppliedBefore] {
        assert_eq!(
            plan_update(&manifest, Some(&live), &owner(), history),
            UpdatePlan::Unchanged
        );
    }
    // The status changes, and another client adds labels, annotations and finalizers.
    let mut modified = live.clone();
    modified["metadata"]["resourceVersion"] = "8".into();
    modified["metadata"]["labels"]["team"] = "blue".into();
    modified["metadata"]["annotations"] = json!({"example.io/x": "1"});
    modified["metadata"]["finalizers"] = json!(["example.io/hold"]);
    modified["status"]["replicas"] = 2.into();
    for history in [History::Applied(&last), History::AppliedBefore] {
        assert_eq!(
            plan_update(&manifest, Some(&modified), &owner(), history),
            UpdatePlan::Unchanged
        );
    }
}

#[test]
fn a_new_label_is_merged_with_existing_labels() {
    let mut manifest = deployment("a:1");
    let mut live = stored(&create(&desired(&manifest)), &deployment_defaults());
    let last = desired(&manifest).applied(&live);
    live["metadata"]["labels"]["team"] = "blue".into();
    live["metadata"]["labels"]["old"] = "x".into();
    live["metadata"]["finalizers"] = json!(["example.io/hold"]);
    manifest["metadata"]["labels"] = json!({"app": "web", "tier": "a", "old-": ""});
    manifest["metadata"]["finalizers"] = json!(["of/the-manifest"]);

    let sent = replace(&desired(&manifest), &live, History::Applied(&last));
    assert_eq!(
        sent["metadata"]["labels"],
        json!({"app": "web", "team": "blue", "tier": "a"})
    );
    assert_eq!(sent["metadata"]["finalizers"], json!(["example.io/hold"]));
    assert_eq!(sent["metadata"]["resourceVersion"], "7");
    assert_eq!(sent["metadata"].get("managedFields"), None);
    assert_eq!(sent["status"], live["status"]);
    assert_eq!(
        create(&desired(&manifest))["metadata"]["labels"],
        json!({"app": "web", "tier": "a"}),
        "removal markers are not created"
    );
}

#[test]
fn a_changed_manifest_is_sent_even_if_it_only_removes_fields() {
    let mut manifest = deployment("a:1");
    manifest["spec"]["paused"] = true.into();
    let live = stored(&create(&desired(&manifest)), &deployment_defaults());
    let last = desired(&manifest).applied(&live);

    let reduced = desired(&deployment("a:1"));
    assert!(
        reduced
            .rule
            .is_current(live.as_object().unwrap(), &reduced.object, true)
    );
    let sent = replace(&reduced, &live, History::Applied(&last));
    assert_eq!(sent["spec"], with_live_replicas());
    replace(&reduced, &live, History::Unapplied);
    // After a restart, a manifest whose fields the object already has counts as applied.
    let plan = plan_update(&reduced, Some(&live), &owner(), History::AppliedBefore);
    assert_eq!(plan, UpdatePlan::Unchanged);
}

#[test]
fn drift_is_repaired() {
    let manifest = desired(&deployment("a:1"));
    let live = stored(&create(&manifest), &deployment_defaults());
    let last = manifest.applied(&live);
    let mut drifted = live.clone();
    drifted["spec"]["template"]["spec"]["containers"][0]["image"] = "evil:1".into();
    drifted["metadata"]["resourceVersion"] = "8".into();
    drifted["metadata"]["generation"] = 2.into();
    for history in [History::Applied(&last), History::AppliedBefore] {
        let sent = replace(&manifest, &drifted, history);
        assert_eq!(sent["spec"], with_live_replicas());
        assert_eq!(sent["metadata"]["resourceVersion"], "8");
    }
    // A lost owner reference or label is also drift, but does not change the generation.
    let mut stripped = live.clone();
    stripped["metadata"]["ownerReferences"] = json!([]);
    assert_eq!(
        replace(&manifest, &stripped, History::Applied(&last))["metadata"]["ownerReferences"],
        live["metadata"]["ownerReferences"]
    );
}

#[test]
fn a_fingerprint_follows_only_what_the_manifest_mentions() {
    let mut manifest = deployment("a:1");
    manifest["spec"]["template"]["spec"]["hostNetwork"] = false.into();
    let manifest = desired(&manifest);
    // The server has dropped the zero value, and a webhook has rewritten the image.
    let live = stored(&deployment("mirror/a:1"), &deployment_defaults());
    let is_same_with = |pointer: &str, value: Value| {
        let mut changed = live.clone();
        *changed.pointer_mut(pointer).unwrap() = value;
        manifest.fingerprint(&changed) == manifest.fingerprint(&live)
    };
    assert!(is_same_with("/spec/replicas", json!(12)));
    assert!(is_same_with(
        "/metadata/labels",
        json!({"app": "web", "b": "c"})
    ));
    assert!(!is_same_with("/metadata/labels", json!({})));
    assert!(!is_same_with(
        "/spec/template/spec/containers/0/image",
        json!("b")
    ));
    let mut pod = live["spec"]["template"]["spec"].clone();
    pod["hostNetwork"] = true.into();
    assert!(!is_same_with("/spec/template/spec", pod));
    assert_ne!(
        desired(&deployment("a:2")).fingerprint(&live),
        manifest.fingerprint(&live)
    );
}

#[test]
fn an_orphaned_object_loses_its_reference_once() {
    let manifest = desired(&deployment("a:1"));
    let live = stored(&create(&manifest), &deployment_defaults());
    let last = manifest.applied(&live);
    let OwnerChange::Own(owner) = owner() else {
        panic!("expected an owning reference")
    };
    let disown = OwnerChange::Disown(owner);
    let plan = plan_update(&manifest, Some(&live), &disown, History::Applied(&last));
    let UpdatePlan::Replace(sent) = plan else {
        panic!("expected an update, got {plan:?}")
    };
    assert_eq!(sent["metadata"]["ownerReferences"], json!([]));
    let plan = plan_update(&manifest, Some(&sent), &disown, History::Applied(&last));
    assert_eq!(plan, UpdatePlan::Unchanged);
    let plan = plan_update(&manifest, None, &disown, History::Unapplied);
    assert_eq!(plan, UpdatePlan::Create(deployment("a:1")));
}

#[test]
fn a_matching_object_is_adopted_without_a_write() {
    let manifest = desired(&deployment("a:1"));
    let live = stored(&create(&manifest), &json!({}));
    let plan = plan_update(&manifest, Some(&live), &owner(), History::Unapplied);
    assert_eq!(plan, UpdatePlan::Unchanged);
}

#[test]
fn a_cluster_scoped_object_has_no_namespace() {
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a", "namespace": "x"}});
    let manifest = ParsedManifest::parse(0, &object.to_string()).unwrap();
    let created = create(&Desired::new(manifest, false).unwrap());
    assert_eq!(created["metadata"].get("namespace"), None);
}

#[test]
fn content_that_the_cluster_fills_in_is_never_replaced() {
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "a"}});
    let secrets = json!({"secrets": [{"name": "a-token"}]});
    let live = stored(&create(&desired(&account)), &secrets);
    let manifest = desired(&account);
    let plan = plan_update(&manifest, Some(&live), &owner(), History::Unapplied);
    assert_eq!(plan, UpdatePlan::Unchanged);

    let mut labelled = account.clone();
    labelled["metadata"]["labels"] = json!({"a": "b"});
    let sent = replace(&desired(&labelled), &live, History::Unapplied);
    assert_eq!(sent["secrets"], secrets["secrets"]);
    assert_eq!(sent["metadata"]["labels"], json!({"a": "b"}));
}

#[test]
fn the_manifest_owns_config_map_data() {
    let map = |data: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data});
    let manifest = desired(&map(json!({"k": "1"})));
    let live = stored(&create(&manifest), &json!({"immutable": false}));
    assert_eq!(
        plan_update(&manifest, Some(&live), &owner(), History::AppliedBefore),
        UpdatePlan::Unchanged
    );
    let mut extra = live.clone();
    extra["data"]["added"] = "x".into();
    let sent = replace(&manifest, &extra, History::AppliedBefore);
    assert_eq!(
        (&sent["data"], &sent["immutable"]),
        (&json!({"k": "1"}), &json!(false))
    );

    let empty = desired(&map(json!({})));
    let mut live = stored(&create(&empty), &json!({}));
    live.as_object_mut().unwrap().remove("data");
    assert_eq!(
        plan_update(&empty, Some(&live), &owner(), History::AppliedBefore),
        UpdatePlan::Unchanged
    );
}

#[test]
fn secret_string_data_is_compared_as_data() {
    let secret = |data: Value, strings: Value| {
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"},
            "data": data, "stringData": strings,
        })
    };
    let manifest = desired(&secret(
        json!({"a": "MQ=="}),
        json!({"b": "hush", "a": "1"}),
    ));
    let created = create(&manifest);
    assert_eq!(created["data"], json!({"a": "MQ==", "b": "aHVzaA=="}));
    assert_eq!(created.get("stringData"), None);
    let live = stored(&created, &json!({"type": "Opaque"}));
    assert_eq!(
        plan_update(&manifest, Some(&live), &owner(), History::AppliedBefore),
        UpdatePlan::Unchanged
    );
    let mut drifted = live.clone();
    drifted["data"]["c"] = "MQ==".into();
    let sent = replace(&manifest, &drifted, History::AppliedBefore);
    assert_eq!(
        (&sent["data"], &sent["type"]),
        (&created["data"], &json!("Opaque"))
    );

    let only_strings = desired(&secret(Value::Null, json!({"b": "hush"})));
    assert_eq!(create(&only_strings)["data"], json!({"b": "aHVzaA=="}));
    let conflict = secret(json!({"a": "MQ=="}), json!({"a": "2"}));
    let manifest = ParsedManifest::parse(0, &conflict.to_string()).unwrap();
    assert_eq!(
        Desired::new(manifest, true).unwrap_err().to_string(),
        "secret has different values for key a in data and stringData"
    );
}

#[test]
fn a_service_account_token_is_preserved() {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"},
        "type": "kubernetes.io/service-account-token", "data": {"extra": "MQ=="},
    });
    let manifest = desired(&secret);
    let live = stored(&create(&manifest), &json!({"data": {"token": "dG9rZW4="}}));
    assert_eq!(
        plan_update(&manifest, Some(&live), &owner(), History::AppliedBefore),
        UpdatePlan::Unchanged
    );
    let mut changed = secret.clone();
    changed["data"]["extra"] = "Mg==".into();
    let sent = replace(&desired(&changed), &live, History::Unapplied);
    assert_eq!(sent["data"], json!({"extra": "Mg==", "token": "dG9rZW4="}));
}

#[test]
fn service_addresses_and_ports_are_preserved() {
    let service = |spec: Value| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a"}, "spec": spec});
    let ports = json!([{"port": 80}, {"port": 53, "protocol": "UDP", "nodePort": 30053}]);
    let manifest = service(json!({"type": "NodePort", "selector": {"a": "b"}, "ports": ports}));
    let mut live = stored(
        &create(&desired(&manifest)),
        &json!({"spec": {
            "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "ipFamilies": ["IPv4"],
            "ipFamilyPolicy": "SingleStack", "sessionAffinity": "None",
        }}),
    );
    live["spec"]["ports"] = json!([
        {"port": 53, "protocol": "TCP", "nodePort": 30054},
        {"port": 80, "protocol": "TCP", "nodePort": 30080, "targetPort": 80},
    ]);
    let sent = replace(&desired(&manifest), &live, History::Unapplied);
    assert_eq!(
        sent["spec"],
        json!({
            "type": "NodePort", "selector": {"a": "b"},
            "ports": [{"port": 80, "nodePort": 30080}, {"port": 53, "protocol": "UDP", "nodePort": 30053}],
            "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "ipFamilies": ["IPv4"],
            "ipFamilyPolicy": "SingleStack",
        })
    );
    let internal = service(json!({"ports": [{"port": 80}]}));
    let sent = replace(&desired(&internal), &live, History::Unapplied);
    assert_eq!(
        sent["spec"]["ports"],
        json!([{"port": 80}]),
        "a ClusterIP Service has no node ports"
    );
    let headless = service(json!({"clusterIP": "None", "ports": [{"port": 80}]}));
    let sent = replace(&desired(&headless), &live, History::Unapplied);
    assert_eq!(
        (&sent["spec"]["clusterIP"], sent["spec"].get("clusterIPs")),
        (&json!("None"), None)
    );
    let external = service(json!({"type": "ExternalName", "externalName": "x.example.org"}));
    let sent = replace(&desired(&external), &live, History::Unapplied);
    assert_eq!(sent["spec"].get("clusterIP"), None);

    let local =
        json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 80}]});
    live["spec"]["healthCheckNodePort"] = 30999.into();
    let sent = replace(&desired(&service(local)), &live, History::Unapplied);
    assert_eq!(sent["spec"]["healthCheckNodePort"], 30999);
}

/// Pairwise comparison would take billions of steps here.
#[test]
fn ports_and_webhooks_are_matched_in_linear_time() {
    const COUNT: usize = 50_000;
    let ports = |assigned: bool| -> Value {
        let port = |n: usize| {
            if assigned {
                json!({"port": n, "protocol": "TCP", "nodePort": n})
            } else {
                json!({"port": n})
            }
        };
        (0..COUNT).map(port).collect()
    };
    let service = |ports: Value| {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a"},
            "spec": {"type": "NodePort", "ports": ports}})
    };
    let mut live = service(ports(true));
    live["spec"]["ports"].as_array_mut().unwrap().reverse();
    let sent = replace(&desired(&service(ports(false))), &live, History::Unapplied);
    assert_eq!(
        sent["spec"]["ports"][COUNT - 1]["nodePort"],
        json!(COUNT - 1)
    );

    let webhooks = |ca: Value| -> Value {
        let webhook = |n: usize| json!({"name": format!("w{n}"), "clientConfig": {"caBundle": ca}});
        (0..COUNT).map(webhook).collect()
    };
    let configuration = |ca: Value| {
        json!({"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "a"},
            "kind": "ValidatingWebhookConfiguration", "webhooks": webhooks(ca)})
    };
    let mut live = configuration(json!("TUlORQ=="));
    live["webhooks"].as_array_mut().unwrap().reverse();
    let sent = replace(
        &desired(&configuration(json!(""))),
        &live,
        History::Unapplied,
    );
    let config = &sent["webhooks"][COUNT - 1]["clientConfig"];
    assert_eq!(config["caBundle"], json!("TUlORQ=="));
}
