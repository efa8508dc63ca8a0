//! Rendering, with a patcher that replaces `data`.

use muster_api::constants::RENDERED_ANNOTATION;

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
        },
        false,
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
            "substitute: ${HOME}: expected cluster.name",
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
        "overrides[1]: no data"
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
