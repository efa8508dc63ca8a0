//! The rules for widely used kinds, written from the APIs of their operators.
//!
//! The first rule that covers a kind applies. Where none of its steps does, the conventions decide
//! between healthy and progressing. `Failed` is only for states that the operator does not retry.

use super::rule::Rule;
use super::rule::Step::{Failed, Healthy, Progressing};
use super::rule::Test::{
    All, AnyState, Below, Differ, False, Has, Is, IsNot, Lacks, NoStatus, True,
};

const PHASE: &str = "/status/phase";
const STATE: &str = "/status/state";
const REPLICAS: &str = "/spec/replicas";
const UPDATED: &str = "/status/updatedReplicas";
const ANY: &[&str] = &[];

const GLOO: &[&str] = &["gateway.solo.io", "gloo.solo.io"];
/// Pending, rejected and warning, as names and as numbers.
const GLOO_FAULTS: &[&str] = &["Pending", "Rejected", "Warning", "0", "2", "3"];
const GATEWAY_API: &[&str] = &["gateway.networking.k8s.io", "gateway.networking.x-k8s.io"];
/// The refusals that only a change of the object itself ends. A missing parent, backend or
/// certificate may still arrive.
const REFUSALS: &[&str] = &[
    "IncompatibleFilters",
    "UnsupportedAddress",
    "UnsupportedProtocol",
    "UnsupportedValue",
];

/// The groups whose operators can name a new generation in a status that still describes the old
/// pods, machines or cloud resources.
pub(super) const EARLY_GENERATION: &[&str] = &[
    ".crossplane.io",
    ".k8s.elastic.co",
    ".percona.com",
    ".upbound.io",
    "cluster.x-k8s.io",
    "postgres-operator.crunchydata.com",
    "rabbitmq.com",
];

pub(super) const RULES: &[Rule] = &[
    // Gateway API
    Rule {
        groups: GATEWAY_API,
        kinds: &["Gateway", "ListenerSet", "XListenerSet"],
        steps: &[
            Failed(False("Accepted", REFUSALS)),
            Failed(False("ResolvedRefs", &["InvalidRouteKinds"])),
            Progressing(False("Accepted", ANY)),
            Progressing(Lacks("Programmed")),
        ],
    },
    Rule {
        groups: &["gateway.networking.k8s.io"],
        kinds: &["GatewayClass"],
        steps: &[Progressing(Lacks("Accepted"))],
    },
    // No controller reports on a route without parents, or on a policy that is not in use.
    Rule {
        groups: GATEWAY_API,
        kinds: ANY,
        steps: &[
            Failed(False("Accepted", REFUSALS)),
            Failed(False("ResolvedRefs", &["InvalidKind"])),
            Progressing(All(&[Has("/spec/parentRefs"), Lacks("Accepted")])),
            Progressing(All(&[Has("/status/ancestors"), Lacks("Accepted")])),
        ],
    },
    // Argo Rollouts
    Rule {
        groups: &["argoproj.io"],
        kinds: &["Rollout"],
        steps: &[
            Progressing(Differ(
                "/status/workloadObservedGeneration",
                "/metadata/annotations/rollout.argoproj.io~1workload-generation",
            )),
            // This includes a Service or an AnalysisTemplate that does not exist yet.
            Progressing(True("InvalidSpec", ANY)),
            Failed(False(
                "Progressing",
                &["RolloutAborted", "ProgressDeadlineExceeded"],
            )),
            Failed(Is(PHASE, &["Degraded"])),
            Failed(Is("/status/abort", &["true"])),
            Progressing(IsNot(PHASE, &["Healthy", ""])),
            Progressing(Is("/status/controllerPause", &["true"])),
            Healthy(Is(PHASE, &["Healthy"])),
            // Releases before 1.0 write no phase.
            Progressing(Lacks("Available")),
            Progressing(Below(UPDATED, REPLICAS)),
            Progressing(Below("/status/availableReplicas", UPDATED)),
            Progressing(Below(UPDATED, "/status/replicas")),
            Progressing(Differ("/status/stableRS", "/status/currentPodHash")),
        ],
    },
    Rule {
        groups: &["argoproj.io"],
        kinds: &["AnalysisRun", "Experiment"],
        steps: &[
            Failed(Is(PHASE, &["Failed", "Error", "Inconclusive"])),
            Healthy(Is(PHASE, &["Successful"])),
            Progressing(IsNot(PHASE, &["Successful"])),
        ],
    },
    Rule {
        groups: &["argoproj.io"],
        kinds: &["Workflow"],
        steps: &[
            Failed(Is(PHASE, &["Failed", "Error"])),
            Healthy(Is(PHASE, &["Succeeded"])),
            Progressing(IsNot(PHASE, &["Succeeded"])),
        ],
    },
    // Argo CD's CRD has no status subresource.
    Rule {
        groups: &["argoproj.io"],
        kinds: &["Application"],
        steps: &[Progressing(NoStatus)],
    },
    // Flagger
    Rule {
        groups: &["flagger.app"],
        kinds: &["Canary"],
        steps: &[
            Failed(False("Promoted", &["Failed"])),
            Failed(Is(PHASE, &["Failed"])),
            Progressing(IsNot(PHASE, &["Initialized", "Succeeded"])),
        ],
    },
    // cert-manager repeats a failed issuance, but never a request.
    Rule {
        groups: &["cert-manager.io"],
        kinds: &["Certificate", "ClusterIssuer", "Issuer"],
        steps: &[
            Progressing(True("Issuing", ANY)),
            Progressing(False("Issuing", &["Failed"])),
            Progressing(Lacks("Ready")),
        ],
    },
    Rule {
        groups: &["cert-manager.io"],
        kinds: &["CertificateRequest"],
        steps: &[
            Failed(True("Denied", ANY)),
            Failed(True("InvalidRequest", ANY)),
            Failed(False("Ready", &["Denied", "Failed"])),
            Progressing(Lacks("Ready")),
        ],
    },
    // External Secrets. Some releases keep the conditions of earlier states.
    Rule {
        groups: &["external-secrets.io"],
        kinds: &[
            "ClusterExternalSecret",
            "ClusterPushSecret",
            "ClusterSecretStore",
            "ExternalSecret",
            "PushSecret",
            "SecretStore",
        ],
        steps: &[
            Progressing(Has("/status/failedNamespaces")),
            Progressing(Lacks("Ready")),
            Healthy(True("Ready", ANY)),
        ],
    },
    // KEDA
    Rule {
        groups: &["keda.sh"],
        kinds: &["ScaledJob", "ScaledObject"],
        steps: &[
            Progressing(False("Ready", ANY)),
            Healthy(True("Paused", ANY)),
            Progressing(True("Fallback", ANY)),
            Progressing(Lacks("Ready")),
        ],
    },
    // Flux sets `Stalled` when it stops retrying. Alerts, providers and Helm repositories of type
    // `oci` get no status.
    Rule {
        groups: &[".toolkit.fluxcd.io"],
        kinds: &[
            "Bucket",
            "GitRepository",
            "HelmChart",
            "HelmRelease",
            "HelmRepository",
            "ImagePolicy",
            "ImageRepository",
            "ImageUpdateAutomation",
            "Kustomization",
            "OCIRepository",
            "Receiver",
        ],
        steps: &[
            Healthy(All(&[Is("/spec/type", &["oci"]), NoStatus])),
            Progressing(Lacks("Ready")),
        ],
    },
    // Crossplane
    Rule {
        groups: &["pkg.crossplane.io"],
        kinds: &["Configuration", "Function", "Provider"],
        steps: &[
            Progressing(Lacks("Installed")),
            Progressing(Lacks("Healthy")),
        ],
    },
    Rule {
        groups: &["apiextensions.crossplane.io"],
        kinds: &["CompositeResourceDefinition"],
        steps: &[Progressing(Lacks("Established"))],
    },
    // Managed resources have `forProvider`. Compositions and provider configurations get no conditions.
    Rule {
        groups: &[".crossplane.io", ".upbound.io"],
        kinds: ANY,
        steps: &[
            Progressing(False("Synced", ANY)),
            Progressing(False("AsyncOperation", ANY)),
            Progressing(False("LastAsyncOperation", ANY)),
            Progressing(All(&[Has("/spec/forProvider"), Lacks("Ready")])),
        ],
    },
    // Cluster API
    Rule {
        groups: &["cluster.x-k8s.io"],
        kinds: &["Cluster"],
        steps: &[
            Failed(Is(PHASE, &["Failed"])),
            Progressing(False("Ready", ANY)),
            Progressing(IsNot(PHASE, &["Provisioned"])),
            Progressing(False("TopologyReconciled", ANY)),
            Progressing(True("Remediating", ANY)),
        ],
    },
    Rule {
        groups: &["cluster.x-k8s.io"],
        kinds: &["Machine", "MachineDeployment", "MachinePool"],
        steps: &[
            Failed(Is(PHASE, &["Failed"])),
            Progressing(False("Ready", ANY)),
            // This phase is the work of an external autoscaler.
            Healthy(All(&[Is(PHASE, &["Scaling"]), True("Ready", ANY)])),
            Progressing(IsNot(PHASE, &["Running"])),
            // In v1beta2, the phase counts machines that are not ready, too.
            Progressing(Below("/status/readyReplicas", REPLICAS)),
            Progressing(All(&[Has(UPDATED), Below(UPDATED, REPLICAS)])),
            Progressing(True("Remediating", ANY)),
        ],
    },
    Rule {
        groups: &["cluster.x-k8s.io", "controlplane.cluster.x-k8s.io"],
        kinds: &["KubeadmControlPlane", "MachineSet"],
        steps: &[
            Failed(Has("/status/failureReason")),
            Progressing(NoStatus),
            Progressing(Below("/status/readyReplicas", REPLICAS)),
            Progressing(All(&[Has(UPDATED), Below(UPDATED, REPLICAS)])),
        ],
    },
    // A false `RefVersionsUpToDate` only advises a newer API version. An unknown one is an error.
    Rule {
        groups: &["cluster.x-k8s.io"],
        kinds: &["ClusterClass"],
        steps: &[
            Progressing(NoStatus),
            Progressing(False("VariablesReady", ANY)),
            Progressing(False("VariablesReconciled", ANY)),
            Healthy(False("RefVersionsUpToDate", ANY)),
        ],
    },
    Rule {
        groups: &["cluster.x-k8s.io"],
        kinds: &["MachineHealthCheck"],
        steps: &[
            Progressing(False("RemediationAllowed", ANY)),
            Progressing(Below("/status/currentHealthy", "/status/expectedMachines")),
        ],
    },
    // CloudNativePG
    Rule {
        groups: &["postgresql.cnpg.io"],
        kinds: &["Cluster"],
        steps: &[
            Failed(Is(
                PHASE,
                &[
                    "Cluster is unrecoverable and needs manual intervention",
                    "Cluster is in an unrecoverable state, needs manual intervention",
                ],
            )),
            Progressing(IsNot(PHASE, &["Cluster in healthy state"])),
        ],
    },
    // Crunchy Postgres
    Rule {
        groups: &["postgres-operator.crunchydata.com"],
        kinds: &["PostgresCluster"],
        steps: &[
            Healthy(Is("/spec/shutdown", &["true"])),
            Progressing(Below(
                "/status/instances/*/readyReplicas",
                "/spec/instances/*/replicas",
            )),
            Progressing(Below(
                "/status/instances/*/updatedReplicas",
                "/spec/instances/*/replicas",
            )),
            // The operator sets this condition only while it refuses to go on.
            Progressing(False("Progressing", ANY)),
            // Its other conditions are about backups and proxies.
            Healthy(Has("/status/instances")),
        ],
    },
    // Zalando Postgres
    Rule {
        groups: &["acid.zalan.do"],
        kinds: &["postgresql"],
        steps: &[
            Failed(Is("/status/PostgresClusterStatus", &["Invalid"])),
            Progressing(IsNot("/status/PostgresClusterStatus", &["Running"])),
        ],
    },
    // Percona's conditions are a history of its states.
    Rule {
        groups: &[".percona.com"],
        kinds: &[
            "PerconaPGCluster",
            "PerconaServerMongoDB",
            "PerconaServerMySQL",
            "PerconaXtraDBCluster",
        ],
        steps: &[Progressing(IsNot(STATE, &["ready"])), Healthy(Has(STATE))],
    },
    // MariaDB
    Rule {
        groups: &["k8s.mariadb.com"],
        kinds: &["Database", "Grant", "MariaDB", "MaxScale", "User"],
        steps: &[
            Progressing(Lacks("Ready")),
            Progressing(All(&[
                IsNot("/spec/updateStrategy/type", &["Never", "OnDelete"]),
                False("Updated", ANY),
            ])),
        ],
    },
    Rule {
        groups: &["k8s.mariadb.com"],
        kinds: &["Backup", "Restore", "SqlJob"],
        steps: &[
            Progressing(NoStatus),
            // This reason is an error of the operator. A failed run of a schedule has another.
            Progressing(False("Complete", &["Failed"])),
            Healthy(Has("/spec/schedule")),
            Failed(True("Complete", &["JobFailed"])),
            Progressing(Lacks("Complete")),
        ],
    },
    // MongoDB retries in the phase `Failed`.
    Rule {
        groups: &["mongodb.com", "mongodbcommunity.mongodb.com"],
        kinds: &["MongoDB", "MongoDBCommunity"],
        steps: &[Progressing(IsNot(PHASE, &["Running"]))],
    },
    // Elastic. A cluster is red while it starts, too. An invalid pod template is retried.
    Rule {
        groups: &["elasticsearch.k8s.elastic.co"],
        kinds: &["Elasticsearch"],
        steps: &[
            Progressing(Is(PHASE, &["Invalid"])),
            Progressing(IsNot("/status/health", &["green"])),
            Progressing(IsNot(PHASE, &["Ready"])),
            Progressing(Below("/status/availableNodes", "/spec/nodeSets/*/count")),
            Progressing(False("RunningDesiredVersion", ANY)),
        ],
    },
    Rule {
        groups: &[".k8s.elastic.co"],
        kinds: &["Agent", "ApmServer", "Beat", "Kibana", "Logstash"],
        steps: &[
            Progressing(NoStatus),
            Progressing(Below("/status/availableNodes", "/status/expectedNodes")),
            // Old pods keep Kibana and APM Server green. The count includes the new ones.
            Progressing(Below("/status/availableNodes", "/status/count")),
        ],
    },
    // Strimzi writes a status only at the end of a reconciliation, which takes minutes.
    Rule {
        groups: &["kafka.strimzi.io"],
        kinds: &[
            "Kafka",
            "KafkaBridge",
            "KafkaConnect",
            "KafkaConnector",
            "KafkaMirrorMaker2",
            "KafkaTopic",
            "KafkaUser",
        ],
        steps: &[
            Healthy(True("ReconciliationPaused", ANY)),
            Progressing(True("NotReady", ANY)),
            Progressing(NoStatus),
        ],
    },
    // RabbitMQ
    Rule {
        groups: &["rabbitmq.com"],
        kinds: &["RabbitmqCluster"],
        steps: &[Progressing(NoStatus)],
    },
    // ClickHouse retries in the state `Aborted`.
    Rule {
        groups: &["clickhouse-keeper.altinity.com", "clickhouse.altinity.com"],
        kinds: &["ClickHouseInstallation", "ClickHouseKeeperInstallation"],
        steps: &[Progressing(IsNot("/status/status", &["Completed"]))],
    },
    // Gloo Edge reports on every object of these kinds, and not of the others.
    Rule {
        groups: GLOO,
        kinds: &[
            "Gateway",
            "Proxy",
            "RouteTable",
            "Upstream",
            "UpstreamGroup",
            "VirtualService",
        ],
        steps: &[
            Progressing(NoStatus),
            Progressing(Is(STATE, GLOO_FAULTS)),
            Progressing(AnyState("/status/statuses", GLOO_FAULTS)),
        ],
    },
    Rule {
        groups: GLOO,
        kinds: ANY,
        steps: &[
            Progressing(Is(STATE, GLOO_FAULTS)),
            Progressing(AnyState("/status/statuses", GLOO_FAULTS)),
        ],
    },
];
