use proptest::prelude::*;

use super::*;

fn matches(item: Value, operation: Operation, group: &str, version: &str, resource: &str) -> bool {
    let rule = rule("ns", "r", json!([item]));
    let of = TypeFacts {
        group,
        version,
        resource,
        namespaced: true,
    };
    rule.items[0].matches(operation, of, Some("ns"), &labels(&[]))
}

#[test]
fn resources_are_named_in_any_case_and_by_two_wildcards() {
    for (pattern, resource, expected) in [
        ("*", "pods", true),
        ("pods", "Pods", true),
        ("  Pods ", "pods", true),
        ("pods", "services", false),
        ("pods/*", "pods/log", true),
        ("pods/*", "pods/status", true),
        ("pods/*", "pods", false),
        ("pods/*", "deployments/status", false),
        ("pods/log", "pods/log", true),
        ("Pods/Log", "pods/log", true),
        ("pods/log", "pods/status", false),
        ("pods/log", "pods", false),
        ("pods", "pods/log", false),
        ("pod*", "pods", false), // no globs
        ("*s", "pods", false),
        ("*/*", "pods/log", false),
    ] {
        let of = matches(
            json!({"resources": [pattern]}),
            Operation::Create,
            "",
            "v1",
            resource,
        );
        assert_eq!(of, expected, "{pattern:?} and {resource}");
    }
    // The rule is rejected, and the pattern matches nothing, not even an empty name.
    for resource in ["pods", ""] {
        assert!(!ResourcePattern::parse("").matches(resource));
    }
    for pattern in ["*", "pods", "pods/*", "pods/log"] {
        assert_eq!(ResourcePattern::parse(pattern).to_string(), pattern);
    }
}

#[test]
fn operations_are_all_or_those_named() {
    use Operation::{Create, Delete, Update};
    let taken = |operations: Value| -> Vec<Operation> {
        let item = json!({"operations": operations, "resources": ["pods"]});
        let matches = |operation: &Operation| matches(item.clone(), *operation, "", "v1", "pods");
        Operation::ALL.into_iter().filter(matches).collect()
    };
    assert_eq!(taken(json!([])), [Create, Update, Delete]);
    assert_eq!(taken(json!(null)), [Create, Update, Delete]);
    assert_eq!(taken(json!(["*"])), [Create, Update, Delete]);
    assert_eq!(taken(json!(["*", "CREATE"])), [Create, Update, Delete]);
    assert_eq!(taken(json!(["CREATE"])), [Create]);
    assert_eq!(taken(json!(["CREATE", "UPDATE"])), [Create, Update]);
    assert_eq!(taken(json!(["DELETE"])), [Delete]);
    let texts = Operation::ALL.map(|operation| operation.to_string());
    assert_eq!(texts, ["CREATE", "UPDATE", "DELETE"]);
}

#[test]
fn groups_are_all_or_those_named() {
    for (groups, group, expected) in [
        (json!([]), "apps", true),
        (json!([]), "", true),
        (json!(["*"]), "apps", true),
        (json!(["*"]), "", true),
        (json!([""]), "", true),
        (json!([""]), "apps", false),
        (json!(["apps"]), "batch", false),
        (json!(["apps"]), "", false),
        (json!(["", "apps"]), "", true),
        (json!(["", "apps"]), "apps", true),
        (json!([" apps "]), "apps", true),
        (json!(["app"]), "apps", false),
    ] {
        let item = json!({"apiGroups": groups, "resources": ["*"]});
        let of = matches(item, Operation::Create, group, "v1", "pods");
        assert_eq!(of, expected, "{groups} and {group:?}");
    }
}

#[test]
fn versions_are_all_or_those_named() {
    for (versions, version, expected) in [
        (json!([]), "v1", true),
        (json!([]), "v1beta1", true),
        (json!(["*"]), "v1beta1", true),
        (json!(["v1"]), "v1beta1", false),
        (json!(["v1", "v1beta1"]), "v1beta1", true),
    ] {
        let item = json!({"apiVersions": versions, "resources": ["*"]});
        let of = matches(item, Operation::Create, "apps", version, "pods");
        assert_eq!(of, expected, "{versions} and {version}");
    }
}

#[test]
fn facets_of_two_items_do_not_mix() {
    let rule = rule(
        "ns",
        "r",
        json!([
            {"operations": ["CREATE"], "resources": ["pods"]},
            {"operations": ["UPDATE"], "resources": ["services"]},
        ]),
    );
    let matches = |operation: Operation, resource: &str| {
        let of = TypeFacts {
            group: "",
            version: "v1",
            resource,
            namespaced: true,
        };
        let matches = |item: &ItemSelector| item.matches(operation, of, Some("ns"), &labels(&[]));
        rule.items.iter().any(matches)
    };
    assert!(matches(Operation::Create, "pods") && matches(Operation::Update, "services"));
    assert!(!matches(Operation::Update, "pods") && !matches(Operation::Create, "services"));
}

#[test]
fn scopes_do_not_mix() {
    let matches = |rule: &CompiledRule, resource: &str, namespace: Option<&str>| {
        let of = TypeFacts {
            group: "",
            version: "v1",
            resource,
            namespaced: namespace.is_some(),
        };
        let matches =
            |item: &ItemSelector| item.matches(Operation::Create, of, namespace, &labels(&[]));
        rule.items.iter().any(matches)
    };
    let own = rule("ns", "r", json!([{"resources": ["*"]}]));
    assert!(!matches(&own, "nodes", None));
    let cluster = cluster_rule("r", json!([{"scope": "Cluster", "resources": ["*"]}]));
    assert!(matches(&cluster, "nodes", None));
    assert!(!matches(&cluster, "pods", Some("ns")));
    assert!(!cluster.items[0].matches_object(Some("ns"), &labels(&[])));
    let both = json!([
        {"scope": "Cluster", "resources": ["nodes"]},
        {"scope": "Namespaced", "resources": ["pods"]},
    ]);
    let both = cluster_rule("r", both);
    assert!(matches(&both, "nodes", None));
    for namespace in ["a", "b"] {
        assert!(matches(&both, "pods", Some(namespace)));
    }
    assert!(!matches(&both, "pods", None) && !matches(&both, "nodes", Some("a")));
}

/// The object's namespace is checked regardless of the type's scope.
#[test]
fn a_watch_rule_stays_in_its_namespace() {
    let own = rule("tilt-playground", "r", json!([{"resources": ["*"]}]));
    let everywhere = cluster_rule("r", json!([{"scope": "Namespaced", "resources": ["*"]}]));
    for (namespace, expected) in [
        (Some("tilt-playground"), true),
        (Some("gitops-reverser"), false),
        (Some("tilt-playground-2"), false),
        (None, false),
    ] {
        assert_eq!(
            own.items[0].matches_object(namespace, &labels(&[])),
            expected
        );
        let of_all = everywhere.items[0].matches_object(namespace, &labels(&[]));
        assert_eq!(of_all, namespace.is_some());
    }
}

#[test]
fn labels_are_those_of_kubernetes() {
    let matches = |selector: Value, of: &[(&str, &str)]| {
        let item = json!([{"resources": ["pods"], "labelSelector": selector}]);
        rule("ns", "r", item).items[0].matches_object(Some("ns"), &labels(of))
    };
    let ignore = json!({
        "matchLabels": {"app": "myapp"},
        "matchExpressions": [{"key": "example.com/ignore", "operator": "DoesNotExist"}],
    });
    assert!(matches(ignore.clone(), &[("app", "myapp"), ("x", "y")]));
    let ignored = [("app", "myapp"), ("example.com/ignore", "")];
    assert!(!matches(ignore.clone(), &ignored));
    assert!(!matches(ignore, &[("app", "other")]));
    let expression = |operator: &str, values: Value| json!({"matchExpressions": [{"key": "a", "operator": operator, "values": values}]});
    for (operator, values, of_x, of_other, of_none) in [
        ("In", json!(["x", "y"]), true, false, false),
        ("NotIn", json!(["x", "y"]), false, true, true),
        ("Exists", json!([]), true, true, false),
        ("DoesNotExist", json!(null), false, false, true),
    ] {
        let selector = expression(operator, values);
        assert_eq!(matches(selector.clone(), &[("a", "x")]), of_x, "{operator}");
        assert_eq!(
            matches(selector.clone(), &[("a", "z")]),
            of_other,
            "{operator}"
        );
        assert_eq!(matches(selector, &[("b", "x")]), of_none, "{operator}");
    }
    assert!(matches(json!({}), &[]) && matches(json!(null), &[("a", "x")]));
}

/// An item before compilation.
#[derive(Debug, Clone)]
struct Written {
    operations: Vec<&'static str>,
    groups: Vec<&'static str>,
    versions: Vec<&'static str>,
    resources: Vec<&'static str>,
    label: Option<&'static str>,
    scope: &'static str,
}

fn some(of: &'static [&'static str], min: usize) -> impl Strategy<Value = Vec<&'static str>> {
    prop::collection::vec(prop::sample::select(of), min..3)
}

fn written() -> impl Strategy<Value = Written> {
    (
        some(&["CREATE", "UPDATE", "DELETE", "*"], 0),
        some(&["", "apps", "*"], 0),
        some(&["v1", "v2", "*"], 0),
        some(&["pods", "Nodes", "*", "pods/*", "pods/log"], 1),
        prop::option::of(prop::sample::select(&["x", "y"][..])),
        prop::sample::select(&["Own", "Cluster", "Namespaced"][..]),
    )
        .prop_map(
            |(operations, groups, versions, resources, label, scope)| Written {
                operations,
                groups,
                versions,
                resources,
                label,
                scope,
            },
        )
}

impl Written {
    fn compile(&self) -> ItemSelector {
        let mut item = json!({
            "operations": self.operations,
            "apiGroups": self.groups,
            "apiVersions": self.versions,
            "resources": self.resources,
        });
        if let Some(label) = self.label {
            item["labelSelector"] = json!({"matchLabels": {"l": label}});
        }
        let rule = if self.scope == "Own" {
            rule("ns", "r", json!([item]))
        } else {
            item["scope"] = json!(self.scope);
            cluster_rule("r", json!([item]))
        };
        rule.items[0].clone()
    }

    /// A naive model of matching.
    fn matches(
        &self,
        operation: &str,
        (group, version, resource): (&str, &str, &str),
        namespace: Option<&str>,
        label: Option<&str>,
    ) -> bool {
        let of = |list: &[&str], one: &str| {
            list.is_empty() || list.contains(&"*") || list.contains(&one)
        };
        let resource = resource.to_lowercase();
        let of_resource = self.resources.iter().any(|pattern| {
            let pattern = pattern.to_lowercase();
            pattern == "*"
                || pattern == resource
                || pattern == "pods/*" && resource.starts_with("pods/")
        });
        let there = match self.scope {
            "Own" => namespace == Some("ns"),
            "Cluster" => namespace.is_none(),
            _ => namespace.is_some(),
        };
        of(&self.operations, operation)
            && of(&self.groups, group)
            && of(&self.versions, version)
            && of_resource
            && there
            && (self.label.is_none() || self.label == label)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// Matching agrees with the model, and the type and object checks together agree with the full
    /// one.
    #[test]
    fn matching_agrees_with_a_naive_model(
        written in written(),
        operation in prop::sample::select(&Operation::ALL[..]),
        group in prop::sample::select(&["", "apps", "batch"][..]),
        version in prop::sample::select(&["v1", "v2", "v3"][..]),
        resource in prop::sample::select(&["pods", "PODS", "nodes", "pods/log", "pods/x", "a"][..]),
        namespace in prop::option::of(prop::sample::select(&["ns", "other"][..])),
        label in prop::option::of(prop::sample::select(&["x", "y", "z"][..])),
    ) {
        let item = written.compile();
        let of = TypeFacts { group, version, resource, namespaced: namespace.is_some() };
        let labels = label.map(|label| ("l".to_owned(), label.to_owned()));
        let labels = labels.into_iter().collect();
        let expected = written.matches(operation.as_str(), (group, version, resource), namespace, label);
        prop_assert_eq!(item.matches(operation, of, namespace, &labels), expected);
        let halves = item.operations.contains(operation)
            && item.matches_type(of)
            && item.matches_object(namespace, &labels);
        prop_assert_eq!(halves, expected);
    }
}
