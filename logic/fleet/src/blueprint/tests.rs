//! Rendering, with a patcher that replaces `data`.

use muster_api::constants::RENDERED_ANNOTATION;

use muster_work::health::hub_rules::HubRule;

use super::*;

fn blueprint(data: &Value, overrides: Value) -> Result<Blueprint, BlueprintError> {
    let manifest = json!({"kind": "ConfigMap", "metadata": {"name": "a"}, "data": data});
    let template =
        serde_json::value::to_raw_value(&json!({"workload": {"manifests": [manifest]}}))?;
    let overrides = serde_json::from_value(overrides)?;
    Blueprint::new(
        template.into(),
        Variations {
            substitute: true,
            overrides,
            ..Variations::default()
        },
        Additions::default(),
    )
}

fn cluster(region: &str) -> ClusterValues {
    let labels = [("region", region), ("size", "3"), ("on", "true")];
    ClusterValues {
        labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
        claims: [
            ("sly".into(), "${cluster.name}".into()),
            ("long".into(), "x".repeat(1024)),
        ]
        .into(),
        is_suspended: false,
    }
}

const PATCHER: Patcher = |manifest, patch| {
    manifest["data"] = patch.get("data").ok_or("no data")?.clone();
    Ok(())
};

fn data(blueprint: &Blueprint, cluster: Option<&ClusterValues>) -> Result<Value, RenderError> {
    let (spec, _) = blueprint.render("c1", cluster, PATCHER)?;
    Ok(serde_json::from_str::<Value>(spec.get())?["workload"]["manifests"][0]["data"].take())
}

#[test]
fn variables_are_typed_escaped_and_evaluated_once() {
    for (text, expected) in [
        ("${cluster.name}", json!("c1")),
        (
            "${cluster.name}.${ cluster.labels['region'] }!",
            json!("c1.eu!"),
        ),
        ("${cluster.labels['size']}", json!("3")),
        ("${int(cluster.labels['size'])}", json!(3)),
        ("n${int(cluster.labels['size'])}", json!("n3")),
        ("${bool(cluster.labels['on'])}", json!(true)),
        ("${cluster.claims['sly']}", json!("${cluster.name}")),
        (
            "$${HOME} $HOME $$ $${cluster.name}",
            json!("${HOME} $HOME $$ ${cluster.name}"),
        ),
    ] {
        let blueprint = blueprint(&json!(text), json!([])).unwrap();
        assert_eq!(
            data(&blueprint, Some(&cluster("eu"))).unwrap(),
            expected,
            "{text}"
        );
    }
}

#[test]
fn a_value_that_cannot_be_had_is_an_error_of_that_cluster() {
    let many = "${cluster.claims['long']}".repeat(1025);
    for (text, values, expected) in [
        (
            "${cluster.labels['zone']}",
            Some(cluster("eu")),
            "${cluster.labels['zone']}: the cluster has no such value",
        ),
        ("${int(cluster.name)}", None, "not of that type"),
        ("${cluster.labels['region']}", None, "no ManagedCluster"),
        (&many, Some(cluster("eu")), "add up to more than"),
    ] {
        let error = data(
            &blueprint(&json!(text), json!([])).unwrap(),
            values.as_ref(),
        )
        .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn what_can_work_for_no_cluster_is_rejected_at_once() {
    let target = json!({"kind": "ConfigMap", "name": "a"});
    let entry = json!({"target": target, "jsonPatch": []});
    let selector = json!({"matchExpressions": [{"key": "a", "operator": "Like"}]});
    let lookups: Vec<_> = (0..=MAX_LOOKUPS)
        .map(|n| format!("${{cluster.labels['{n}']}}"))
        .collect();
    for (data, overrides, expected) in [
        (
            json!("${HOME}"),
            json!([]),
            "substitute: ConfigMap a: data: ${HOME}: expected cluster.name",
        ),
        (
            json!({"boards": [1, "${DS_X}"]}),
            json!([]),
            "substitute: ConfigMap a: data.boards[1]: ${DS_X}: expected",
        ),
        (json!("${cluster.name"), json!([]), "substitute: "),
        (
            json!(1),
            json!([{"target": target}]),
            "overrides[0]: expected either",
        ),
        (
            json!(1),
            json!([entry, {"target": {"kind": "Pod", "name": "a"}, "jsonPatch": []}]),
            "overrides[1].target",
        ),
        (
            json!(1),
            json!([{"target": target, "jsonPatch": [], "clusterSelector": selector}]),
            "overrides[0].clusterSelector",
        ),
        (
            json!(1),
            json!(vec![&entry; MAX_OVERRIDES + 1]),
            "overrides: more than",
        ),
        (json!(lookups), json!([]), "overrides: more than"),
    ] {
        let error = blueprint(&data, overrides).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn overrides_select_by_label_and_can_use_variables() {
    let entry = |region, patch| {
        json!({"clusterSelector": {"matchLabels": {"region": region}},
        "target": {"kind": "ConfigMap", "name": "a"}, "strategicMerge": patch})
    };
    let overrides = json!([
        entry("eu", json!({"data": "${cluster.name}"})),
        entry("us", json!({}))
    ]);
    let blueprint = blueprint(&json!("plain"), overrides).unwrap();
    assert_eq!(data(&blueprint, Some(&cluster("eu"))).unwrap(), "c1");
    assert_eq!(data(&blueprint, Some(&cluster("ap"))).unwrap(), "plain");
    assert_eq!(
        data(&blueprint, Some(&cluster("us")))
            .unwrap_err()
            .to_string(),
        "overrides[1]: ConfigMap a: no data"
    );
    let inputs = |region| blueprint.inputs(Some(&cluster(region)));
    assert!(inputs("eu") != inputs("ap") && inputs("ap") == inputs("sa"));
}

#[test]
fn a_stamp_names_the_revision_until_the_spec_is_edited() {
    let (blueprint, values) = (
        blueprint(&json!("${cluster.name}"), json!([])).unwrap(),
        cluster("eu"),
    );
    let (spec, stamp) = blueprint.render("c1", Some(&values), PATCHER).unwrap();
    let annotations = [(RENDERED_ANNOTATION.to_owned(), stamp.unwrap().to_string())].into();
    let origin = Stamp::origin(Some(&annotations), raw_spec_hash(Some(&spec)));
    assert_eq!(origin, (blueprint.hash(), blueprint.inputs(Some(&values))));
    assert_eq!(Stamp::origin(Some(&annotations), [7; 32]), ([7; 32], 0));
    assert_ne!(
        blueprint.hash(),
        Blueprint::plain(Arc::clone(blueprint.template())).hash()
    );
}

#[test]
fn a_json_patch_that_does_not_fit_names_its_manifest_and_operation() {
    let operations = json!([{"op": "test", "path": "/kind", "value": "ConfigMap"},
        {"op": "add", "path": "/metadata/annotations/zone", "value": "b"}]);
    let entry = json!({"target": {"kind": "ConfigMap", "name": "a"}, "jsonPatch": operations});
    let only_tests: Patcher = |_, patch| {
        let mut operations = patch.as_array().unwrap().iter();
        let passes = operations.all(|it| it["op"] == "test");
        Ok(passes.then_some(()).ok_or("rejected")?)
    };
    let blueprint = blueprint(&json!(1), json!([entry])).unwrap();
    assert_eq!(
        blueprint
            .render("c1", None, only_tests)
            .unwrap_err()
            .to_string(),
        "overrides[0]: ConfigMap a: jsonPatch[1] (add /metadata/annotations/zone): \
         /metadata/annotations does not exist"
    );
}

#[test]
fn parts_get_the_options_overrides_and_variables_of_the_template() {
    let manifest =
        |name| json!({"kind": "ConfigMap", "metadata": {"name": name}, "data": "${cluster.name}"});
    let template = json!({"workload": {"manifests": [manifest("a")]}, "deleteOption": {"propagationPolicy": "Orphan"}});
    let variations = json!({"substitute": true, "parts": ["p1"], "updateStrategy": {"type": "CreateOnly"},
        "overrides": [{"target": {"kind": "ConfigMap", "name": "c"}, "strategicMerge": {"data": "patched"}}]});
    let template = serde_json::value::to_raw_value(&template).unwrap().into();
    let unloaded = Blueprint::new(
        template,
        serde_json::from_value(variations).unwrap(),
        Additions::default(),
    )
    .unwrap();
    assert!(!unloaded.is_loaded() && unloaded.uses_values());
    let error = |data| unloaded.with_parts(vec![data]).unwrap_err().to_string();
    assert!(error(json!({"manifests": []})).starts_with("overrides[0].target: "));
    assert!(error(json!({"spec": {}})).starts_with("parts[0]: "));

    let data = json!({"manifests": [manifest("b"), manifest("c")]});
    let loaded = unloaded.with_parts(vec![data]).unwrap();
    assert!(loaded.is_loaded() && !loaded.uses_values());
    let (spec, stamp) = loaded.render_part(1, "c1", None, PATCHER).unwrap();
    let annotations = [(RENDERED_ANNOTATION.to_owned(), stamp.to_string())].into();
    let origin = Stamp::origin(Some(&annotations), raw_spec_hash(Some(&spec)));
    assert_eq!(origin, (unloaded.hash(), loaded.inputs(None)));
    let spec: Value = serde_json::from_str(spec.get()).unwrap();
    let manifests = &spec["workload"]["manifests"];
    assert_eq!(
        [&manifests[0]["data"], &manifests[1]["data"]],
        ["c1", "patched"]
    );
    assert_eq!(spec["deleteOption"]["propagationPolicy"], "Orphan");
    assert_eq!(
        spec["manifestConfigs"][0]["updateStrategy"]["type"],
        "CreateOnly"
    );
}

#[test]
fn errors_do_not_quote_a_secret() {
    let error = |password: &str, patch: Value| {
        let secret =
            json!({"kind": "Secret", "metadata": {"name": "a"}, "stringData": {"a": password}});
        let template = json!({"workload": {"manifests": [secret]}});
        let overrides =
            json!([{"target": {"kind": "Secret", "name": "a"}, "strategicMerge": patch}]);
        let variations = Variations {
            substitute: true,
            overrides: serde_json::from_value(overrides).unwrap(),
            ..Variations::default()
        };
        let template = serde_json::value::to_raw_value(&template).unwrap();
        let quoting: Patcher = |manifest, _| Err(manifest.to_string().into());
        match Blueprint::new(template.into(), variations, Additions::default()) {
            Ok(it) => it
                .render("c1", Some(&cluster("eu")), quoting)
                .unwrap_err()
                .to_string(),
            Err(error) => error.to_string(),
        }
    };
    for (password, patch, expected) in [
        ("a${hunter2", json!({}), "Secret a: stringData.a: ${…}"),
        (
            "a",
            json!({"stringData": {"b": "${hunter2}"}}),
            "stringData.b: ${…}",
        ),
        ("hunter2", json!({}), "Secret a: the patch does not fit"),
    ] {
        let error = error(password, patch);
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn a_health_rule_reaches_only_the_works_with_its_kind_and_is_no_revision() {
    let manifests = |kind| json!({"manifests": [{"apiVersion": "example.org/v1", "kind": kind}]});
    let large = |checks_health| {
        let checks_health = Additions {
            checks_health,
            ..Additions::default()
        };
        let template = serde_json::value::to_raw_value(&json!({"workload": manifests("Note")}));
        let variations = Variations {
            parts: vec!["a".to_owned()],
            ..Variations::default()
        };
        let first = Blueprint::new(template.unwrap().into(), variations, checks_health).unwrap();
        first.with_parts(vec![manifests("Widget")]).unwrap()
    };
    let rule = |kind: &str, healthy: &str| {
        KindRules::from([HubRule {
            kind: format!("{kind}.example.org"),
            healthy: healthy.to_owned(),
            failed: None,
            message: None,
        }])
    };
    let plain = large(true);
    assert!(plain.with_health_rules(&rule("Gadget", "true")).is_none());
    assert!(
        large(false)
            .with_health_rules(&rule("Widget", "true"))
            .is_none()
    );
    let [one, other] =
        ["true", "false"].map(|it| plain.with_health_rules(&rule("Widget", it)).unwrap());
    let has_rule = |part| {
        muster_contract::entries::has_health_rules(
            one.render_part(part, "c1", None, PATCHER).unwrap().0.get(),
        )
    };
    assert_eq!([0, 1].map(has_rule), [false, true]);
    assert_eq!(one.hash(), plain.hash());
    let is_rule_change = |to: &Blueprint| differ_in_rules_only(one.inputs(None), to.inputs(None));
    assert!(is_rule_change(&plain) && is_rule_change(&other));
    assert!(!is_rule_change(&one) && !is_rule_change(&other.with_executor(json!({}))));
}
