use proptest::prelude::*;

use super::*;

/// Returns the sinks and rules for a change of an unlabelled object, once per stream.
fn routes(
    plan: &RulePlan,
    rules: &RuleSnapshot,
    resource: &str,
    operation: Operation,
    namespace: &str,
) -> Vec<(String, Vec<String>)> {
    let routes = plan.routes(rules, |_| true, |_| false).into_iter();
    let routes = routes.filter(|(key, _)| {
        let own = key.namespace.as_deref();
        key.resource.to_string() == resource && own.is_none_or(|own| own == namespace)
    });
    let interests = routes
        .flat_map(|(_, sinks)| sinks)
        .filter_map(|(sink, of)| {
            let interest = of.of(Some(namespace), &labels(&[]))?;
            let rules = interest.of(operation).iter().map(ToString::to_string);
            Some((sink.to_string(), rules.collect::<Vec<_>>()))
        });
    interests.filter(|(_, rules)| !rules.is_empty()).collect()
}

fn plan_and_rules(rules: impl IntoIterator<Item = CompiledRule>) -> (RulePlan, RuleSnapshot) {
    let rules = snapshot(rules);
    let plan = plan_rules(&rules, &catalog(scan()), &Exclusions::default());
    (plan, rules)
}

fn goes_to(sink: &str, rules: &[&str]) -> (String, Vec<String>) {
    let rules = rules.iter().map(|rule| (*rule).to_owned()).collect();
    (sink.to_owned(), rules)
}

#[test]
fn an_event_goes_to_a_sink_once() {
    let item = |operations: &[&str]| json!([{"resources": ["secrets"], "operations": operations}]);
    let mut other = rule("ns", "c", item(&["*"]));
    other.destination = "mqtt".into();
    let (plan, rules) = plan_and_rules([
        rule("ns", "a", item(&["CREATE"])),
        rule("ns", "b", item(&["CREATE", "UPDATE"])),
        other,
    ]);
    let routes = |operation| routes(&plan, &rules, "secrets.v1", operation, "ns");
    let mqtt = goes_to("mqtt", &["ns/c"]);
    let both = goes_to("git", &["ns/a", "ns/b"]);
    assert_eq!(routes(Operation::Create), [both, mqtt.clone()]);
    assert_eq!(
        routes(Operation::Update),
        [goes_to("git", &["ns/b"]), mqtt.clone()]
    );
    assert_eq!(routes(Operation::Delete), [mqtt]);

    let (plan, rules) = plan_and_rules([]);
    assert_eq!(plan, RulePlan::default());
    assert_eq!(
        super::routing::routes(&plan, &rules, "secrets.v1", Operation::Create, "ns"),
        []
    );
}

/// The first item is refused, and must not match events on the second item's stream.
#[test]
fn an_item_without_a_stream_takes_no_event_of_another() {
    let mut scan = scan();
    add(
        &mut scan,
        "b.example.com",
        "v1",
        true,
        vec![found("widgets", "Widget", true)],
    );
    let rules = snapshot([rule(
        "ns",
        "r",
        json!([
            {"resources": ["widgets"], "operations": ["CREATE"]},
            {"resources": ["widgets"], "operations": ["DELETE"], "apiGroups": ["b.example.com"]},
        ]),
    )]);
    let plan = plan_rules(&rules, &catalog(scan), &Exclusions::default());
    let routes = |operation| routes(&plan, &rules, "widgets.v1.b.example.com", operation, "ns");
    assert_eq!(routes(Operation::Create), []);
    assert_eq!(routes(Operation::Delete), [goes_to("git", &["ns/r"])]);
}

/// Namespace and labels are checked for every object.
#[test]
fn an_event_of_another_object_goes_nowhere() {
    let item = json!([{"resources": ["secrets"], "labelSelector": {"matchLabels": {"a": "b"}}}]);
    let (plan, rules) = plan_and_rules([rule("ns", "r", item)]);
    let routes = plan.routes(&rules, |_| true, |_| false);
    let audience = &routes.values().next().unwrap()["git"];
    let goes = |namespace, pairs: &[(&str, &str)]| audience.of(namespace, &labels(pairs)).is_some();
    assert!(goes(Some("ns"), &[("a", "b")]));
    assert!(!goes(Some("ns"), &[("a", "c")]) && !goes(Some("ns"), &[]));
    assert!(!goes(Some("other"), &[("a", "b")]) && !goes(None, &[("a", "b")]));
}

/// Each rule gets its own operations on its own objects.
#[test]
fn rules_of_one_sink_differ_in_labels_and_operations() {
    let item = |label: &str, operations: &[&str]| {
        json!([{"resources": ["secrets"], "operations": operations,
            "labelSelector": {"matchLabels": {"a": label}}}])
    };
    let (plan, rules) = plan_and_rules([
        rule("ns", "one", item("1", &["CREATE", "UPDATE"])),
        rule("ns", "two", item("2", &[])),
        rule(
            "ns",
            "any",
            json!([{"resources": ["secrets"], "operations": ["CREATE"]}]),
        ),
    ]);
    let routes = plan.routes(&rules, |_| true, |_| false);
    let audience = &routes.values().next().unwrap()["git"];
    let is_active = |interest: &Interest, operation: Operation| -> Vec<String> {
        let rules = interest.of(operation).iter();
        rules.map(ToString::to_string).collect()
    };
    let of = |label| audience.of(Some("ns"), &labels(&[("a", label)])).unwrap();
    let (one, two, other) = (of("1"), of("2"), of("3"));
    for (operation, expected) in [
        (
            Operation::Create,
            [
                vec!["ns/any", "ns/one"],
                vec!["ns/any", "ns/two"],
                vec!["ns/any"],
            ],
        ),
        (Operation::Update, [vec!["ns/one"], vec!["ns/two"], vec![]]),
        (Operation::Delete, [vec![], vec!["ns/two"], vec![]]),
    ] {
        let of_all = [&one, &two, &other].map(|interest| is_active(interest, operation));
        assert_eq!(of_all, expected, "{operation}");
    }
    let all = is_active(audience.all(), Operation::Create);
    assert_eq!(all, ["ns/any", "ns/one", "ns/two"]);
}

/// Namespaced rules join the cluster-wide stream of their sink.
#[test]
fn a_namespace_is_a_part_of_the_cluster() {
    let of_namespace = rule("ns", "r", json!([{"resources": ["secrets"]}]));
    let mut of_cluster = cluster_rule(
        "all",
        json!([{"scope": "Namespaced", "resources": ["secrets"], "operations": ["CREATE"]}]),
    );
    let streams = |rules: [CompiledRule; 2], refused: bool| -> Vec<String> {
        let (plan, rules) = plan_and_rules(rules);
        let routes = plan.routes(&rules, |_| true, |_| refused).into_iter();
        let streams = routes.map(|(key, sinks)| {
            let sinks: Vec<_> = sinks.keys().map(ToString::to_string).collect();
            format!(
                "{} {}",
                key.namespace.as_deref().unwrap_or("*"),
                sinks.join(",")
            )
        });
        streams.collect()
    };
    let both = [of_namespace.clone(), of_cluster.clone()];
    assert_eq!(streams(both.clone(), false), ["* git"]);
    // While the cluster-wide stream is refused, each has its own.
    assert_eq!(streams(both.clone(), true), ["* git", "ns git"]);
    let (plan, rules) = plan_and_rules(both);
    let update = |namespace| routes(&plan, &rules, "secrets.v1", Operation::Update, namespace);
    assert_eq!(update("ns"), [goes_to("git", &["ns/r"])]);
    assert_eq!(update("other"), []);
    let none = plan.routes(&rules, |sink| sink != "git", |_| false);
    assert!(none.is_empty());
    // Different sinks do not share routes.
    of_cluster.destination = "mqtt".into();
    let others = streams([of_namespace, of_cluster], false);
    assert_eq!(others, ["* mqtt", "ns git"]);
}

/// A plan from older rules must not route events for them.
#[test]
fn a_rule_that_is_gone_routes_nothing() {
    let item = json!([{"resources": ["secrets"]}, {"resources": ["configmaps"]}]);
    let (plan, rules) = plan_and_rules([rule("ns", "r", item)]);
    let routes =
        |rules: &RuleSnapshot| routes(&plan, rules, "secrets.v1", Operation::Create, "ns").len();
    assert_eq!(routes(&rules), 1);
    assert_eq!(routes(&snapshot([])), 0);
    let fewer = rule("ns", "r", json!([{"resources": ["configmaps"]}]));
    let position = rules.rules.values().next().unwrap();
    let secrets = ResourcePattern::parse("secrets");
    let of_secrets = |item: &ItemSelector| item.resources.contains(&secrets);
    assert_eq!(position.items.iter().position(of_secrets), Some(1));
    assert_eq!(routes(&snapshot([fewer])), 0);
}

#[derive(Debug, Clone)]
struct Sketch {
    cluster: bool,
    sink: &'static str,
    resources: Vec<&'static str>,
    versions: Vec<&'static str>,
    operations: Vec<&'static str>,
}

fn sketch() -> impl Strategy<Value = Sketch> {
    let some =
        |of: &'static [&'static str], min| prop::collection::vec(prop::sample::select(of), min..3);
    (
        any::<bool>(),
        prop::sample::select(&["git", "mqtt"][..]),
        some(&["widgets", "secrets", "*", "ghosts"], 1),
        some(&["v1", "v1beta1", "*"], 0),
        some(&["CREATE", "UPDATE"], 0),
    )
        .prop_map(|(cluster, sink, resources, versions, operations)| Sketch {
            cluster,
            sink,
            resources,
            versions,
            operations,
        })
}

impl Sketch {
    fn compile(&self, name: &str) -> CompiledRule {
        let item = json!({
            "scope": "Namespaced",
            "resources": self.resources,
            "apiVersions": self.versions,
            "operations": self.operations,
        });
        let mut rule = if self.cluster {
            cluster_rule(name, json!([item]))
        } else {
            rule("ns", name, json!([item]))
        };
        rule.destination = self.sink.into();
        rule
    }

    /// Returns whether the rule should receive this event.
    fn wants(&self, resource: &str, version: &str, operation: Operation, namespace: &str) -> bool {
        let named = |list: &[&str], one: &str| list.contains(&one);
        let of_version = if self.versions.is_empty() || named(&self.versions, "*") {
            version == "v1"
        } else {
            named(&self.versions, version)
        };
        (self.cluster || namespace == "ns")
            && (named(&self.resources, "*") || named(&self.resources, resource))
            && of_version
            && (self.operations.is_empty() || named(&self.operations, operation.as_str()))
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    /// An event reaches a sink exactly if one of its rules matches, and every stream belongs to a
    /// rule.
    #[test]
    fn events_reach_the_sinks_that_want_them(
        sketches in prop::collection::vec(sketch(), 0..5),
        operation in prop::sample::select(&Operation::ALL[..]),
        (resource, group, version) in prop::sample::select(&[
            ("widgets", ".example.io", "v1"),
            ("widgets", ".example.io", "v1beta1"),
            ("secrets", "", "v1"),
        ][..]),
        namespace in prop::sample::select(&["ns", "other"][..]),
    ) {
        let rules = sketches.iter().enumerate().map(|(n, sketch)| sketch.compile(&format!("r{n}")));
        let (plan, rules) = plan_and_rules(rules);
        let full = format!("{resource}.{version}{group}");
        let reached = routes(&plan, &rules, &full, operation, namespace);
        for sink in ["git", "mqtt"] {
            let wanted = sketches.iter().any(|sketch| {
                sketch.sink == sink && sketch.wants(resource, version, operation, namespace)
            });
            let through = reached.iter().filter(|(to, _)| to == sink).count();
            prop_assert_eq!(through, usize::from(wanted), "{}: {:?}", sink, plan);
        }
        for key in plan.streams.keys() {
            prop_assert!(plan.rules.values().any(|part| part.streams.contains(key)));
        }
        for part in plan.rules.values() {
            prop_assert!(part.streams.is_sorted());
            prop_assert!(part.streams.iter().all(|key| plan.streams.contains_key(key)));
        }
    }
}
