//! Tests of what a forced apply takes over, and what it leaves alone.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_apimachinery::fieldpath::{Branch, Element, FieldSet, path_text};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::writers::{entries_of, fields_of};
use super::*;
use crate::apply::{Desired, History, UpdatePlan, plan_update};
use crate::ownership::Owner;
use crate::protection::{ORIGIN_ANNOTATION, OVERWRITTEN_ANNOTATION};

const US: &str = "work-agent";
const CONTAINER: &str = r#".spec.template.spec.containers[name="web"]"#;

fn parsed(manifest: &Value) -> ParsedManifest {
    ParsedManifest {
        ordinal: 0,
        object: manifest.clone(),
    }
}

fn intent(manifest: &Value, force: bool) -> Intent {
    let config = serde_json::from_value(json!({ "force": force })).unwrap();
    Intent::new(parsed(manifest), true, &config, Arc::default()).unwrap()
}

fn object(api_version: &str, kind: &str, mut content: Value) -> Value {
    content["apiVersion"] = api_version.into();
    content["kind"] = kind.into();
    content["metadata"]["name"] = "web".into();
    content
}

fn workload(kind: &str, spec: &Value) -> Value {
    object("apps/v1", kind, json!({ "spec": spec }))
}

fn pod(spec: &Value) -> Value {
    workload("Deployment", &json!({"template": {"spec": spec}}))
}

fn container(mut fields: Value) -> Value {
    fields["name"] = "web".into();
    pod(&json!({ "containers": [fields] }))
}

/// The fields that a write of `value` owns. An update owns their parents too.
fn written(value: &Value, is_update: bool) -> FieldSet {
    let branch = |step: Element, value: &Value| {
        let below = written(value, is_update);
        let member = is_update || below.is_empty() || matches!(step, Element::Key(_));
        Branch {
            step,
            member,
            below,
        }
    };
    let item = |item: &Value| {
        let key = [("name".to_owned(), item.get("name")?.clone())];
        Some(branch(Element::key(key.into_iter().collect()), item))
    };
    match value {
        Value::Object(fields) => (fields.iter())
            .map(|(name, value)| branch(Element::field(name), value))
            .collect(),
        Value::Array(items) => items.iter().filter_map(item).collect(),
        _ => FieldSet::default(),
    }
}

fn entry(manager: &str, operation: &str, object: &Value) -> Value {
    let identity = FieldSet::of_fields(&[&["apiVersion"], &["kind"], &["metadata", "name"]]);
    let fields = written(object, operation == "Update").recursive_difference(&identity);
    let fields = fields.difference(&FieldSet::of_fields(&[&["metadata"]]));
    json!({"manager": manager, "operation": operation, "apiVersion": object["apiVersion"],
        "fieldsV1": fields.to_json()})
}

fn stored(object: &Value, origin: Option<&str>, entries: &[Value]) -> Value {
    let mut live = object.clone();
    live["metadata"]["uid"] = "u".into();
    live["metadata"]["resourceVersion"] = "7".into();
    live["metadata"]["managedFields"] = entries.into();
    if let Some(origin) = origin {
        live["metadata"]["annotations"][ORIGIN_ANNOTATION] = origin.into();
    }
    live
}

/// Sends all preparations, and checks their form and number.
fn prepared(intent: &Intent, live: &Value) -> Value {
    let mut live = live.clone();
    for _ in 0..=3 {
        let Some(patch) = intent.preparation(&live, true) else {
            return live;
        };
        let entries = &patch["metadata"]["managedFields"];
        let expected = json!({"uid": "u", "resourceVersion": "7", "managedFields": entries});
        assert_eq!(patch, json!({ "metadata": expected }));
        live["metadata"]["managedFields"] = entries.clone();
    }
    panic!("more than three preparations: {live}");
}

fn paths(live: &Value, manager: &str) -> BTreeSet<String> {
    let entries = entries_of(live)
        .iter()
        .filter(|it| it["manager"] == manager);
    let paths = entries.flat_map(|it| fields_of(it).paths());
    paths.map(|it| path_text(&it)).collect()
}

fn owns(live: &Value, manager: &str, part: &str) -> bool {
    paths(live, manager).iter().any(|it| it.contains(part))
}

fn sent(intent: &Intent, live: &Value) -> Value {
    match intent.plan(Some(live), None).unwrap() {
        IntentPlan::Apply(object) => object,
        IntentPlan::Unchanged => panic!("nothing sent"),
    }
}

fn updated(manifest: &Value, live: &Value) -> UpdatePlan {
    let owner = Owner {
        name: "record".into(),
        uid: "1".into(),
        ..Owner::default()
    };
    let desired = Desired::new(parsed(manifest), true).unwrap();
    let owner = OwnerChange::new(owner, false);
    plan_update(&desired, Some(live), &owner, History::AppliedBefore)
}

fn variables(names: &[&str]) -> Value {
    let env = names.iter().map(|name| json!({"name": name, "value": "1"}));
    container(json!({"env": env.collect::<Value>()}))
}

#[test]
fn each_deploy_tool_keeps_only_the_fields_that_the_manifest_lacks() {
    let (ours, theirs) = (variables(&["A"]), variables(&["A", "B"]));
    let b = ["", ".name", ".value"].map(|it| format!(r#"{CONTAINER}.env[name="B"]{it}"#));
    for (tool, operation) in [
        ("helm", "Update"),
        ("helm", "Apply"),
        ("kubectl-client-side-apply", "Update"),
        ("kubectl", "Apply"),
        ("argocd-controller", "Update"),
        ("argocd-controller", "Apply"),
        ("kustomize-controller", "Apply"),
        ("helm-controller", "Update"),
    ] {
        let entries = [
            entry(tool, operation, &theirs),
            entry("operator", "Apply", &theirs),
            entry("work-agent-2", "Apply", &theirs),
            entry(US, "Apply", &ours),
        ];
        let live = stored(&theirs, Some("taken-over"), &entries);
        let after = prepared(&intent(&ours, true), &live);
        assert_eq!(paths(&after, tool), b.clone().into(), "{tool}");
        assert_eq!(entries_of(&after)[1..], entries[1..]);
        assert_eq!(intent(&ours, false).preparation(&live, true), None);
    }
}

#[test]
fn a_hotfix_that_went_into_the_manifest_goes_with_it() {
    let old = variables(&["A", "B"]);
    let entries = [
        entry("kubectl-set", "Update", &old),
        entry(US, "Apply", &old),
    ];
    let live = stored(&old, None, &entries);
    assert_eq!(intent(&old, true).preparation(&live, true), None);
    let after = prepared(&intent(&variables(&["A"]), true), &live);
    assert!(owns(&after, "kubectl-set", "\"A\"") && !owns(&after, "kubectl-set", "\"B\""));
}

#[test]
fn a_dropped_structure_takes_its_defaults_along_but_a_map_no_foreign_key() {
    let ours = json!({"readinessProbe": {"httpGet": {"port": 80}},
        "options": {"a": 1}, "labels": {"a": "1"}});
    let theirs = json!({"readinessProbe": {"httpGet": {"port": 80, "scheme": "HTTP"}},
        "options": {"a": 1, "default": 2}, "labels": {"a": "1", "theirs": "2"}});
    let (ours, theirs) = (container(ours), container(theirs));
    let entries = [entry("helm", "Update", &theirs), entry(US, "Apply", &ours)];
    for (origin, keeps_default) in [(Some("taken-over"), false), (None, true)] {
        let live = stored(&theirs, origin, &entries);
        let after = prepared(&intent(&container(json!({})), true), &live);
        assert!(!owns(&after, "helm", "readinessProbe") && owns(&after, "helm", "labels.theirs"));
        assert_eq!(owns(&after, "helm", "options.default"), keeps_default);
    }
}

#[test]
fn a_patched_object_stays_whole_and_a_succeeded_manifest_is_overwritten_first() {
    let map = |data: Value| object("v1", "ConfigMap", json!({ "data": data }));
    let (ours, next) = (map(json!({"a": "1", "b": "1"})), map(json!({"b": "1"})));
    let next = intent(&next, true);
    for (theirs, overwrites) in [
        (map(json!({"a": "1", "b": "1", "c": "1"})), false),
        (ours.clone(), true),
    ] {
        let entries = [
            entry("kubectl", "Apply", &theirs),
            entry(US, "Apply", &ours),
        ];
        let mut live = stored(&theirs, Some("adopted"), &entries);
        assert_eq!(next.preparation(&live, true), None);
        assert!(!intent(&ours, true).overwrites(&live));
        assert_eq!(next.overwrites(&live), overwrites);
        assert_eq!(next.prediction(&live).is_some(), overwrites);
        live["metadata"]["annotations"][OVERWRITTEN_ANNOTATION] = "true".into();
        assert!(!next.overwrites(&live) && !owns(&prepared(&next, &live), "kubectl", "data.a"));
    }
}

#[test]
fn a_value_that_another_tool_has_applied_as_text_is_its_own() {
    let secret = |content: Value| object("v1", "Secret", content);
    let text = |name: &str, value: &str| secret(json!({"stringData": {name: value}}));
    let entries = [entry("helm", "Apply", &text("a", "one"))];
    let values = secret(json!({"data": {"a": "b25l"}}));
    let live = stored(&values, Some("adopted"), &entries);
    for (name, value, overwrites) in [("a", "one", false), ("a", "two", true), ("b", "two", false)]
    {
        let next = intent(&text(name, value), true);
        assert_eq!(next.overwrites(&live), overwrites, "{name}: {value}");
    }
}

#[test]
fn the_annotation_of_a_client_side_apply_says_what_is_succeeded() {
    let ours = container(json!({"image": "a", "workingDir": "/"}));
    let defaulted =
        container(json!({"image": "a", "workingDir": "/", "imagePullPolicy": "Always"}));
    let entries = [
        entry("kubectl-client-side-apply", "Update", &defaulted),
        entry(US, "Apply", &ours),
    ];
    let mut live = stored(&defaulted, Some("adopted"), &entries);
    for (applied, overwrites) in [(&ours, true), (&defaulted, false)] {
        live["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] =
            applied.to_string().into();
        let next = intent(&container(json!({"image": "a"})), true);
        assert_eq!(next.overwrites(&live), overwrites);
    }
}

#[test]
fn the_old_member_of_a_union_becomes_ours_alone() {
    let rolling = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0}});
    let strategy = |kind, field: &str, value: &Value| workload(kind, &json!({ field: value }));
    let probe = |it: Value| container(json!({ "readinessProbe": it }));
    let hook = |it: Value| container(json!({"lifecycle": {"preStop": it}}));
    let env = |it: Value| container(json!({ "env": [it] }));
    let volume = |source: &str| pod(&json!({"volumes": [{"name": "v", source: {"a": 1}}]}));
    let service = |it: Value| object("v1", "Service", json!({ "spec": it }));
    let from = |source: &str| env(json!({"name": "A", "valueFrom": {source: {"key": "a"}}}));
    let value = env(json!({"name": "A", "value": "1"}));
    for (old, new, member) in [
        (
            strategy("Deployment", "strategy", &rolling),
            strategy(
                "Deployment",
                "strategy",
                &json!({"type": "Recreate", "rollingUpdate": null}),
            ),
            ".rollingUpdate",
        ),
        (
            strategy("StatefulSet", "updateStrategy", &rolling),
            strategy(
                "StatefulSet",
                "updateStrategy",
                &json!({"type": "OnDelete"}),
            ),
            ".rollingUpdate",
        ),
        (
            probe(json!({"httpGet": {"port": 1}})),
            probe(json!({"grpc": {"port": 1}})),
            ".httpGet",
        ),
        (
            hook(json!({"exec": {"command": ["a"]}})),
            hook(json!({"sleep": {}})),
            ".exec",
        ),
        (volume("emptyDir"), volume("secret"), ".emptyDir"),
        (value.clone(), from("secretKeyRef"), "].value"),
        (from("secretKeyRef"), value, ".valueFrom"),
        (
            from("secretKeyRef"),
            from("configMapKeyRef"),
            ".secretKeyRef",
        ),
        (
            service(json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ["a"]})),
            service(json!({"type": "ClusterIP"})),
            ".loadBalancerSourceRanges",
        ),
    ] {
        let live = stored(&old, None, &[entry("other", "Apply", &old)]);
        let after = prepared(&intent(&new, true), &live);
        let ours: Vec<_> = paths(&after, US).into_iter().collect();
        assert!(
            matches!(&ours[..], [only] if only.ends_with(member)),
            "{ours:?}"
        );
        assert!(!owns(&after, "other", member), "{after}");

        let mut predicted = intent(&new, true).prediction(&live).unwrap();
        assert_eq!(predicted["metadata"]["resourceVersion"], "7");
        assert_eq!(
            predicted["spec"].take(),
            intent(&new, true).manifest()["spec"]
        );

        assert_eq!(intent(&old, true).preparation(&live, true), None);
        assert_eq!(intent(&new, false).preparation(&live, true), None);
        let adopted = stored(&old, Some("adopted"), entries_of(&live));
        assert_eq!(intent(&new, true).preparation(&adopted, true), None);
        assert!(intent(&new, true).overwrites(&adopted));
    }
}

#[test]
fn null_is_not_sent_unless_it_has_a_meaning() {
    let spec = json!({"a": null, "l": [{"b": null}, null], "values": {"c": null}});
    let manifest = |kind| object("example.com/v1", kind, json!({ "spec": spec }));
    let spec_of = |kind, force| intent(&manifest(kind), force).manifest()["spec"].clone();
    assert_eq!(
        spec_of("Widget", true),
        json!({"l": [{}, null], "values": {}})
    );
    assert_eq!(spec_of("HelmRelease", true)["values"], spec["values"]);
    assert_eq!(spec_of("Widget", false), spec);
    let secret = object("v1", "Secret", json!({"stringData": {"a": null}}));
    assert_eq!(intent(&secret, true).manifest()["data"], json!({"a": ""}));
}

#[test]
fn dropped_replicas_keep_their_number_unless_it_is_zero() {
    let new = workload("Deployment", &json!({"paused": true}));
    for (replicas, owner, force, expected) in [
        (6, US, true, json!(6)),
        (6, US, false, json!(null)),
        (6, "autoscaler", true, json!(null)),
        (0, US, true, json!(null)),
    ] {
        let old = workload("Deployment", &json!({ "replicas": replicas }));
        let live = stored(&old, None, &[entry(owner, "Apply", &old)]);
        let object = sent(&intent(&new, force), &live);
        assert_eq!(object["spec"]["replicas"], expected);
        assert_eq!(
            object["metadata"]["resourceVersion"].is_null(),
            expected.is_null()
        );
    }
}

fn certificate(text: &str) -> String {
    STANDARD.encode(format!("-----BEGIN CERTIFICATE-----\n{text}"))
}

fn with_bundle(bundle: &str) -> [Value; 3] {
    let config = json!({ "caBundle": bundle });
    [
        object(
            "admissionregistration.k8s.io/v1",
            "MutatingWebhookConfiguration",
            json!({"webhooks": [{"name": "a", "clientConfig": config}]}),
        ),
        object(
            "apiextensions.k8s.io/v1",
            "CustomResourceDefinition",
            json!({"spec": {"conversion": {"webhook": {"clientConfig": config}}}}),
        ),
        object(
            "apiregistration.k8s.io/v1",
            "APIService",
            json!({ "spec": config }),
        ),
    ]
}

#[test]
fn an_injected_bundle_replaces_a_stand_in_but_no_certificate() {
    let (injected, own) = (certificate("injected"), certificate("own"));
    for (bundle, is_stand_in) in [
        ("", true),
        ("Cg==", true),
        ("dG9kbw==", true),
        (&*own, false),
    ] {
        for (mut manifest, filled) in with_bundle(bundle).into_iter().zip(with_bundle(&injected)) {
            let live = stored(&filled, None, &[entry("injector", "Update", &filled)]);
            let has_bundle = |it: &Value, force| {
                sent(&intent(it, force), &live)
                    .to_string()
                    .contains("caBundle")
            };
            assert_eq!(has_bundle(&manifest, true), !is_stand_in, "{manifest}");
            assert!(has_bundle(&manifest, false));
            assert_eq!(
                updated(&manifest, &live) == UpdatePlan::Unchanged,
                is_stand_in
            );
            let desired = Desired::new(parsed(&manifest), true).unwrap();
            assert_eq!(
                desired.missing_in(&live).first_field().is_none(),
                is_stand_in
            );

            let ours = stored(&filled, None, &[entry(US, "Apply", &filled)]);
            let plan = intent(&manifest, true).plan(Some(&ours), None);
            assert_eq!(plan == Ok(IntentPlan::Unchanged), is_stand_in);

            manifest["metadata"]["annotations"]["cert-manager.io/inject-ca-from"] = "a/b".into();
            assert!(!has_bundle(&manifest, true));
        }
    }
}

#[test]
fn an_empty_field_is_left_to_a_controller_but_not_to_a_person() {
    for (kind, field, empty, filled) in [
        (
            "Secret",
            "data",
            json!({"tls.crt": ""}),
            json!({"tls.crt": "YQ=="}),
        ),
        (
            "ServiceAccount",
            "imagePullSecrets",
            json!([]),
            json!([{"name": "a"}]),
        ),
    ] {
        let [manifest, filled] = [&empty, &filled].map(|it| object("v1", kind, json!({field: it})));
        for (manager, is_left) in [("rotator", true), ("kubectl-edit", false), (US, false)] {
            let live = stored(&filled, None, &[entry(manager, "Update", &filled)]);
            assert_eq!(
                sent(&intent(&manifest, true), &live)[field] != empty,
                is_left
            );
        }
    }
    let role = json!({"aggregationRule": {}, "rules": []});
    let role = object("rbac.authorization.k8s.io/v1", "ClusterRole", role);
    assert_eq!(
        sent(&intent(&role, true), &stored(&role, None, &[])).get("rules"),
        None
    );
}

#[test]
fn additions_by_hand_are_named_without_their_values() {
    let (manifest, mut fixed) = (variables(&["A"]), variables(&["A", "SKIP"]));
    fixed["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] = "now".into();
    let additions = |manager, origin, force| {
        let mut entries = [
            entry(US, "Apply", &manifest),
            entry(manager, "Update", &fixed),
        ];
        entries[1]["time"] = "2027-01-01T00:00:00Z".into();
        intent(&manifest, force).additions(&stored(&fixed, origin, &entries))
    };
    let path = format!(r#"{}.env[name="SKIP"]"#, &CONTAINER[1..]);
    for manager in ["kubectl-set", "kubectl-client-side-apply"] {
        let expected = format!("not in the manifest: {path} (by {manager})");
        assert_eq!(additions(manager, None, true), Some(expected));
    }
    assert_eq!(additions("injector", None, true), None);
    assert_eq!(
        additions("kubectl-client-side-apply", Some("taken-over"), true),
        None
    );
    assert_eq!(additions("kubectl-set", Some("adopted"), true), None);
    assert_eq!(additions("kubectl-set", None, false), None);
}

fn names() -> impl Strategy<Value = BTreeSet<&'static str>> {
    prop::collection::btree_set(prop::sample::select(vec!["a", "b", "c", "d"]), 0..4)
}

fn any_deployment() -> impl Strategy<Value = Value> {
    let handler = prop::option::of(prop::sample::select(vec!["exec", "httpGet", "tcpSocket"]));
    (names(), handler).prop_map(|(names, handler)| {
        let mut object = variables(&names.into_iter().collect::<Vec<_>>());
        if let Some(handler) = handler {
            object["spec"]["template"]["spec"]["containers"][0]["livenessProbe"] =
                json!({handler: {"port": 1}});
        }
        object
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 256, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn preparations_end_and_free_exactly_the_variables_that_we_had(
        (theirs, old, new) in (any_deployment(), any_deployment(), any_deployment()),
        operation in prop::sample::select(vec!["Apply", "Update"]),
        earlier in prop::sample::select(vec![(US, "Apply"), (US, "Update"), ("work-agent-2", "Apply")]),
    ) {
        let entries = [entry("helm", operation, &theirs), entry(earlier.0, earlier.1, &old)];
        let live = stored(&theirs, Some("taken-over"), &entries);
        let after = prepared(&intent(&new, true), &live);
        for name in ["\"a\"", "\"b\"", "\"c\"", "\"d\""] {
            let was_ours = owns(&live, earlier.0, name);
            prop_assert_eq!(owns(&after, US, name), was_ours);
            prop_assert_eq!(owns(&after, "helm", name), owns(&live, "helm", name) && !was_ours);
        }
        let adopted = stored(&theirs, Some("adopted"), &entries);
        for (live, force) in [(&adopted, true), (&live, false)] {
            let after = prepared(&intent(&new, force), live);
            prop_assert_eq!(&entries_of(&after)[0], &entries[0]);
        }
    }

    #[test]
    fn a_secret_keeps_the_values_of_exactly_the_keys_that_stay(
        (old, new) in (names(), names()),
        (keeps, force, is_text) in any::<(bool, bool, bool)>(),
    ) {
        let values = |keys: &BTreeSet<&str>, value: &str| -> Value {
            keys.iter().map(|key| (*key, value)).collect()
        };
        let live = object("v1", "Secret", json!({"data": values(&old, "b2xk")}));
        let live = stored(&live, None, &[entry(US, "Apply", &live)]);
        let content = if is_text && keeps {
            json!({"stringData": values(&new, "new")})
        } else {
            json!({"data": values(&new, "bmV3")})
        };
        let mut manifest = object("v1", "Secret", content);
        manifest["metadata"]["annotations"][muster_contract::annotations::KEEP_VALUES_ANNOTATION] = keeps.to_string().into();
        let value = |key| if keeps && old.contains(key) { "b2xk" } else { "bmV3" };
        let expected: Value = new.iter().map(|key| (*key, value(key))).collect();
        prop_assert_eq!(&sent(&intent(&manifest, force), &live)["data"], &expected);
        let UpdatePlan::Replace(replacement) = updated(&manifest, &live) else {
            panic!("the annotation is new");
        };
        prop_assert_eq!(&replacement["data"], &expected);
    }
}
