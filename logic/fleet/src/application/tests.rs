use kube::ResourceExt;
use muster_api::LabelSelector;
use muster_api::rollout::RolloutType;
use muster_api::set::SetOptions;
use muster_contract::hook_events;
use muster_contract::manifest::DEFAULT_MANIFEST_LIMIT_BYTES;
use muster_yaml::documents::Document;
use proptest::prelude::*;
use serde_json::{Value, from_value, json};

use super::*;
use muster_api::set::ManifestWorkReplicaSet;

fn object(api_version: &str, kind: &str, name: &str) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}})
}

fn config_map(name: &str, bytes: usize) -> Value {
    let mut map = object("v1", "ConfigMap", name);
    map["data"]["a"] = "x".repeat(bytes).into();
    map
}

fn crd(kind: &str, scope: &str) -> Value {
    let mut crd = object("apiextensions.k8s.io/v1", "CustomResourceDefinition", kind);
    crd["spec"] = json!({"group": "example.com", "names": {"kind": kind}, "scope": scope});
    crd
}

fn hook(name: &str, events: &str, weight: &str) -> Value {
    let mut job = object("batch/v1", "Job", name);
    job["metadata"]["annotations"] = json!({"helm.sh/hook": events, "helm.sh/hook-weight": weight});
    job
}

fn bundle(objects: &[Value], namespace: &str) -> Result<Bundle, ApplicationError> {
    let documents = objects.iter().zip(1..).map(|(object, line)| Document {
        origin: format!("f:{line}"),
        object: object.clone(),
    });
    Bundle::new(documents.collect(), namespace)
}

fn selector(key: &str) -> LabelSelector {
    from_value(json!({"matchLabels": {key: "true"}})).unwrap()
}

fn everywhere() -> Changes {
    Changes {
        clusters: Some(Clusters::Placements(vec!["all".to_owned()])),
        ..Changes::default()
    }
}

fn first(objects: &[Value], changes: &Changes) -> Result<Objects, ApplicationError> {
    let set = from_value(json!({"metadata": {"namespace": "apps", "name": "web"}}))?;
    Objects::new(set, None, &bundle(objects, "shop")?, changes)
}

fn again(before: &Objects, changes: &Changes) -> Result<Objects, ApplicationError> {
    let bundle = bundle(&[config_map("a", 1)], "shop")?;
    let placement = before.placements.first().cloned();
    Objects::new(before.set.clone(), placement, &bundle, changes)
}

/// The manifests of each work.
fn works(objects: &Objects) -> Vec<Vec<Value>> {
    let template = json!(objects.set.spec.manifest_work_template.workload);
    let parts = objects.parts.iter().map(|it| json!(it.data));
    let all = [template].into_iter().chain(parts);
    all.map(|it| it["manifests"].as_array().unwrap().clone())
        .collect()
}

fn names(manifests: &[Value]) -> String {
    let name = |it: &Value| {
        let text = |field| it["metadata"][field].as_str().unwrap_or_default();
        format!("{}/{}", text("namespace"), text("name"))
    };
    manifests.iter().map(name).collect::<Vec<_>>().join(" ")
}

#[test]
fn objects_get_their_namespace_and_their_order() {
    let mut elsewhere = config_map("elsewhere", 1);
    elsewhere["metadata"]["namespace"] = "other".into();
    let mut role = object("rbac.authorization.k8s.io/v1", "ClusterRole", "role");
    role["metadata"]["namespace"] = "other".into();
    let input = [
        hook("post", "post-upgrade", ""),
        object("example.com/v1", "Global", "global"),
        object("example.com/v1", "Unknown", "unknown"),
        object("apps/v1", "Deployment", "web"),
        hook("second", "post-install, pre-install", "5"),
        hook("first", "pre-upgrade,pre-delete", "-5"),
        hook("test", "test", ""),
        hook("undo", "pre-rollback,post-delete", ""),
        crd("Global", "Cluster"),
        role,
        elsewhere,
    ];
    let all = works(&first(&input, &everywhere()).unwrap()).concat();
    assert_eq!(
        names(&all),
        "/shop /Global shop/first shop/undo shop/second other/elsewhere /role shop/web /global \
         shop/unknown shop/post"
    );
    assert_eq!(
        all[2]["metadata"]["annotations"]["muster.dev/recreate"],
        "true"
    );
    let mut bundle = bundle(&input, "shop").unwrap();
    assert_eq!(bundle.left_out, ["Job test (test)"]);
    bundle.omit_later_hooks();
    assert_eq!(bundle.objects(), all.len() - 1);
    assert_eq!(
        bundle.left_out,
        ["Job test (test)", "Job undo (pre-rollback,post-delete)"]
    );
}

#[test]
fn the_target_namespace_is_added_only_if_it_could_be_missing() {
    let with_own = [config_map("a", 1), object("v1", "Namespace", "shop")];
    assert_eq!(bundle(&with_own, "shop").unwrap().objects(), 2);
    assert_eq!(bundle(&with_own, "kube-system").unwrap().objects(), 2);
    let before = first(&with_own[..1], &everywhere()).unwrap();
    let create_only = |it: &Objects| json!(it.set).to_string().contains("CreateOnly");
    assert!(create_only(&before));
    let bundle = bundle(&with_own, "shop").unwrap();
    let after = Objects::new(before.set, None, &bundle, &Changes::default()).unwrap();
    assert!(!create_only(&after));
}

#[test]
fn unusable_manifests_are_named() {
    let refusal = |objects: &[Value]| first(objects, &everywhere()).unwrap_err().to_string();
    let mut same = config_map("a", 2);
    same["metadata"]["namespace"] = "shop".into();
    assert_eq!(
        refusal(&[config_map("a", 1), same]),
        "f:2: ConfigMap a: the same object is at f:1, with other contents"
    );
    assert!(refusal(&[hook("t", "test", "")]).contains("only Helm hooks"));
    assert!(refusal(&[config_map("a", 1_460_000)]).starts_with("f:1: ConfigMap a: has 1460"));
    let many = |count, bytes| {
        let all = (0..count).map(|n| config_map(&format!("c{n}"), bytes));
        all.collect::<Vec<_>>()
    };
    assert!(refusal(&many(72, 470_000)).ends_with("a set can have 33554432"));
    assert!(refusal(&many(22_000, 1)).ends_with("a set can have 160"));
    // The least favourable size: two of them never share a work.
    let largest = first(&many(141, 237_000), &everywhere()).unwrap();
    assert_eq!(largest.parts.len(), 140);
}

#[test]
fn copies_count_once_and_hooks_of_one_name_share_a_manifest() {
    let (upgrade, install) = (
        hook("schema", "pre-upgrade", "1"),
        hook("schema", "post-install", "2"),
    );
    let crd = crd("Widget", "Namespaced");
    let input = [
        crd.clone(),
        upgrade.clone(),
        install.clone(),
        crd,
        upgrade.clone(),
    ];
    let all = works(&first(&input, &everywhere()).unwrap()).concat();
    assert_eq!(names(&all), "/shop /Widget shop/schema");
    assert_eq!(hook_events::events(&all[2]), ["post-install"]);
    let [variant] = &hook_events::variants(&all[2])[..] else {
        panic!("{}", all[2]);
    };
    assert_eq!(hook_events::events(variant), ["pre-upgrade"]);
    assert_eq!(variant["metadata"]["namespace"], "shop");

    let secret =
        |hook: &Value| json!({"apiVersion": "v1", "kind": "Secret", "metadata": hook["metadata"]});
    let mut large = upgrade.clone();
    large["spec"] = "x".repeat(128 << 10).into();
    for (input, expected) in [
        (
            [
                upgrade.clone(),
                hook("schema", "pre-install,pre-upgrade", ""),
            ],
            "is at f:1",
        ),
        (
            [upgrade.clone(), object("batch/v1", "Job", "schema")],
            "is at f:1",
        ),
        (
            [secret(&install), secret(&upgrade)],
            "the same Secret is a hook at f:1",
        ),
        ([install, large], "more than 131072 bytes"),
    ] {
        let error = bundle(&input, "shop").unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_repeated_key_gives_way_unless_that_loses_something() {
    let resolve = |pod: Value| {
        let mut web = object("apps/v1", "Deployment", "web");
        web["spec"]["template"]["spec"] = pod;
        let mut bundle = bundle(&[web], "default").map_err(|it| it.to_string())?;
        let pod = bundle.manifests[0].1.object["spec"]["template"]["spec"].take();
        Ok::<_, String>((pod, bundle.warnings))
    };
    let env = |pairs: &[(&str, &str)]| {
        let all = pairs
            .iter()
            .map(|(name, value)| json!({"name": name, "value": value}));
        json!({"containers": [{"name": "web", "env": all.collect::<Value>()}]})
    };
    let (pod, warnings) = resolve(env(&[("A", "1"), ("B", "$$(A)"), ("A", "2")])).unwrap();
    assert_eq!(pod, env(&[("B", "$$(A)"), ("A", "2")]));
    assert_eq!(
        warnings,
        [
            "f:1: Deployment web: spec.template.spec.containers[0].env has A twice; the last one counts"
        ]
    );
    let ports = |all: Value| json!({"initContainers": [{"ports": all}]});
    let (tcp, udp) = (
        json!({"containerPort": 53}),
        json!({"containerPort": 53, "protocol": "UDP"}),
    );
    let named = json!({"containerPort": 53, "protocol": "TCP", "name": "dns"});
    let alias = |names: &[&str]| json!({"ip": "192.0.2.1", "hostnames": names});
    for (input, expected) in [
        (
            env(&[("A", "1"), ("B", "$(A)"), ("A", "1")]),
            env(&[("A", "1"), ("B", "$(A)")]),
        ),
        (ports(json!([tcp, udp, named])), ports(json!([udp, named]))),
        (
            json!({"hostAliases": [alias(&["a"]), alias(&["b"])]}),
            json!({"hostAliases": [alias(&["a", "b"])]}),
        ),
    ] {
        assert_eq!(resolve(input).unwrap().0, expected);
    }
    for (input, expected) in [
        (
            env(&[("A", "1"), ("A", "$(A):2")]),
            "has A twice, and a variable refers",
        ),
        (
            ports(json!([named, tcp])),
            "has 53/TCP twice, with different names",
        ),
        (
            json!({"volumes": [{"name": "a"}, {"name": "a"}]}),
            "spec.volumes has a twice, which",
        ),
    ] {
        let error = resolve(input).unwrap_err();
        assert!(
            error.starts_with("f:1: Deployment web: ") && error.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn a_request_to_replace_a_key_lasts_until_its_values_change_again() {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": {
        "containers": [{"name": "db", "envFrom": [{"secretRef": {"name": "db"}}]}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}});
    let mut earlier = EarlierValues::default();
    // The values, whether they are requested or taken over, the annotation, and whether that is refused.
    for (values, [is_requested, takes_over], expected, is_refused) in [
        (json!({"a": "1"}), [false, false], Some("false"), false),
        (json!({"a": "2"}), [false, false], Some("false"), true),
        (json!({"b": "1"}), [false, false], Some("false"), true),
        (json!({"a": "2"}), [true, false], Some("requested"), false),
        (json!({"a": "2"}), [false, false], Some("requested"), false),
        (json!({"a": "2"}), [false, true], None, false),
        (
            json!({"a": "2", "b": "1"}),
            [false, false],
            Some("false"),
            false,
        ),
        (
            json!({"a": "2", "b": "1"}),
            [false, false],
            Some("false"),
            false,
        ),
    ] {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"},
            "stringData": values});
        let mut bundle = bundle(&[secret, pod.clone()], "default").unwrap();
        let names = Vec::from_iter(is_requested.then(|| "default/db".to_owned()));
        request_replacement(&mut bundle, &names, &[]).unwrap();
        let changed = earlier.restore_in(&mut bundle);
        let circumstances = Circumstances {
            generation: None,
            has_failed: false,
            is_update: earlier.has("db"),
            takes_over,
            overrides: [&[], &[]],
        };
        guard_values(&mut bundle, &earlier, circumstances);
        let secret = bundle.all().find(|it| it["kind"] == "Secret").unwrap();
        let annotation = secret["metadata"]["annotations"]["muster.dev/replace-values"].as_str();
        assert_eq!(
            (annotation, changed.iter().any(|it| it.is_key)),
            (expected, is_refused),
            "{values}"
        );
        if !is_refused {
            earlier.add_manifest(secret);
        }
    }
}

#[test]
fn changed_values_are_named_unless_they_are_kept() {
    let secret = |name: &str, texts: Value| {
        json!({"apiVersion": "v1", "kind": "Secret", "stringData": texts,
            "metadata": {"name": name, "namespace": "shop"}})
    };
    let mut earlier = EarlierValues::default();
    for name in ["db", "api"] {
        earlier.add_manifest(&secret(name, json!({"user": "a", "password": "old"})));
    }
    let new = json!({"user": "a", "password": "new", "added": "b"});
    let input = ["db", "api"].map(|name| secret(name, new.clone()));
    let mut set = ManifestWorkReplicaSet::default();
    let mut apply = |flag: Edit<Vec<String>>| {
        let mut bundle = bundle(&input, "default")?;
        mark_kept_values(&mut bundle, &mut set, &flag)?;
        let changed = earlier.restore_in(&mut bundle);
        assert!(changed.iter().all(|it| it.keys == ["password"]));
        let names: Vec<_> = changed.into_iter().map(|it| it.name).collect();
        Ok::<_, ApplicationError>((
            names.join(" "),
            bundle.manifests[0].1.object["stringData"].take(),
        ))
    };
    let kept = (
        "shop/api".to_owned(),
        json!({"user": "a", "password": "old", "added": "b"}),
    );
    assert_eq!(apply(Edit::Set(vec!["db".to_owned()])).unwrap(), kept);
    assert_eq!(apply(Edit::Keep).unwrap(), kept);
    assert_eq!(
        apply(Edit::Clear).unwrap(),
        ("shop/db shop/api".to_owned(), new)
    );
    let error = apply(Edit::Set(vec!["other/db".to_owned()])).unwrap_err();
    assert!(matches!(error, ApplicationError::NoSuchSecret(..)));
}

#[test]
fn a_new_set_is_safe_and_a_later_apply_keeps_what_it_does_not_mention() {
    let changes = Changes {
        clusters: Some(Clusters::Selector(selector("prod"))),
        canary: Edit::Set(selector("early")),
        progress_deadline: Some("5m".to_owned()),
        gates: Edit::Set(from_value(json!([{"type": "Manual", "after": "*"}])).unwrap()),
        on_failure: Edit::Clear,
        ..Changes::default()
    };
    let before = first(&[config_map("a", 1)], &changes).unwrap();
    let spec = json!(before.set.spec);
    assert_eq!(spec["updateStrategy"]["serverSideApply"]["force"], true);
    assert_eq!(
        [&spec["healthCheck"], &spec["hooks"]],
        ["WellKnown", "Helm"]
    );
    assert_eq!(spec["massRemoval"]["requireApproval"], true);
    assert_eq!(target_namespace(&before.set), Some("shop"));
    let same = again(&before, &Changes::default()).unwrap();
    assert_eq!(
        (&same.set, &same.placements),
        (&before.set, &before.placements)
    );

    let slower = Changes {
        max_concurrency: from_value(json!(2)).unwrap(),
        ..Changes::default()
    };
    let after = again(&before, &slower).unwrap();
    assert_eq!(
        json!(after.set.spec.placement_refs),
        json!([{"name": "web", "rolloutStrategy": {"type": "Progressive", "progressive": {
            "maxConcurrency": 2, "maxFailures": 0, "minSuccessTime": "0", "progressDeadline": "5m",
            "mandatoryDecisionGroups": [{"groupName": "canary"}]}}}])
    );
    let moved = again(&after, &everywhere()).unwrap();
    assert_eq!(
        moved.set.spec.placement_refs[0].rollout_strategy,
        after.set.spec.placement_refs[0].rollout_strategy
    );
    assert_eq!(moved.placements, []);
}

#[test]
fn flags_that_would_have_no_effect_are_refused() {
    type Change<'a> = &'a dyn Fn(&mut Changes);
    let gate = from_value(json!([{"type": "Manual", "after": "*"}])).unwrap();
    let edits: [(&str, Change<'_>); 5] = [
        ("a new set needs", &|it| it.clusters = None),
        ("--canary and --stage need", &|it| {
            it.canary = Edit::Set(selector("a"));
        }),
        ("a gate after", &|it| {
            it.gates = Edit::Set(Vec::clone(&gate));
        }),
        ("on itself", &|it| {
            it.depends_on = Edit::Set(vec!["web".to_owned()]);
        }),
        ("--max-concurrency", &|it| {
            it.strategy = Some(Turns::Of(RolloutType::All));
            it.max_concurrency = from_value(json!(1)).unwrap();
        }),
    ];
    for (expected, edit) in edits {
        let mut changes = everywhere();
        edit(&mut changes);
        let error = first(&[config_map("a", 1)], &changes).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn a_selector_does_not_overwrite_another_placement() {
    let changes = Changes {
        clusters: Some(Clusters::Selector(selector("prod"))),
        ..Changes::default()
    };
    let mut before = first(&[config_map("a", 1)], &changes).unwrap();
    before.placements[0].labels_mut().clear();
    let error = again(&before, &changes).unwrap_err();
    assert!(matches!(error, ApplicationError::ForeignPlacement(_)));
}

#[test]
fn another_selector_gets_another_placement_with_the_same_strategy_and_gates() {
    let select = |key| Changes {
        clusters: Some(Clusters::Selector(selector(key))),
        ..Changes::default()
    };
    let gate = json!([{"type": "Manual", "after": "*", "placement": "web"}]);
    let changes = Changes {
        canary: Edit::Set(selector("early")),
        gates: Edit::Set(from_value(gate).unwrap()),
        ..select("prod")
    };
    let before = first(&[config_map("a", 1)], &changes).unwrap();
    let same = again(&before, &select("prod")).unwrap();
    assert_eq!(same.placements, before.placements);
    let [left, right] = ["a", "b"].map(|key| again(&before, &select(key)).unwrap());
    let name = left.placements[0].name_any();
    assert!(name.starts_with("web-") && name != right.placements[0].name_any());
    let renamed = json!(before.set.spec)
        .to_string()
        .replace(r#""web""#, &format!("{name:?}"));
    assert_eq!(json!(left.set.spec).to_string(), renamed);
    assert_eq!(again(&left, &Changes::default()).unwrap().set, left.set);
}

#[test]
fn options_survive_as_annotations_and_new_parts_are_a_new_generation() {
    let annotated = |last: usize| {
        let input = [config_map("a", 300_000), config_map("b", last)];
        let mut objects = first(&input, &everywhere()).unwrap();
        let options = objects.set.spec.options.clone();
        objects.annotate(&SetOptions::default()).unwrap();
        let ManifestWorkReplicaSet { metadata, spec, .. } = objects.set.clone();
        assert_eq!(spec.options, SetOptions::default());
        let read = spec.options.with_annotations(metadata.annotations.as_ref());
        assert_eq!(read.unwrap(), options);
        objects
    };
    assert_ne!(annotated(300_000).set.spec, annotated(300_001).set.spec);
    let small = again(&annotated(300_000), &Changes::default()).unwrap();
    assert_eq!(
        small.set,
        first(&[config_map("a", 1)], &everywhere()).unwrap().set
    );
}

#[test]
fn a_crd_that_grows_moves_no_other_object() {
    let parts = |bytes: usize| {
        let mut crd = crd("Widget", "Namespaced");
        crd["spec"]["text"] = "x".repeat(bytes).into();
        let maps = (0..20).map(|n| config_map(&format!("c{n}"), 50_000));
        first(&maps.chain([crd]).collect::<Vec<_>>(), &everywhere())
            .unwrap()
            .parts
    };
    assert_eq!(parts(10), parts(454_000));
}

/// The size of a work while the hub keeps every object of `old` in it as a stub.
fn bytes_with_stubs(set: &ManifestWorkReplicaSet, new: &[Value], old: &[Value]) -> usize {
    let mut spec = json!(set.spec.manifest_work_template);
    let mut manifests = new.to_vec();
    for left in old {
        let metadata = &left["metadata"];
        manifests.push(
            json!({"apiVersion": left["apiVersion"], "kind": left["kind"],
            "metadata": metadata}),
        );
        let entry = json!({"updateStrategy": {"type": "ReadOnly"}, "feedbackScrapeType": "Poll",
            "resourceIdentifier": {"group": "", "resource": "configmaps",
                "namespace": metadata["namespace"], "name": metadata["name"]}});
        spec["manifestConfigs"].as_array_mut().unwrap().push(entry);
    }
    spec["workload"]["manifests"] = manifests.into();
    spec.to_string().len()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 12,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_version_fits_after_any_other(
        sizes in prop::array::uniform2(prop::collection::vec(
            prop_oneof![120 => 0..50_usize, 1 => 0..470_000_usize, 1 => 460_000..1_440_000_usize], 1..400)),
    ) {
        let [old, new] = sizes.map(|sizes| {
            let maps = sizes.iter().zip(0..).map(|(bytes, n)| config_map(&format!("c{n}"), *bytes));
            let objects = first(&maps.collect::<Vec<_>>(), &everywhere()).unwrap();
            let expected: Vec<_> = (0..sizes.len()).map(|n| format!("shop/c{n}")).collect();
            assert_eq!(names(&works(&objects).concat()[1..]), expected.join(" "));
            objects
        });
        let most = works(&old).into_iter().max_by_key(Vec::len).unwrap();
        for manifests in works(&new) {
            let bytes = bytes_with_stubs(&new.set, &manifests, &most);
            let limit = match manifests.len() {
                1 => muster_api::work::MAX_OBJECT_BYTES + 40_000,
                _ => DEFAULT_MANIFEST_LIMIT_BYTES,
            };
            prop_assert!(bytes + 2_000 < limit, "{bytes}");
        }
    }
}

#[test]
fn an_apply_keeps_an_undo_until_the_hub_has_started_it() {
    use muster_contract::annotations::UNDO_ANNOTATION;

    for (current, is_kept) in [(2, true), (3, false)] {
        let mut before = first(&[config_map("a", 1)], &everywhere()).unwrap();
        let record =
            json!({"number": current, "revision": "2", "manifests": "2", "state": "Complete"});
        before.set.annotations_mut().extend([
            (
                crate::release::RELEASE_ANNOTATION.to_owned(),
                record.to_string(),
            ),
            (UNDO_ANNOTATION.to_owned(), "1@2@1".to_owned()),
        ]);
        let after = again(&before, &Changes::default()).unwrap().set;
        assert_eq!(after.annotations().contains_key(UNDO_ANNOTATION), is_kept);
    }
}
