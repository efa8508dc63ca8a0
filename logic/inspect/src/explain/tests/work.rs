use super::super::work::explain_work;
use super::*;

fn manifest(kind: &str, name: &str, conditions: &[Value]) -> Value {
    json!({
        "resourceMeta": {"ordinal": 0, "group": "", "version": "v1", "kind": kind,
            "resource": "", "name": name, "namespace": "default"},
        "conditions": conditions})
}

/// Explains a work with these conditions and manifests.
fn explain_with(conditions: &[Value], manifests: &[Value]) -> Node {
    let mut work = work("c1", conditions);
    work["status"]["resourceStatus"] = json!({"manifests": manifests});
    explain_work(&read(&work))
}

fn applied() -> Value {
    condition("Applied", "True", 1, "AppliedManifestComplete", "done")
}

fn cond(type_: &str, status: &str, reason: &str) -> Value {
    condition(type_, status, 1, reason, "why")
}

/// Work conditions, manifests and the expected cause.
type Case = (Vec<Value>, Vec<Value>, String);

#[track_caller]
fn assert_causes(cases: &[Case]) {
    for (conditions, manifests, expected) in cases {
        let tree = explain_with(conditions, manifests);
        assert_eq!(cause(&tree), *expected, "{conditions:?}");
    }
}

#[test]
fn work_conditions_determine_the_cause() {
    let name = work_name("default", "web", "all");
    assert_causes(&[
        (
            healthy(),
            vec![manifest("ConfigMap", "a", &[applied()])],
            "none".to_owned(),
        ),
        (
            vec![],
            vec![],
            format!(
                "ManifestWork c1/{name} @c1 waiting NotSeen: no agent has processed it since 00:00"
            ),
        ),
        (
            vec![condition("Applied", "True", 0, "R", "done")],
            vec![manifest(
                "ConfigMap",
                "a",
                &[cond("Applied", "False", "Old")],
            )],
            format!(
                "ManifestWork c1/{name} @c1 waiting NotSeen: its agent has processed generation 0; \
                 1 is pending since ?"
            ),
        ),
        (
            vec![cond("Applied", "False", "AppliedManifestWorkFailed")],
            vec![
                manifest("ConfigMap", "a", &[applied()]),
                manifest(
                    "Widget",
                    "w",
                    &[cond("Applied", "False", "AppliedManifestFailed")],
                ),
            ],
            "Widget default/w @c1 failed AppliedManifestFailed: why since 00:00".to_owned(),
        ),
        (
            // With a bus, the hub sets this condition and no agent receives the work.
            vec![cond("Applied", "False", "NotSendable")],
            vec![],
            format!("ManifestWork c1/{name} @c1 failed NotSendable: why since 00:00"),
        ),
        (
            vec![cond("Applied", "Unknown", "R")],
            vec![],
            format!("ManifestWork c1/{name} @c1 unknown R: why since 00:00"),
        ),
        (
            vec![cond("Applied", "True", "R")],
            vec![],
            format!(
                "ManifestWork c1/{name} @c1 waiting NotSeen: it is applied, but its agent has not \
                 checked the objects yet since 00:00"
            ),
        ),
    ]);
}

#[test]
fn manifest_conditions_take_precedence_over_work_conditions() {
    assert_causes(&[
        (
            vec![
                cond("Applied", "True", "R"),
                cond("Available", "False", "R"),
            ],
            vec![manifest(
                "ConfigMap",
                "a",
                &[
                    applied(),
                    cond("Available", "False", "ResourceNotAvailable"),
                ],
            )],
            "ConfigMap default/a @c1 failed ResourceNotAvailable: why since 00:00".to_owned(),
        ),
        (
            vec![
                cond("Applied", "True", "R"),
                cond("Available", "Unknown", "R"),
            ],
            vec![manifest(
                "ConfigMap",
                "a",
                &[
                    applied(),
                    cond("Available", "Unknown", "FetchingResourceFailed"),
                ],
            )],
            "ConfigMap default/a @c1 unknown FetchingResourceFailed: why since 00:00".to_owned(),
        ),
        (
            [healthy(), vec![cond("Progressing", "True", "R")]].concat(),
            vec![manifest(
                "Job",
                "j",
                &[applied(), cond("Progressing", "True", "Rule")],
            )],
            "Job default/j @c1 waiting Rule: why since 00:00".to_owned(),
        ),
        (
            [healthy(), vec![cond("Progressing", "False", "R")]].concat(),
            vec![manifest(
                "Job",
                "j",
                &[applied(), cond("Progressing", "False", "Rule")],
            )],
            "none".to_owned(),
        ),
        (
            [
                healthy(),
                vec![
                    cond("Progressing", "True", "R"),
                    cond("Degraded", "True", "R"),
                ],
            ]
            .concat(),
            vec![manifest(
                "Job",
                "j",
                &[applied(), cond("Degraded", "True", "Rule")],
            )],
            "Job default/j @c1 failed Rule: why since 00:00".to_owned(),
        ),
    ]);
}

#[test]
fn a_terminating_work_shows_its_blockers() {
    let mut work = work("c1", &healthy());
    work["metadata"]["deletionTimestamp"] = json!(SINCE);
    let tree = explain_work(&read(&work));
    assert!(
        cause(&tree).ends_with(
            "waiting Deleting: it is being deleted, and its agent has not started cleaning up \
             since 00:00"
        ),
        "{}",
        cause(&tree)
    );
    let waits = "ManifestWork is being deleted: waiting for configmaps default/a (finalizer x/y)";
    work["status"]["conditions"] = json!([condition("Deleting", "True", 1, "WorkDeleting", waits)]);
    let tree = explain_work(&read(&work));
    assert!(
        cause(&tree).ends_with(&format!("waiting Deleting: {waits} since 00:00")),
        "{}",
        cause(&tree)
    );
}

#[test]
fn a_truncated_status_is_a_warning() {
    let mut conditions = healthy();
    conditions.push(condition("StatusTruncated", "True", 1, "R", "too large"));
    let job = manifest("Job", "done", &[cond("Complete", "True", "R")]);
    let tree = explain_with(&conditions, &[job]);
    assert_eq!(tree.children[0].state, State::Ok);
    assert_eq!(tree.warnings, ["StatusTruncated: too large"]);
    assert_eq!(tree.state, State::Ok);
}

#[test]
fn non_blocking_problems_are_warnings() {
    let feedback = condition("StatusFeedbackSynced", "False", 1, "R", "no value");
    let rule = condition(
        "Mine",
        "Unknown",
        1,
        "ConditionRuleExpressionError",
        "no such key",
    );
    let refused = condition("ConditionRulesRefused", "True", 1, "R", "reserved");
    let available = condition("Available", "True", 1, "R", "");
    let tree = explain_with(
        &healthy(),
        &[manifest(
            "ConfigMap",
            "a",
            &[applied(), available, feedback, rule, refused],
        )],
    );
    assert_eq!(
        tree.children[0].warnings,
        [
            "StatusFeedbackSynced: no value",
            "Mine: no such key",
            "ConditionRulesRefused: reserved"
        ]
    );
    assert_eq!((tree.state, cause(&tree).as_str()), (State::Ok, "none"));
}

#[test]
fn invalid_status_is_reported_and_invalid_manifests_use_their_ordinal() {
    let mut invalid = work("c1", &[]);
    invalid["status"] = json!({"conditions": 5});
    let tree = explain_work(&read(&invalid));
    assert!(
        cause(&tree).contains("unknown NotRead: failed to parse its status: invalid type"),
        "{}",
        cause(&tree)
    );
    let failed = condition("Applied", "False", 1, "R", "no kind");
    let mut manifest = manifest("", "", std::slice::from_ref(&failed));
    manifest["resourceMeta"]["ordinal"] = json!(4);
    let tree = explain_with(std::slice::from_ref(&failed), &[manifest]);
    assert_eq!(cause(&tree), "Manifest 4 @c1 failed R: no kind since 00:00");
}

#[test]
fn a_manifest_without_conditions_is_waiting() {
    let failed = condition("Applied", "False", 1, "R", "why");
    let tree = explain_with(&[failed], &[manifest("ConfigMap", "a", &[])]);
    let child = &tree.children[0];
    assert_eq!(
        (child.state, child.message.as_str()),
        (State::Waiting, "its agent has not tried to apply it")
    );
}

#[test]
fn a_single_work_is_shown_with_its_cluster_and_owner() {
    let unseen = read(&work("c1", &[]));
    let offline = json!({"reason": "AgentOffline", "name": "c1", "since": "2026-01-02T00:00:00Z"});
    let tree = explain_work_on_cluster(&unseen, None, &[serde_json::from_value(offline).unwrap()]);
    assert_eq!(
        cause(&tree),
        "ManagedCluster c1 @c1 unknown AgentAway: its agent is offline since 00:00"
    );
    let tree = explain_work_on_cluster(&unseen, None, &[]);
    assert!(
        cause(&tree).starts_with("ManifestWork c1/"),
        "{}",
        cause(&tree)
    );

    let mut set = Fleet::new(&["c1"], "so").fetched().set;
    let owner = explain_owner(&set, &[], &unseen);
    assert_eq!(owner.to_string(), "ManifestWorkReplicaSet default/web");
    assert_eq!(owner.message, "0 of 1 clusters updated, 0 available; so");
    assert!(owner.warnings.is_empty());
    set.spec.manifest_work_template.workload.manifests.clear();
    let owner = explain_owner(&set, &[], &unseen);
    assert_eq!(
        owner.warnings,
        ["the work does not match the current template"]
    );
}

#[test]
fn the_time_of_a_failure_is_corrected_by_the_difference_of_the_clocks() {
    let mut failed = condition("Applied", "False", 1, "R", "why");
    failed["lastTransitionTime"] = json!("2026-01-02T02:05:00Z");
    let message = "Out of sync. The agent's clock is 2h ahead.";
    let clock = condition(
        "ManagedClusterConditionClockSynced",
        "False",
        1,
        "R",
        message,
    );
    let managed = json!({"metadata": {}, "spec": {}, "status": {"conditions": [clock]}});
    let managed = serde_json::from_value(managed).unwrap();
    let tree = explain_work_on_cluster(&read(&work("c1", &[failed])), Some(&managed), &[]);
    let cause = cause(&tree);
    assert!(cause.ends_with("failed R: why since 00:05"), "{cause}");
}
