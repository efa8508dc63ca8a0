//! States of custom resources, with muster's verdict.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::operators::RULES;
use super::words::Meaning;
use crate::health::tests::{judge, object};
use crate::health::{Health, applies_to, is_unreadable, needs_time};
use muster_contract::manifest::Gvk;

/// A state, and the start of its verdict. A line without `|` names the type of those that follow.
const CONVENTIONS: &str = r#"
example.org Widget
| Succeeded
size=3 phase=Shipped Polished:False | Succeeded
Synced:False:Refused | Progressing("Refused: Synced is false
DatabaseReady:Unknown | Progressing("DatabaseReady is not true
Deployed:True Degraded:False | Succeeded
Degraded:Unknown | Succeeded
SpecError:True | Progressing
NotReady:True | Progressing
NoErrors:True NoWarnings:False | Succeeded
Upload:False:UploadFailed | Progressing("UploadFailed
Upload:False:NoFailure | Succeeded
Running:False Succeeded:True | Succeeded
Ready:True Degraded:True | Progressing
Ready:True Synced:False | Progressing
Ready:True BackupReady:False Warning:True LastBackupFailed:True | Succeeded
Ready:True Progressing:True:ReplicaSetUpdated | Progressing
Ready:True Progressing:True:NewReplicaSetAvailable | Succeeded
Ready:True Progressing:False:ProgressDeadlineExceeded | Progressing
Ready:False Ready:True | Succeeded
conditions=[{"type":"Ready","status":"False","lastTransitionTime":"2"},{"type":"Ready","status":"True","lastTransitionTime":"1"}] | Progressing
conditions=[{"type":"Ready","status":true},{"type":"Synced","status":"true"}] | Succeeded
conditions=[{"type":"SyncError","message":"why"}] | Progressing("why
conditions=[{"type":"Synced","status":"True","observedGeneration":1}] | Progressing("LatestGenerationNotObserved
conditions=[{"type":"Synced","status":"True","observedGeneration":1},{"type":"Valid","status":"True","observedGeneration":2}] | Succeeded
conditions=[{"type":"Failed","status":"True","observedGeneration":1}] | Progressing
Failed:True:Broken | Failed("Broken
phase=Failed message=why | Failed("phase is Failed: why
phase=Failed Ready:True | Progressing
state=error | Progressing("state is error
compliant=NonCompliant | Progressing
state=UpdateFailed | Progressing
phase=Running health=red | Progressing("health is red
phase=Provisioning Ready:True | Progressing
phase=Running Ready:False | Progressing
phase=Running backup.state=Failed readyReplicas=1 replicas=2 | Succeeded
job.result.status=FAILED | Progressing("status is FAILED
lastBackup.state=Failed runs=[{"state":"Failed"}] | Succeeded
lifecycleState=CREATING | Progressing
readyToUse=false | Progressing("readyToUse is false
error.message=full | Progressing("error is set
error="" ready=true | Succeeded
readyReplicas=1 spec.replicas=2 | Progressing("1 of 2 replicas are ready
readyReplicas=2 updatedReplicas=1 spec.replicas=2 | Progressing("1 of 2 replicas are updated
readyReplicas=2 updatedReplicas=1 spec.replicas=2 spec.updateStrategy.partition=1 | Succeeded
readyReplicas=2 updatedReplicas=1 spec.replicas=2 spec.updateStrategy.partition=0 | Progressing
Reconciling:True:ProgressingWithRetry Ready:False:BuildFailed | Progressing("BuildFailed
Available:True updatedReplicas=1 spec.replicas=2 | Progressing("1 of 2 replicas are updated
Available:True updatedReplicas=2 replicas=4 spec.replicas=2 | Progressing("2 of 4 replicas are updated
observedGeneration=1 conditions=[{"type":"Ready","status":"False","reason":"ArtifactFailed","observedGeneration":2}] | Progressing("ArtifactFailed
desiredNumberScheduled=3 numberReady=2 | Progressing("2 of 3 replicas are ready
errors=["bad"] | Progressing("errors is set
errors=[] failed=false | Succeeded
result.failed=true | Progressing
phase=CrashLoopBackOff | Progressing
state=Unsynced | Progressing
SecretNotFound:True | Progressing
listeners=[{"name":"plain"}] | Succeeded
Ready:True listeners=[{"name":"web","conditions":[{"type":"Conflicted","status":"True"}]}] | Progressing("at web: Conflicted is true
ancestors=[{"conditions":[{"type":"Accepted","status":"True","observedGeneration":1}]}] | Progressing("LatestGenerationNotObserved
PartiallyInvalid:True Accepted:True | Progressing
applied=false message=why | Progressing("applied is false: why
phase=Deployed ChildrenHealthy:False | Progressing
phase=Running BackupReady:False | Succeeded
phase=Running Copied:False:Waiting | Progressing("Waiting
scale.statusReplicas=1/3 | Progressing
scale.statusReplicas=3/3 | Succeeded
lastOperationStatus=Failed | Progressing
spec.replicas=0 AllReplicasReady:False ClusterAvailable:False | Succeeded
spec.replicas=0 Available:False ReconcileSuccess:False | Progressing
spec.suspend=true observedGeneration=1 Ready:False | Succeeded
spec.suspend=true observedGeneration=1 metadata.managedFields=[{"manager":"work-agent","fieldsV1":{"f:spec":{"f:suspend":{}}}}] | Succeeded
spec.suspend=true observedGeneration=1 metadata.managedFields=[{"manager":"flux","fieldsV1":{"f:spec":{"f:suspend":{}}}}] | Progressing
Reconciling:True:Progressing observedGeneration=2 | Progressing
snapshot.storage.k8s.io VolumeSnapshot
readyToUse=false | Progressing
certificates.k8s.io CertificateSigningRequest
Denied:True | Succeeded
monitoring.coreos.com Prometheus
spec.replicas=2 | Succeeded
Available:Degraded Reconciled:True | Progressing"#;

const OPERATORS: &str = r#"
gateway.networking.k8s.io Gateway
Accepted:True Programmed:True | Succeeded
Accepted:True | Progressing("its controller has not reported Programmed
Accepted:False:UnsupportedAddress | Failed("UnsupportedAddress
Accepted:True Programmed:True listeners=[{"name":"tls","conditions":[{"type":"ResolvedRefs","status":"False","reason":"InvalidCertificateRef"}]}] | Progressing("InvalidCertificateRef: at tls
gateway.networking.k8s.io GatewayClass
Accepted:Unknown:Pending | Progressing("Pending
gateway.networking.k8s.io HTTPRoute
| Succeeded
spec.parentRefs=[{"name":"a"}] | Progressing
spec.parentRefs=[{"name":"a"}] parents=[ACCEPTED,REFUSED] | Succeeded
spec.parentRefs=[{"name":"a"},{"name":"b"}] parents=[ACCEPTED,REFUSED] | Failed("UnsupportedValue: at b
spec.parentRefs=[{"name":"b"}] parents=[REFUSED] metadata.generation=3 | Progressing
spec.parentRefs=[{"name":"c"}] parents=[ACCEPTED] metadata.generation=3 | Progressing
gateway.networking.k8s.io BackendTLSPolicy
ancestors=[] | Succeeded
ancestors=[{"conditions":[]}] | Progressing
gateway.networking.k8s.io ReferenceGrant
| Succeeded
argoproj.io Rollout
| Progressing
phase=Healthy Progressing:True:ReplicaSetUpdated | Succeeded
phase=Paused message=CanaryPauseStep Available:True | Progressing("phase is Paused: CanaryPauseStep
phase=Degraded Available:True Progressing:False:RolloutAborted | Failed("RolloutAborted
phase=Degraded observedGeneration="1" | Progressing
phase=Degraded InvalidSpec:True | Progressing
phase=Healthy workloadObservedGeneration="1" metadata.annotations={"rollout.argoproj.io/workload-generation":"2"} | Progressing("workloadObservedGeneration is 1, not 2
Available:True ALL spec.replicas=3 | Succeeded
Available:True ALL spec.replicas=3 stableRS=a currentPodHash=b | Progressing
argoproj.io AnalysisRun
phase=Running | Progressing
phase=Inconclusive | Failed
phase=Error | Failed
phase=Successful | Succeeded
argoproj.io Workflow
phase=Running | Progressing
phase=Error | Failed
phase=Succeeded | Succeeded
flagger.app Canary
phase=WaitingPromotion | Progressing
phase=Failed | Failed
phase=Initialized Promoted:True | Succeeded
cert-manager.io Certificate
Ready:True | Succeeded
Ready:True Issuing:True | Progressing
Ready:True Issuing:False:Failed | Progressing
cert-manager.io CertificateRequest
Ready:False:Pending | Progressing
Ready:False:Failed | Failed
external-secrets.io ClusterExternalSecret
PartiallyReady:True Ready:True failedNamespaces=[] | Succeeded
Ready:True failedNamespaces=[{}] | Progressing
keda.sh ScaledObject
Ready:True Active:False Fallback:Unknown | Succeeded
Ready:True Fallback:True | Progressing
Ready:Unknown Paused:True | Succeeded
source.toolkit.fluxcd.io HelmRepository
| Progressing
spec.type=oci | Succeeded
Ready:False Stalled:True | Failed
kustomize.toolkit.fluxcd.io Kustomization
Reconciling:True:Progressing Ready:Unknown observedGeneration=1 | Progressing
Reconciling:True:Progressing Ready:Unknown observedGeneration=2 | Succeeded
Reconciling:True:ProgressingWithRetry Ready:False observedGeneration=2 | Progressing
argoproj.io Application
| Progressing
health.status=Healthy sync.status=Synced | Succeeded
cluster.x-k8s.io ClusterClass
VariablesReady:True RefVersionsUpToDate:False | Succeeded
VariablesReady:False | Progressing
notification.toolkit.fluxcd.io Alert
| Succeeded
pkg.crossplane.io Provider
Installed:True | Progressing
Installed:True Healthy:True | Succeeded
apiextensions.crossplane.io CompositeResourceDefinition
| Progressing
s3.aws.upbound.io Bucket
spec.forProvider={} | Progressing
spec.forProvider={} Ready:True Synced:True atProvider.state=pending | Succeeded
spec.forProvider={} Ready:True LastAsyncOperation:False | Progressing
aws.upbound.io ProviderConfig
users=1 | Succeeded
cluster.x-k8s.io Cluster
phase=Provisioned Available:True RollingOut:False | Succeeded
phase=Provisioned Available:True RollingOut:True | Progressing
phase=Failed | Failed
cluster.x-k8s.io MachineDeployment
phase=Running spec.replicas=3 ALL | Succeeded
phase=Running spec.replicas=3 ALL updatedReplicas=0 | Progressing("updatedReplicas is 0, not 3
cluster.x-k8s.io Machine
phase=Provisioned | Progressing
cluster.x-k8s.io MachineHealthCheck
expectedMachines=2 | Progressing
controlplane.cluster.x-k8s.io KubeadmControlPlane
spec.replicas=3 ALL Ready:True | Succeeded
failureReason=InvalidConfiguration | Failed
postgresql.cnpg.io Cluster
phase="Cluster\u0020in\u0020healthy\u0020state" Ready:True LastBackupSucceeded:False | Succeeded
phase="Failing\u0020over" Ready:True | Progressing
postgres-operator.crunchydata.com PostgresCluster
spec.instances=[{"replicas":1}] instances=[{"readyReplicas":1}] | Progressing("updatedReplicas is 0, not 1
spec.instances=[{"replicas":1}] instances=[{"readyReplicas":1,"updatedReplicas":1}] | Succeeded
acid.zalan.do postgresql
PostgresClusterStatus=SyncFailed | Progressing
PostgresClusterStatus=Invalid | Failed
PostgresClusterStatus=Running | Succeeded
pxc.percona.com PerconaXtraDBCluster
state=ready error:True ready:True | Succeeded
state=error | Progressing
k8s.mariadb.com MariaDB
Ready:True Updated:False:Updating | Progressing
Ready:True Updated:False:PendingUpdate spec.updateStrategy.type=OnDelete | Succeeded
k8s.mariadb.com Backup
Complete:True:JobFailed | Failed
spec.schedule={} Complete:False:CronJobScheduled | Succeeded
mongodbcommunity.mongodb.com MongoDBCommunity
phase=Failed | Progressing
elasticsearch.k8s.elastic.co Elasticsearch
phase=Ready health=red | Progressing("health is red
phase=Invalid | Progressing("phase is Invalid
phase=Ready health=green availableNodes=2 spec.nodeSets=[{"count":1},{"count":2}] | Progressing("availableNodes is 2, not 3
phase=Ready health=green availableNodes=3 spec.nodeSets=[{"count":1},{"count":2}] | Succeeded
kibana.k8s.elastic.co Kibana
| Progressing
health=green | Succeeded
kafka.strimzi.io Kafka
| Progressing
NotReady:True:Creating | Progressing("Creating
Ready:True Warning:True | Succeeded
ReconciliationPaused:True | Succeeded
metadata.generation=1 observedGeneration=0 ReconciliationPaused:True | Succeeded
observedGeneration=1 metadata.annotations={"strimzi.io/pause-reconciliation":"true"} | Succeeded
rabbitmq.com RabbitmqCluster
| Progressing
AllReplicasReady:True NoWarnings:False | Succeeded
clickhouse.altinity.com ClickHouseInstallation
status=InProgress | Progressing
status=Aborted | Progressing
gloo.solo.io Settings
| Succeeded
gloo.solo.io Upstream
| Progressing
state=1 | Succeeded
statuses.gloo-system.state=1 | Succeeded
statuses.gloo-system.state=2 | Progressing
state=2 | Progressing"#;

pub(super) fn resource(group: &str, kind: &str, words: &str) -> Value {
    let parent = |name, status, reason| {
        let accepted = json!({"type": "Accepted", "status": status, "reason": reason, "observedGeneration": 2});
        json!({"parentRef": {"name": name}, "conditions": [accepted]}).to_string()
    };
    let words = words
        .replace("ACCEPTED", &parent("a", "True", "Accepted"))
        .replace("REFUSED", &parent("b", "False", "UnsupportedValue"));
    let mut resource = object(kind, &words);
    resource["apiVersion"] = format!("{group}/v1").into();
    resource
}

fn check(table: &str) {
    let (mut group, mut kind) = ("", "");
    let mut wrong = Vec::new();
    for line in table.lines().skip(1) {
        let Some((words, expected)) = line.split_once("| ") else {
            (group, kind) = line.split_once(' ').unwrap();
            continue;
        };
        let health = format!("{:?}", judge(&resource(group, kind, words)));
        if !health.starts_with(expected) {
            wrong.push(format!("{kind} {line}: {health}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn an_unknown_kind_is_judged_by_the_conventions() {
    check(CONVENTIONS);
}

#[test]
fn a_widely_used_kind_is_judged_by_its_rule() {
    check(OPERATORS);
}

#[test]
fn a_status_without_a_known_name_is_unreadable() {
    for (group, words, has_status, expected) in [
        (
            "example.org",
            "phase=Shipped Polished:True observedGeneration=2",
            false,
            true,
        ),
        (
            "example.org",
            "Warning:False lastBackup.state=Completed",
            false,
            true,
        ),
        ("example.org", "", true, true),
        ("example.org", "", false, false),
        ("example.org", "phase=Shipped Degraded:False", true, false),
        ("example.org", "sync.status=Synced", true, false),
        ("example.org", "ready=true", true, false),
        ("example.org", "ALL", true, false),
        (
            "example.org",
            r#"metadata.annotations={"muster.dev/health":"ignore"}"#,
            true,
            false,
        ),
        ("aws.upbound.io", "users=1", true, false),
        ("apps", "phase=Shipped", true, false),
    ] {
        let it = resource(group, "Widget", words);
        assert_eq!(
            is_unreadable(Gvk::of(&it), &it, has_status),
            expected,
            "{group} {words}"
        );
    }
}

#[test]
fn a_status_that_cannot_show_its_generation_needs_time() {
    let ready = r#"conditions=[{"type":"Ready","status":"True","observedGeneration":2}]"#;
    for (group, words, expected) in [
        ("example.org", "Ready:True", true),
        ("example.org", "phase=Shipped observedGeneration=2", true),
        ("example.org", "Ready:True observedGeneration=2", false),
        ("example.org", ready, false),
        ("example.org", "parents=[ACCEPTED]", false),
        ("example.org", "Ready:True spec.suspend=true", false),
        ("example.org", "", false),
        ("apps", "Ready:True", false),
    ] {
        let mut it = resource(group, "Widget", words);
        assert_eq!(needs_time(&it), expected, "{group} {words}");
        it["metadata"]["generation"] = json!(1);
        assert!(!needs_time(&it), "a new {group} {words}");
    }
}

#[test]
fn every_kind_of_a_rule_is_watched_and_reaches_that_rule() {
    for (index, rule) in RULES.iter().enumerate() {
        for group in rule.groups {
            for kind in rule
                .kinds
                .iter()
                .chain(rule.kinds.is_empty().then_some(&"Any"))
            {
                let gvk = Gvk {
                    group,
                    version: "v1",
                    kind,
                };
                assert!(applies_to(gvk), "{group}");
                let first = RULES.iter().position(|it| it.covers(gvk));
                assert_eq!(first, Some(index), "{group} {kind}");
            }
        }
    }
}

#[test]
fn a_name_is_read_word_by_word() {
    use Meaning::{Change, Fault, Goal, Steady};
    for (name, expected) in [
        ("APIReady", Some(Goal)),
        ("ProvisioningSucceeded", Some(Goal)),
        ("FailureDomainsReady", Some(Goal)),
        ("NodesUpToDate", Some(Goal)),
        ("NotDegraded", Some(Goal)),
        ("RUNNING", Some(Steady)),
        ("UPDATE_IN_PROGRESS", Some(Change)),
        ("WaitingForReady", Some(Change)),
        ("CompletedWithErrors", Some(Fault)),
        ("OutOfSync", Some(Fault)),
        ("not-ready", Some(Fault)),
        ("Error: the pods are all not yet ready", Some(Fault)),
        ("Shredder", None),
        ("", None),
    ] {
        assert_eq!(Meaning::of(name), expected, "{name}");
    }
}

#[test]
fn only_the_top_of_a_status_and_the_start_of_a_name_are_read() {
    let is_healthy = |words: &str| judge(&object("Widget", words)) == Health::Succeeded;
    assert!(!is_healthy("a.b.state=Error"));
    assert!(is_healthy("a.b.c.state=Error"));
    assert!(!is_healthy(&format!("state={}Error", "x".repeat(123))));
    assert!(is_healthy(&format!("state={}Error", "x".repeat(128))));
}

/// Any JSON, mostly made of the names and values that the rules read.
fn any_json() -> impl Strategy<Value = Value> {
    let one_of = |list: &'static str| {
        let words: Vec<_> = list.split_whitespace().map(str::to_owned).collect();
        prop_oneof![8 => prop::sample::select(words), 1 => "\\PC{0,12}", 1 => "[aZé ~/]{600}"]
    };
    let names = one_of(
        "conditions type status reason message observedGeneration parents parentRef parentRefs \
         listeners name phase state health error replicas readyReplicas instances nodeSets count",
    );
    let leaf = prop_oneof![
        one_of("Ready Accepted Failed Progressing True False Unknown NotReady Running red 1")
            .prop_map(Value::from),
        prop::sample::select(vec![i64::MIN, -1, 0, 1, i64::MAX]).prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        any::<Option<bool>>().prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 48, 6, move |inner| {
        prop_oneof![
            1 => prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            2 => prop::collection::vec((names.clone(), inner), 0..6)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 256, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn any_json_gets_a_verdict_with_a_short_text(a in any_json(), b in any_json(), c in any_json()) {
        let condition = json!({"type": "Accepted", "status": b, "reason": c, "message": a});
        let objects = [
            json!({"metadata": {"generation": c}, "spec": b, "status": a}),
            json!({"spec": {"parentRefs": [a], "nodeSets": [{"count": b}, {"count": c}]},
                "status": {"phase": a, "conditions": [b, condition], "instances": c,
                    "parents": [c, {"parentRef": a, "conditions": [condition]}]}}),
            a,
        ];
        let known = RULES.iter().map(|it| (it.groups[0], *it.kinds.first().unwrap_or(&"Any")));
        for (group, kind) in known.chain([("example.org", "Widget")]) {
            for object in &objects {
                let health = Health::of(Gvk { group, version: "v1", kind }, object);
                if let Health::Progressing(cause) | Health::Failed(cause) = health {
let text = cause.text;
                    prop_assert!((1..=512).contains(&text.chars().count()), "{}", text);
                }
            }
        }
    }
}
