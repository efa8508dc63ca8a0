//! The states on which kstatus, Argo CD and kubectl were compared, with muster's verdict.

use muster_api::work::ManifestConfigOption;
use muster_contract::annotations::HEALTH_ANNOTATION;
use serde_json::json;

use super::history::{Inherited, own_failure};
use super::pods::{CurrentPods, stuck_pod};
use super::restarts::Restarts;
use super::revision::Revision;
use super::*;

/// Builds an object from words such as `spec.replicas=3` and `Available:True:Reason`. The status
/// is the default parent of a field.
pub(super) fn object(kind: &str, words: &str) -> Value {
    let api_version = match kind {
        "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" => "apps/v1",
        "Job" | "CronJob" => "batch/v1",
        "Ingress" => "networking.k8s.io/v1",
        "CustomResourceDefinition" => "apiextensions.k8s.io/v1",
        "APIService" => "apiregistration.k8s.io/v1",
        "PodDisruptionBudget" => "policy/v1",
        "HorizontalPodAutoscaler" => "autoscaling/v2",
        "Widget" => "example.org/v1",
        _ => "v1",
    };
    let mut object = json!({"apiVersion": api_version, "kind": kind, "status": {"conditions": []},
        "metadata": {"name": "p", "generation": 2, "creationTimestamp": "2026-01-01T00:00:00Z"}});
    let words = words
        .replace("ALL", "replicas=3 updatedReplicas=3 availableReplicas=3 readyReplicas=3")
        .replace("NODES", "observedGeneration=2 desiredNumberScheduled=3 currentNumberScheduled=3 numberAvailable=3 numberReady=3")
        .replace("DONE", "Progressing:True:NewReplicaSetAvailable Available:True")
        .replace("PARTITION", "spec.updateStrategy.rollingUpdate.partition");
    let defaults = match kind {
        "Deployment" => "spec.replicas=3 spec.progressDeadlineSeconds=600",
        "StatefulSet" | "ReplicaSet" => "spec.replicas=3",
        _ => "",
    };
    for word in defaults.split_whitespace().chain(words.split_whitespace()) {
        if let Some((path, value)) = word.split_once('=') {
            let is_rooted = path.starts_with("spec.") || path.starts_with("metadata.");
            let parent = if is_rooted {
                &mut object
            } else {
                &mut object["status"]
            };
            *path
                .split('.')
                .fold(parent, |parent, name| &mut parent[name]) =
                serde_json::from_str(value).unwrap_or_else(|_| value.into());
        } else {
            let parts: Vec<_> = word.split(':').collect();
            let condition = json!({"type": parts[0], "status": parts[1], "reason": parts.get(2)});
            object["status"]["conditions"]
                .as_array_mut()
                .unwrap()
                .push(condition);
        }
    }
    object
}

pub(super) fn judge(object: &Value) -> Health {
    Health::of(Gvk::of(object), object)
}

/// Row, kind, state and the start of the verdict. A `!` marks where kstatus differs.
const TABLE: &str = r#"
1 | Deployment | observedGeneration=1 | Progressing("LatestGenerationNotObserved
2 | Deployment | observedGeneration=3 ALL DONE | Progressing
3 | Deployment | ALL DONE | Succeeded
4 | Deployment | Progressing:False:ProgressDeadlineExceeded | Failed("ProgressDeadlineExceeded
5 | Deployment | replicas=3 updatedReplicas=1 | Progressing("1 of 3 pods are updated
6 | Deployment | ALL replicas=4 | Progressing("old pods that are left: 1
7 | Deployment | ALL availableReplicas=2 | Progressing("2 of 3 pods are available
8 | Deployment | ALL Progressing:True:ReplicaSetUpdated Available:True | Progressing
9 | Deployment | ALL spec.progressDeadlineSeconds=2147483647 Available:True | Succeeded
10 | Deployment | ALL Progressing:True:NewReplicaSetAvailable Available:False | Progressing
11 | Deployment | spec.paused=true ALL updatedReplicas=0 | Progressing("DeploymentPaused: it is paused
11 | Deployment | ALL Progressing:Unknown:DeploymentPaused Available:True | Progressing("DeploymentPaused
12 | Deployment | spec.replicas=0 DONE | Succeeded
13 | Deployment | ReplicaFailure:True:FailedCreate | Progressing("FailedCreate
13! | Deployment | ReplicaFailure:True:FailedCreate Progressing:False:ProgressDeadlineExceeded | Progressing("FailedCreate
14 | Deployment | spec.replicas=1 | Progressing("0 of 1 pods are created
15 | Deployment | ALL DONE availableReplicas=2 readyReplicas=2 | Progressing
16 | Widget | metadata.deletionTimestamp=now | Progressing("Terminating
17 | Deployment | observedGeneration=1 Progressing:False:ProgressDeadlineExceeded | Progressing
18 | StatefulSet | ALL PARTITION=0 observedGeneration=2 | Succeeded
19! | StatefulSet | spec.updateStrategy.type=OnDelete ALL readyReplicas=1 | Progressing("1 of 3 pods are ready
19! | StatefulSet | spec.updateStrategy.type=OnDelete | Progressing("0 of 3 pods are created
20 | StatefulSet | spec.updateStrategy.type=OnDelete ALL updateRevision=b | Succeeded
21 | StatefulSet | ALL PARTITION=2 updatedReplicas=1 | Succeeded
22 | StatefulSet | ALL PARTITION=2 updatedReplicas=0 | Progressing("0 of 1 pods are updated
23 | StatefulSet | ALL PARTITION=0 updatedReplicas=2 | Progressing
24 | StatefulSet | ALL currentReplicas=1 updateRevision=b | Progressing("1 of 3 pods are current
24 | StatefulSet | ALL currentReplicas=3 updateRevision=b | Progressing("its revision
25 | StatefulSet | ALL PARTITION=0 | Succeeded
26 | StatefulSet | ALL readyReplicas=2 | Progressing
27 | StatefulSet | ALL spec.replicas=1 PARTITION=0 | Progressing("old pods that are left: 2
28 | StatefulSet | ALL PARTITION=5 updatedReplicas=0 | Succeeded
28 | StatefulSet | ALL PARTITION=5 readyReplicas=0 | Progressing("0 of 3 pods are ready
29 | StatefulSet | ALL PARTITION=0 availableReplicas=0 | Succeeded
30 | DaemonSet | desiredNumberScheduled=0 | Progressing("NoObservedGeneration
31 | DaemonSet | observedGeneration=2 desiredNumberScheduled=0 | Succeeded
32 | DaemonSet | NODES updatedNumberScheduled=2 | Progressing("2 of 3 pods are updated
33! | DaemonSet | NODES spec.updateStrategy.type=OnDelete | Succeeded
33 | DaemonSet | NODES spec.updateStrategy.type=OnDelete numberReady=0 | Progressing("0 of 3 pods are ready
34 | DaemonSet | NODES updatedNumberScheduled=3 numberMisscheduled=2 | Succeeded
35! | ReplicationController | spec.replicas=1 | Progressing("0 of 1
35 | ReplicaSet | ReplicaFailure:True | Progressing("ReplicaFailure
36 | ReplicaSet | ALL fullyLabeledReplicas=2 | Progressing("2 of 3 pods are labelled
37 | ReplicaSet | spec.replicas=0 | Succeeded
38 | Job | | Progressing("it has not started
39! | Job | startTime=t active=1 | Progressing("it is running
40 | Job | Complete:True | Succeeded
41 | Job | Failed:True:BackoffLimitExceeded | Failed("BackoffLimitExceeded
42 | Job | spec.suspend=true Suspended:True | Succeeded
43! | Job | Suspended:False startTime=t | Progressing
44! | Job | FailureTarget:True startTime=t | Progressing
45 | CronJob | spec.suspend=true | Succeeded
46 | CronJob | lastScheduleTime=2 lastSuccessfulTime=1 | Succeeded
47 | Pod | phase=Pending PodScheduled:False:SchedulingGated | Progressing("SchedulingGated
47! | Pod | phase=Pending PodScheduled:False:Unschedulable | Progressing("Unschedulable
48 | Pod | phase=Running Ready:True | Succeeded
49 | Pod | phase=Running Ready:True spec.restartPolicy=Never | Succeeded
50 | Pod | phase=Running containerStatuses=[{"name":"c","state":{"waiting":{"reason":"CrashLoopBackOff"}},"lastState":{"terminated":{"exitCode":137,"reason":"OOMKilled"}}}] | Failed("CrashLoopBackOff: container c exited with code 137 (OOMKilled)
51! | Pod | phase=Pending containerStatuses=[{"state":{"waiting":{"reason":"ImagePullBackOff"}}}] | Failed("ImagePullBackOff
52! | Pod | phase=Failed message=evicted | Failed("PodFailed: evicted
53! | Pod | phase=Unknown | Progressing
54! | Pod | phase=Pending initContainerStatuses=[{"state":{"waiting":{"reason":"CrashLoopBackOff"}}}] | Failed
55 | Pod | phase=Running containerStatuses=[{"lastState":{"terminated":{"exitCode":1}}}] | Progressing
56 | PersistentVolumeClaim | phase=Pending spec.storageClassName=late | Progressing("Pending: it waits for a volume of StorageClass late
56! | PersistentVolumeClaim | phase=Lost | Failed
56 | PersistentVolumeClaim | phase=Bound | Succeeded
57! | Service | spec.type=LoadBalancer | Progressing
57 | Service | spec.type=ClusterIP | Succeeded
58 | Service | spec.type=LoadBalancer loadBalancer.ingress=[{}] | Succeeded
59! | Ingress | loadBalancer={} | Progressing
60 | CustomResourceDefinition | NamesAccepted:False | Failed
61 | CustomResourceDefinition | Established:False:Installing | Progressing
62 | CustomResourceDefinition | Established:True NonStructuralSchema:True | Succeeded
63! | APIService | Available:False:MissingEndpoints | Progressing("MissingEndpoints
64 | PodDisruptionBudget | DisruptionAllowed:False:InsufficientPods | Succeeded
64! | PodDisruptionBudget | DisruptionAllowed:False:SyncFailed | Failed
65 | HorizontalPodAutoscaler | AbleToScale:True ScalingActive:False:FailedGetResourceMetric | Succeeded
65! | HorizontalPodAutoscaler | AbleToScale:False:FailedGetScale | Progressing
65! | HorizontalPodAutoscaler | ScalingActive:False:InvalidSelector | Failed
66 | ConfigMap | | Succeeded
67 | Widget | Ready:True | Succeeded
67 | Widget | Ready:False | Progressing
67 | Widget | Ready:Unknown | Progressing
67! | Widget | Available:False:NoPodReady | Progressing("NoPodReady
68 | Widget | Reconciling:True Stalled:True | Progressing
68 | Widget | Stalled:True Reconciling:True | Failed
69 | Widget | | Succeeded
70! | Widget | observedGeneration="1" | Progressing
71! | Widget | conditions=[{"type":"Ready","status":"True","observedGeneration":1}] | Progressing
72! | Widget | observedGeneration="2" phase=Paused | Succeeded"#;

#[test]
fn every_state_of_the_table_has_its_verdict() {
    for line in TABLE.lines().skip(1) {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let health = judge(&object(cells[1], cells[2]));
        assert!(
            format!("{health:?}").starts_with(cells[3]),
            "{line}: {health:?}"
        );
        let conditions = health.conditions(1, Timestamp::UNIX_EPOCH);
        assert_eq!(Health::from_conditions(&conditions), Some(health));
    }
}

#[test]
fn only_the_pods_of_the_current_template_count() {
    let message = r#"conditions=[{"type":"Progressing","message":"\"web-5d9\""}]"#;
    for (kind, words, expected) in [
        (
            "Deployment",
            &*format!("observedGeneration=2 {message}"),
            Some("a=b,pod-template-hash=5d9"),
        ),
        (
            "Deployment",
            &format!("observedGeneration=1 {message}"),
            None,
        ),
        (
            "StatefulSet",
            "observedGeneration=2 updateRevision=db-1",
            Some("a=b,controller-revision-hash=db-1"),
        ),
        ("Job", "", Some("a=b")),
        ("Widget", "observedGeneration=2", None),
    ] {
        let workload = object(kind, &format!("spec.selector.matchLabels.a=b {words}"));
        let selector = CurrentPods::of(&workload, &Revision::Unknown).map(|pods| pods.selector);
        assert_eq!(selector.as_deref(), expected, "{kind} {words}");
    }
}

#[test]
fn the_worst_pod_explains_its_workload() {
    let waiting = |reason| {
        object(
            "Pod",
            &format!(r#"containerStatuses=[{{"state":{{"waiting":{{"reason":"{reason}"}}}}}}]"#),
        )
    };
    for (kind, reasons, expected) in [
        (
            "ReplicaSet",
            ["ErrImagePull", "CrashLoopBackOff"],
            "Failed(\"CrashLoopBackOff",
        ),
        (
            "ReplicaSet",
            ["ContainerCreating", "ErrImagePull"],
            "Progressing(\"ErrImagePull, in pod p",
        ),
        (
            "ReplicaSet",
            ["ContainerCreating", ""],
            "Progressing(\"0 of 3",
        ),
        (
            "Job",
            ["CrashLoopBackOff", ""],
            "Progressing(\"CrashLoopBackOff",
        ),
    ] {
        let workload = object(kind, "spec.selector.matchLabels.a=b observedGeneration=2");
        let pods = CurrentPods::of(&workload, &Revision::Unknown).unwrap();
        let health = pods
            .explain(
                judge(&workload),
                &reasons.map(waiting),
                &Inherited::default(),
            )
            .health;
        assert!(format!("{health:?}").starts_with(expected), "{health:?}");
    }
}

#[test]
fn the_request_is_recognized_and_static_kinds_are_not_watched() {
    use muster_contract::entries::{has_health_request, health_request};

    assert!(has_health_request(&[serde_json::from_value(
        health_request()
    )
    .unwrap()]));
    assert!(!has_health_request(&[ManifestConfigOption::default()]));
    for (kind, expected) in [("ConfigMap", false), ("Deployment", true), ("Widget", true)] {
        assert_eq!(applies_to(Gvk::of(&object(kind, ""))), expected);
    }
}

#[test]
fn one_exit_of_a_new_pod_fails_only_a_deployment_that_asks_for_it() {
    let state = r#""state":{"running":{}},"lastState":{"terminated":{"exitCode":7}}"#;
    let pods = [object(
        "Pod",
        &format!(r#"containerStatuses=[{{{state},"restartCount":1}}]"#),
    )];
    for (annotation, replicas, is_failed) in [
        ("no-restarts", 2, true),
        ("no-restarts", 1, false),
        ("", 2, false),
    ] {
        let mut workload = deployment(&format!(
            "replicas={replicas} updatedReplicas=1 Progressing:True"
        ));
        workload["metadata"]["annotations"] = json!({HEALTH_ANNOTATION: annotation});
        let current = CurrentPods::of(&workload, &Revision::Unknown).unwrap();
        let health = current
            .explain(judge(&workload), &pods, &Inherited::default())
            .health;
        assert_eq!(health.is_failed(), is_failed, "{health:?}");
        assert_eq!(health.text().contains("exited with code 7"), is_failed);
    }
}

fn crashing(restarts: u32) -> Value {
    let state = r#""state":{"waiting":{"reason":"CrashLoopBackOff"}}"#;
    let statuses = format!(r#"containerStatuses=[{{{state},"restartCount":{restarts}}}]"#);
    object("Pod", &statuses)
}

fn deployment(words: &str) -> Value {
    let mut workload = object("Deployment", &format!("observedGeneration=2 {words}"));
    workload["spec"]["selector"] = json!({"matchLabels": {"a": "b"}});
    workload["status"]["conditions"][0]["message"] = r#"ReplicaSet "web-1""#.into();
    workload
}

#[test]
fn a_crash_from_before_the_template_counts_once_it_recurs() {
    let workload = deployment("Progressing:True:ReplicaSetUpdated");
    let inherited = Inherited::new(None, &[crashing(4)]);
    let pods = CurrentPods::of(&workload, &Revision::Unknown).unwrap();
    let with = |pod| pods.explain(judge(&workload), &[pod], &inherited).health;
    let Health::Progressing(Cause { text, .. }) = with(crashing(4)) else {
        panic!("an old crash has failed the template");
    };
    assert!(text.ends_with("in pod p (from before this template)"));
    assert!(matches!(with(crashing(5)), Health::Failed(_)));
    let mut other = crashing(4);
    other["metadata"]["uid"] = "other".into();
    assert!(matches!(with(other), Health::Failed(_)));
}

#[test]
fn an_old_failure_of_the_object_itself_is_a_wait_unless_it_is_final() {
    let widget = |words| object("Widget", &format!("Stalled:True {words}"));
    let late = deployment("Progressing:False:ProgressDeadlineExceeded");
    let job = object("Job", "Failed:True");
    for (before, now, is_excused) in [
        (late.clone(), late, true),
        (widget(""), widget(""), true),
        (widget(""), widget("metadata.generation=3"), true),
        (
            widget("observedGeneration=2"),
            widget("metadata.generation=3 observedGeneration=3"),
            false,
        ),
        (crashing(1), crashing(1), true),
        (crashing(1), crashing(2), false),
        (job.clone(), job, false),
    ] {
        let inherited = Inherited::new(own_failure(&before, &judge(&before)), &[]);
        let health = inherited.excuse(&now, judge(&now));
        assert_eq!(
            matches!(health, Health::Progressing(_)),
            is_excused,
            "{now}"
        );
    }
}

#[test]
fn a_failure_that_is_older_than_the_spec_is_a_wait_without_any_memory() {
    for (words, status_day, is_excused) in [
        ("", 1, true),
        ("", 2, false),
        ("", 3, false),
        ("observedGeneration=2", 1, false),
    ] {
        let mut widget = object("Widget", &format!("Stalled:True {words}"));
        let entry = |field: &str, day: u8| json!({"fieldsV1": {field: {}}, "time": format!("2026-01-0{day}T00:00:00Z")});
        widget["metadata"]["managedFields"] =
            json!([entry("f:spec", 2), entry("f:status", status_day)]);
        let health = Inherited::default().excuse(&widget, judge(&widget));
        assert_eq!(!health.is_failed(), is_excused, "{widget}");
    }
}

#[test]
fn a_pod_waits_for_a_node_beyond_the_deadline_of_its_deployment() {
    let workload = deployment("Progressing:False:ProgressDeadlineExceeded");
    let pods = CurrentPods::of(&workload, &Revision::Unknown).unwrap();
    let with = |words| {
        let pod = object("Pod", words);
        pods.explain(judge(&workload), &[pod], &Inherited::default())
            .health
    };
    assert_eq!(
        with("PodScheduled:False:Unschedulable"),
        Health::Progressing("Unschedulable, in pod p".into())
    );
    assert!(matches!(with("phase=Running"), Health::Failed(_)));
}

/// Returns a pod whose container has these states: `running`, `waiting`, or the minute of a crash.
fn pod_with(state: &str, last: &str, restarts: u32) -> Value {
    let state_of = |word: &str| match word {
        "" => json!({}),
        "running" => json!({"running": {}}),
        "waiting" => json!({"waiting": {"reason": "ContainerCreating"}}),
        minute => {
            json!({"terminated": {"exitCode": 3, "reason": "Error", "message": "no\n\u{1b}database ",
            "finishedAt": format!("2026-01-01T00:{minute}:00Z")}})
        }
    };
    let ready = if state == "running" { "True" } else { "False" };
    let mut pod = object("Pod", &format!("phase=Running Ready:{ready}"));
    pod["status"]["containerStatuses"] = json!([{"name": "web", "restartCount": restarts,
        "state": state_of(state), "lastState": state_of(last)}]);
    pod
}

fn explained(workload: &Value, pod: Value) -> Finding {
    let pods = CurrentPods::of(workload, &Revision::Unknown).unwrap();
    pods.explain(judge(workload), &[pod], &Inherited::default())
}

const EXIT: &str = "container web exited with code 3 (Error): no database, in pod p";

#[test]
fn a_crash_is_named_with_its_message_and_fails_when_it_recurs() {
    let workload = deployment("Progressing:True:ReplicaSetUpdated");
    let with = |pod| explained(&workload, pod).health;
    assert_eq!(
        with(pod_with("20", "", 0)),
        Health::Progressing(EXIT.into())
    );
    assert_eq!(
        with(pod_with("20", "01", 1)),
        Health::Progressing(EXIT.into())
    );
    assert_eq!(
        with(pod_with("20", "19", 1)),
        Health::failed("CrashLoopBackOff", EXIT)
    );

    let job = object(
        "Job",
        "spec.selector.matchLabels.a=b Failed:True:BackoffLimitExceeded",
    );
    let mut pod = pod_with("20", "", 0);
    pod["status"]["phase"] = "Failed".into();
    assert_eq!(
        explained(&job, pod.clone()).health,
        Health::failed("BackoffLimitExceeded", EXIT)
    );
    assert_eq!(explained(&workload, pod), judge(&workload).into());
}

#[test]
fn a_termination_message_is_bounded_and_left_out_if_it_may_be_the_log() {
    let workload = deployment("Progressing:True:ReplicaSetUpdated");
    let text = |policy: &str, reason: &str| {
        let mut pod = pod_with("20", "", 0);
        pod["spec"]["containers"] = json!([{"name": "web", "terminationMessagePolicy": policy}]);
        let exit = &mut pod["status"]["containerStatuses"][0]["state"]["terminated"];
        (exit["message"], exit["reason"]) = (
            format!("first {} last", "ä".repeat(4000)).into(),
            reason.into(),
        );
        explained(&workload, pod).health.text().to_owned()
    };
    for shown in [
        text("File", "Error"),
        text("FallbackToLogsOnError", "StartError"),
    ] {
        assert!(
            shown.contains(": first ä") && shown.ends_with("ä last, in pod p"),
            "{shown}"
        );
        assert!(shown.chars().count() < 320, "{shown}");
    }
    assert_eq!(
        text("FallbackToLogsOnError", "Error"),
        "container web exited with code 3 (Error), in pod p"
    );
}

#[test]
fn the_last_warning_of_a_pod_that_is_not_ready_is_the_cause() {
    let workload = deployment("Progressing:True:ReplicaSetUpdated");
    let event = |reason, second| json!({"reason": reason, "message": "so", "lastTimestamp": format!("2026-01-01T00:00:0{second}Z")});
    let events = [
        event("Unhealthy", 2),
        event("FailedMount", 1),
        event("BackOff", 3),
    ];
    let with = |pod| explained(&workload, pod).with_warnings(&events).health;
    assert_eq!(
        with(pod_with("waiting", "", 0)).text(),
        "Unhealthy: so, in pod p"
    );
    assert_eq!(
        with(pod_with("20", "", 0)).text(),
        format!("{EXIT}, after Unhealthy: so")
    );
    assert_eq!(with(pod_with("running", "", 0)), judge(&workload));

    let events = [json!({"reason": "Unhealthy", "message": "Readiness probe failed"})];
    let with = |pod| explained(&workload, pod).with_warnings(&events).health;
    assert_eq!(with(pod_with("20", "", 0)).text(), EXIT);
    assert!(
        with(pod_with("waiting", "", 0))
            .text()
            .contains("Readiness probe")
    );
}

#[test]
fn a_restart_begins_the_time_again_and_a_second_one_fails_until_it_has_passed() {
    use std::time::Duration;
    let (time, mut restarts) = (Duration::from_secs(30), Restarts::default());
    let (restarted, failed) = (
        Health::progressing("Restarted", EXIT),
        Health::failed("RepeatedRestarts", EXIT),
    );
    for (second, count, expected, is_over) in [
        (0, 5, &Health::Succeeded, false),
        (22, 6, &restarted, false),
        (25, 6, &Health::Succeeded, false),
        (44, 7, &failed, false),
        (73, 7, &failed, false),
        (74, 7, &Health::Succeeded, false),
        (104, 7, &Health::Succeeded, true),
    ] {
        let (now, pods) = (
            Duration::from_secs(second),
            [pod_with("running", "20", count)],
        );
        let finding = restarts.judge(Health::Succeeded.into(), &pods, time, now);
        assert_eq!(
            (&finding.health, restarts.is_over(time, now)),
            (expected, is_over),
            "{second}"
        );
        assert!(finding.suspect.is_none_or(|it| it.is_previous));
    }
}

#[test]
fn only_a_pod_that_was_ready_interrupts_the_time() {
    let (now, time) = (
        std::time::Duration::ZERO,
        std::time::Duration::from_secs(30),
    );
    let (ready, mut added) = (pod_with("running", "", 0), pod_with("waiting", "", 0));
    added["metadata"]["uid"] = "added".into();
    let (mut restarts, waits) = (Restarts::default(), Health::progressing("", "1 of 2"));
    let mut is_healthy = |own: &Health, pods: &[Value]| {
        restarts.judge(own.clone().into(), pods, time, now).health == Health::Succeeded
    };
    assert!(!is_healthy(&waits, &[ready.clone(), added.clone()]));
    assert!(is_healthy(&Health::Succeeded, std::slice::from_ref(&ready)));
    assert!(is_healthy(&waits, &[ready, added.clone()]));
    assert!(!is_healthy(&waits, &[pod_with("waiting", "", 0), added]));
}

#[test]
fn the_stuck_pod_of_a_stateful_set_is_named() {
    let words = "spec.selector.matchLabels.a=b observedGeneration=2 updateRevision=db-1";
    let pods = CurrentPods::of(&object("StatefulSet", words), &Revision::Unknown).unwrap();
    assert_eq!(pods.others.unwrap(), "a=b,controller-revision-hash!=db-1");
    let ready = object("Pod", "phase=Running Ready:True");
    assert_eq!(stuck_pod(std::slice::from_ref(&ready)), None);
    let health = format!("{:?}", stuck_pod(&[ready, crashing(1)]).unwrap());
    assert!(health.starts_with("Progressing(\"StuckPod: delete pod p"));
}

#[test]
fn a_new_custom_resource_waits_for_its_status_for_a_while() {
    for (kind, words, now, waits) in [
        ("Widget", "", "2026-01-01T00:00:29Z", true),
        ("Widget", "", "2026-01-01T00:00:30Z", false),
        ("Widget", "", "2025-12-31T23:00:00Z", false),
        ("Widget", "phase=Up", "2026-01-01T00:00:01Z", false),
        ("Service", "", "2026-01-01T00:00:01Z", false),
    ] {
        let object = object(kind, words);
        let gvk = Gvk::of(&object);
        let health = Health::before_first_status(gvk, &object, now.parse().unwrap());
        assert_eq!(health.is_some(), waits, "{kind} {words} {now}");
        assert!(health.is_none_or(|it| it.needs_polling(gvk)));
    }
}

#[test]
fn only_a_claim_that_no_pod_has_asked_for_may_stay_unbound() {
    let mut claim = object("PersistentVolumeClaim", "spec.storageClassName=late");
    assert_eq!(claims::class_to_check(&claim), Some("late"));
    let pod = |name| json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": name}}]}});
    assert!(!claims::is_mounted(&claim, &[pod("other")]));
    assert!(claims::is_mounted(&claim, &[pod("other"), pod("p")]));
    claim["metadata"]["annotations"] = json!({"volume.kubernetes.io/selected-node": "n"});
    assert_eq!(claims::class_to_check(&claim), None);
}

#[test]
fn an_annotation_exempts_an_object() {
    for mut object in [crashing(1), object("APIService", ""), object("Widget", "")] {
        object["metadata"]["annotations"] = json!({HEALTH_ANNOTATION: "ignore"});
        assert_eq!(judge(&object), Health::Succeeded);
        let now = "2026-01-01T00:00:01Z".parse().unwrap();
        let first = Health::before_first_status(Gvk::of(&object), &object, now);
        assert_eq!(first, None);
    }
}
