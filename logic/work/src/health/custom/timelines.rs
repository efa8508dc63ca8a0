//! The statuses that operators write during an update to generation 2, in their order.
//!
//! A status has the notation of [`resource`], and ` > ` leads to the next one. In addition:
//!
//! - `@1` is the status's `observedGeneration`, and `Ready:True@1` that of a condition.
//! - `parents/Accepted:True@1` is a condition in the only entry of that list.
//! - `~` is a space in a quoted value.

use serde_json::Value;

use self::Bad::{Final, Retried};
use self::Timeline::{NeverReported, RunOnce, Update};
use super::operators::RULES;
use super::rule::has_group;
use super::tests::resource;
use crate::health::tests::judge;
use crate::health::{Health, needs_time};
use muster_contract::manifest::Gvk;

/// What an operator reports. `of` has a group, its kinds and their spec, and more after `; `.
enum Timeline {
    Update {
        of: &'static str,
        /// The old status, and then those that the operator writes before the update has an effect.
        old: &'static str,
        good: &'static str,
        bad: &'static [Bad],
    },
    /// The operator never runs an object again, so a run starts without a status.
    RunOnce {
        of: &'static str,
        good: &'static str,
        bad: &'static [Bad],
    },
    /// The operator writes no status.
    NeverReported { of: &'static str },
}

/// The statuses of an update that does not work.
enum Bad {
    /// The operator keeps trying, or waits for something else.
    Retried(&'static str),
    /// The operator gives up with the last status.
    Final(&'static str),
}

const TIMELINES: &[Timeline] = &[
    // kubernetes-sigs/gateway-api: apis/v1/gateway_types.go, shared_types.go,
    // gatewayclass_types.go, apisx/v1alpha1/xlistenerset_types.go. They bind every controller.
    Update {
        of: "gateway.networking.k8s.io Gateway ListenerSet; \
            gateway.networking.x-k8s.io XListenerSet",
        old: "Accepted:True@1 Programmed:True@1 listeners/Programmed:True@1",
        good: "Accepted:True@2 Programmed:True@1 > Accepted:True@2 Programmed:Unknown:Pending@2 \
            > Accepted:True@2 Programmed:True@2 listeners/Programmed:True@2",
        bad: &[
            Retried(
                "Accepted:True@2 Programmed:True@2 \
                listeners/ResolvedRefs:False:InvalidCertificateRef@2",
            ),
            Final(
                "Accepted:False:ListenersNotValid@2 listeners/Accepted:False:UnsupportedProtocol@2",
            ),
        ],
    },
    Update {
        of: "gateway.networking.k8s.io GatewayClass",
        old: "Accepted:True@1",
        good: "Accepted:True@2",
        bad: &[Retried("Accepted:False:InvalidParameters@2")],
    },
    Update {
        of: r#"gateway.networking.k8s.io HTTPRoute GRPCRoute spec.parentRefs=[{"name":"a"}]"#,
        old: "parents/Accepted:True@1 parents/ResolvedRefs:True@1",
        good: "parents/Accepted:True@2 parents/ResolvedRefs:False:BackendNotFound@2 \
            > parents/Accepted:True@2 parents/ResolvedRefs:True@2",
        bad: &[
            Retried("parents/Accepted:False:NoMatchingParent@2"),
            Retried("parents/Accepted:True@1 parents/PartiallyInvalid:True:UnsupportedValue@2"),
            Final("parents/Accepted:False:IncompatibleFilters@2"),
            Final("parents/Accepted:True@2 parents/ResolvedRefs:False:InvalidKind@2"),
        ],
    },
    Update {
        of: "gateway.networking.k8s.io BackendTLSPolicy; \
            gateway.networking.x-k8s.io XBackendTrafficPolicy",
        old: "ancestors/Accepted:True@1",
        good: "ancestors/Accepted:True@2",
        bad: &[Retried("ancestors/Accepted:False:TargetNotFound@2")],
    },
    NeverReported {
        of: "gateway.networking.k8s.io ReferenceGrant",
    },
    // argoproj/argo-rollouts: rollout/sync.go, utils/rollout/rolloututil.go, analysis/analysis.go,
    // experiments/experiment.go
    Update {
        of: "argoproj.io Rollout spec.replicas=3",
        old: r#"observedGeneration="1" phase=Healthy ALL DONE"#,
        good: r#"observedGeneration="2" phase=Progressing Progressing:True:ReplicaSetUpdated
            > observedGeneration="2" phase=Paused controllerPause=true Available:True
            > observedGeneration="2" phase=Healthy ALL DONE"#,
        bad: &[
            Retried(r#"observedGeneration="2" phase=Degraded InvalidSpec:True ALL DONE"#),
            Final(
                r#"observedGeneration="2" phase=Progressing Available:True
                > observedGeneration="2" phase=Degraded Progressing:False:RolloutAborted"#,
            ),
        ],
    },
    RunOnce {
        of: "argoproj.io AnalysisRun Experiment",
        good: "phase=Running > phase=Successful",
        bad: &[
            Final("phase=Running > phase=Failed"),
            Final("phase=Running > phase=Inconclusive"),
            Final("phase=Error"),
        ],
    },
    // argoproj/argo-workflows: pkg/apis/workflow/v1alpha1/workflow_phase.go
    RunOnce {
        of: "argoproj.io Workflow",
        good: "phase=Pending > phase=Running > phase=Succeeded",
        bad: &[Final("phase=Running > phase=Failed"), Final("phase=Error")],
    },
    // argoproj/argo-cd: controller/appcontroller.go
    Update {
        of: "argoproj.io Application",
        old: "sync.status=Synced health.status=Healthy",
        good: "sync.status=OutOfSync health.status=Healthy \
            > sync.status=Synced health.status=Progressing \
            > sync.status=Synced health.status=Healthy",
        bad: &[
            Retried("sync.status=Synced health.status=Degraded"),
            Retried(
                r#"sync.status=Unknown health.status=Healthy
                conditions=[{"type":"ComparisonError"}]"#,
            ),
        ],
    },
    // fluxcd/flagger: pkg/canary/status.go
    Update {
        of: "flagger.app Canary",
        old: "phase=Succeeded Promoted:True:Succeeded",
        good: "phase=Progressing Promoted:Unknown > phase=Promoting Promoted:Unknown \
            > phase=Finalising Promoted:Unknown > phase=Succeeded Promoted:True:Succeeded",
        bad: &[Final(
            "phase=Progressing Promoted:Unknown > phase=Failed Promoted:False:Failed",
        )],
    },
    // cert-manager/cert-manager: pkg/controller/certificates/trigger/trigger_controller.go,
    // pkg/controller/certificaterequests/sync.go, pkg/issuer/ca/setup.go
    Update {
        of: "cert-manager.io Certificate",
        old: "Ready:True@1",
        good: "Ready:True@1 Issuing:True@2 > Ready:False@2 Issuing:True@2 > Ready:True@2",
        bad: &[Retried(
            "Ready:False@2 Issuing:True@2 > Ready:False@2 Issuing:False:Failed@2",
        )],
    },
    Update {
        of: "cert-manager.io ClusterIssuer Issuer",
        old: "Ready:True@1",
        good: "Ready:True@2",
        bad: &[Retried("Ready:False:ErrGetKeyPair@2")],
    },
    RunOnce {
        of: "cert-manager.io CertificateRequest",
        good: "Approved:True > Approved:True Ready:False:Pending > Approved:True Ready:True:Issued",
        bad: &[
            Final("Approved:True Ready:False:Pending > Approved:True Ready:False:Failed"),
            Final("Denied:True Ready:False:Denied"),
            Final("Approved:True InvalidRequest:True"),
        ],
    },
    // external-secrets/external-secrets: pkg/controllers/secretstore/common.go,
    // clusterexternalsecret/util.go, and the controllers of the other kinds next to them
    Update {
        of: "external-secrets.io ClusterSecretStore ExternalSecret PushSecret SecretStore",
        old: "Ready:True",
        good: "Ready:True",
        bad: &[Retried("Ready:False")],
    },
    Update {
        of: "external-secrets.io ClusterExternalSecret ClusterPushSecret",
        old: "Ready:True",
        good: "Ready:True",
        bad: &[
            Retried("Ready:False failedNamespaces=[{}]"),
            Retried("Ready:True PartiallyReady:True failedNamespaces=[{}]"),
        ],
    },
    // kedacore/keda: controllers/keda/scaledobject_controller.go, scaledjob_controller.go,
    // pkg/fallback/fallback.go
    Update {
        of: "keda.sh ScaledJob ScaledObject",
        old: "Ready:True Active:True Fallback:False",
        good: "Ready:True Active:False Fallback:False",
        bad: &[
            Retried("Ready:False Active:Unknown Fallback:False"),
            Retried("Ready:True Active:False Fallback:True:FallbackExists"),
        ],
    },
    // fluxcd/pkg: runtime/reconcile/result.go
    // fluxcd/source-controller: internal/reconcile/reconcile.go
    // fluxcd/kustomize-controller: internal/controller/kustomization_controller.go
    // fluxcd/helm-controller: internal/reconcile/atomic_release.go
    Update {
        of: "source.toolkit.fluxcd.io Bucket GitRepository HelmChart HelmRepository OCIRepository; \
            image.toolkit.fluxcd.io ImagePolicy ImageRepository ImageUpdateAutomation; \
            kustomize.toolkit.fluxcd.io Kustomization; helm.toolkit.fluxcd.io HelmRelease",
        old: "@1 Ready:True@1",
        good: "@1 Reconciling:True:Progressing@2 Ready:Unknown@2 > @2 Ready:True@2",
        bad: &[
            Retried("@1 Reconciling:True:ProgressingWithRetry@2 Ready:False@2"),
            Final(
                "@1 Reconciling:True:Progressing@2 Ready:Unknown@2 \
                > @2 Stalled:True@2 Ready:False@2",
            ),
        ],
    },
    NeverReported {
        of: "source.toolkit.fluxcd.io HelmRepository spec.type=oci",
    },
    // fluxcd/notification-controller: internal/controller/receiver_controller.go
    Update {
        of: "notification.toolkit.fluxcd.io Receiver",
        old: "@1 Ready:True@1",
        good: "@2 Ready:True@2",
        bad: &[Retried(
            "@1 Reconciling:True:ProgressingWithRetry@2 Ready:False:TokenNotFound@2",
        )],
    },
    // crossplane/crossplane: internal/controller/pkg/manager/reconciler.go,
    // internal/controller/apiextensions/definition/reconciler.go, offered/reconciler.go
    Update {
        of: "pkg.crossplane.io Configuration Function Provider",
        old: "Installed:True@1 Healthy:True@1 > Installed:True@2 Healthy:True@2",
        good: "Installed:True@2 Healthy:False@2 > Installed:True@2 Healthy:True@2",
        bad: &[
            Retried("Installed:False:UnpackingPackage@2 Healthy:True@1"),
            Retried("Installed:True@2 Healthy:False:UnhealthyPackageRevision@2"),
        ],
    },
    // Its errors are only Events, and another controller writes `Offered`.
    Update {
        of: "apiextensions.crossplane.io CompositeResourceDefinition",
        old: "Established:True@1 Offered:True@1",
        good: "Established:True@1 Offered:True@2 > Established:True@2 Offered:True@2",
        bad: &[Retried("Established:True@1 Offered:True@2")],
    },
    // crossplane/crossplane-runtime: pkg/reconciler/managed/reconciler.go
    // crossplane/upjet: pkg/resource/conditions.go, pkg/controller/external.go
    Update {
        of: "s3.aws.crossplane.io Bucket spec.forProvider={}; \
            s3.aws.upbound.io Bucket spec.forProvider={}",
        old: "Ready:True Synced:True@1 > Ready:True Synced:True@2",
        good: "Ready:True Synced:True@2 AsyncOperation:False:Ongoing \
            > Ready:True Synced:True@2 AsyncOperation:True:Finished LastAsyncOperation:True",
        bad: &[
            Retried("Ready:True Synced:False:ReconcileError@2"),
            Retried("Ready:True Synced:True@2 LastAsyncOperation:False:AsyncUpdateFailure"),
        ],
    },
    NeverReported {
        of: "apiextensions.crossplane.io Composition",
    },
    // kubernetes-sigs/cluster-api, in internal/controllers: cluster/cluster_controller_phases.go,
    // topology/cluster/conditions.go. Its statuses are of v1beta2 if conditions name a generation.
    Update {
        of: "cluster.x-k8s.io Cluster",
        old: "@1 phase=Provisioned Available:True@1 > @2 phase=Provisioned Available:True@2",
        good: "@2 phase=Provisioned Available:True@2 TopologyReconciled:False@2 \
            > @2 phase=Provisioned Available:True@2 RollingOut:True:RollingOut@2 \
            > @2 phase=Provisioned Available:True@2 TopologyReconciled:True@2 RollingOut:False@2",
        bad: &[
            Retried("@2 phase=Provisioned Ready:True TopologyReconciled:False"),
            Final("@2 phase=Provisioned Ready:False > @2 phase=Failed Ready:False"),
        ],
    },
    // machine/machine_controller_phases.go
    Update {
        of: "cluster.x-k8s.io Machine",
        old: "@1 phase=Running Ready:True",
        good: "@2 phase=Running Ready:True",
        bad: &[Final(
            "@2 phase=Running Ready:False > @2 phase=Failed Ready:False",
        )],
    },
    // machinedeployment/machinedeployment_status.go, machinedeployment_sync.go
    Update {
        of: "cluster.x-k8s.io MachineDeployment spec.replicas=3",
        old: "@1 phase=Running readyReplicas=3 Available:True@1 \
            > @2 phase=Running readyReplicas=3 Available:True@2",
        good: "@2 phase=ScalingDown readyReplicas=3 Available:True@2 \
            > @2 phase=Running readyReplicas=3 Available:True@2 RollingOut:True:RollingOut@2 \
            > @2 phase=Running readyReplicas=3 Available:True@2 RollingOut:False@2",
        bad: &[
            Retried("@2 phase=Running readyReplicas=2 Available:True@2 MachinesReady:False@2"),
            Final("@2 phase=Running ALL updatedReplicas=1 Ready:True > @2 phase=Failed Ready:True"),
        ],
    },
    // From the root: exp/internal/controllers/machinepool_controller_phases.go
    Update {
        of: "cluster.x-k8s.io MachinePool spec.replicas=3",
        old: "@1 phase=Running readyReplicas=2 Ready:True",
        good: "@2 phase=ScalingUp readyReplicas=2 > @2 phase=Running readyReplicas=3 Ready:True",
        bad: &[Final(
            "@2 phase=ScalingUp readyReplicas=2 > @2 phase=Failed",
        )],
    },
    // machineset/machineset_controller_status.go, and from the root
    // controlplane/kubeadm/internal/controllers/status.go
    Update {
        of: "cluster.x-k8s.io MachineSet spec.replicas=3; \
            controlplane.cluster.x-k8s.io KubeadmControlPlane spec.replicas=3",
        old: "@1 readyReplicas=2 MachinesReady:True@1",
        good: "@2 readyReplicas=2 ScalingUp:True:ScalingUp@2 \
            > @2 readyReplicas=3 ScalingUp:False@2 MachinesReady:True@2",
        bad: &[
            Retried("@2 readyReplicas=2 ScalingUp:False@2 MachinesReady:False@2"),
            Final("@2 readyReplicas=2 failureReason=InvalidConfiguration"),
        ],
    },
    Update {
        of: "controlplane.cluster.x-k8s.io KubeadmControlPlane spec.replicas=3",
        old: "@1 readyReplicas=3 Available:True@1 RollingOut:False@1",
        good: "@2 readyReplicas=3 Available:True@2 RollingOut:True:RollingOut@2 \
            > @2 readyReplicas=3 Available:True@2 RollingOut:False@2",
        bad: &[Retried("@2 ALL updatedReplicas=1 Ready:True")],
    },
    // clusterclass/clusterclass_controller_status.go
    Update {
        of: "cluster.x-k8s.io ClusterClass",
        old: "@1 VariablesReady:True@1 RefVersionsUpToDate:True@1",
        good: "@2 VariablesReady:True@2 RefVersionsUpToDate:False@2",
        bad: &[
            Retried("VariablesReady:False@2 RefVersionsUpToDate:False@2"),
            Retried("VariablesReady:True@2 RefVersionsUpToDate:Unknown:InternalError@2"),
        ],
    },
    // machinehealthcheck/machinehealthcheck_controller.go
    Update {
        of: "cluster.x-k8s.io MachineHealthCheck",
        old: "@1 expectedMachines=3 currentHealthy=3 RemediationAllowed:True",
        good: "@2 expectedMachines=4 currentHealthy=4 RemediationAllowed:True",
        bad: &[Retried(
            "@2 expectedMachines=3 currentHealthy=2 RemediationAllowed:True \
            > @2 expectedMachines=3 currentHealthy=0 RemediationAllowed:False",
        )],
    },
    // cloudnative-pg/cloudnative-pg: internal/controller/cluster_controller.go,
    // pkg/resources/status/transactions.go
    Update {
        of: "postgresql.cnpg.io Cluster",
        old: r#"phase="Cluster~in~healthy~state" Ready:True"#,
        good: r#"phase="Upgrading~cluster" Ready:False
            > phase="Cluster~in~healthy~state" Ready:True"#,
        bad: &[
            Retried(r#"phase="Waiting~for~the~instances~to~become~active" Ready:False"#),
            Final(r#"phase="Cluster~is~unrecoverable~and~needs~manual~intervention" Ready:False"#),
        ],
    },
    // CrunchyData/postgres-operator: internal/controller/postgrescluster/controller.go, instance.go
    Update {
        of: r#"postgres-operator.crunchydata.com PostgresCluster spec.instances=[{"replicas":2}]"#,
        old: r#"@1 instances=[{"readyReplicas":2,"updatedReplicas":2}]
            > @2 instances=[{"readyReplicas":2,"updatedReplicas":2}]"#,
        good: r#"@2 instances=[{"readyReplicas":2}]
            > @2 instances=[{"readyReplicas":1,"updatedReplicas":2}]
            > @2 instances=[{"readyReplicas":2,"updatedReplicas":2}]"#,
        bad: &[
            Retried(r#"@2 instances=[{"readyReplicas":1,"updatedReplicas":1}]"#),
            Retried(
                r#"@1 instances=[{"readyReplicas":2,"updatedReplicas":2}]
                Progressing:False:Paused@2"#,
            ),
        ],
    },
    // zalando/postgres-operator: pkg/cluster/cluster.go, pkg/controller/postgresql.go
    Update {
        of: "acid.zalan.do postgresql",
        old: "PostgresClusterStatus=Running",
        good: "PostgresClusterStatus=Updating > PostgresClusterStatus=Running",
        bad: &[Retried(
            "PostgresClusterStatus=Updating > PostgresClusterStatus=UpdateFailed",
        )],
    },
    // percona/percona-xtradb-cluster-operator: pkg/controller/pxc/status.go
    // percona/percona-postgresql-operator: percona/controller/pgcluster/status.go
    Update {
        of: "pxc.percona.com PerconaXtraDBCluster; pgv2.percona.com PerconaPGCluster",
        old: "@1 state=ready > @2 state=ready",
        good: "@2 state=initializing > @2 state=ready",
        bad: &[
            Retried("@2 state=initializing"),
            Retried("@2 state=stopping > @2 state=paused"),
        ],
    },
    // percona/percona-server-mongodb-operator: pkg/controller/perconaservermongodb/status.go
    // percona/percona-server-mysql-operator: pkg/controller/ps/status.go
    Update {
        of: "psmdb.percona.com PerconaServerMongoDB; ps.percona.com PerconaServerMySQL",
        old: "state=ready",
        good: "state=error > state=initializing > state=ready",
        bad: &[Retried("state=initializing > state=error")],
    },
    // mariadb-operator/mariadb-operator: pkg/condition/ready.go, complete.go,
    // pkg/controller/sql/controller.go, internal/controller/mariadb_controller_status.go
    Update {
        of: "k8s.mariadb.com MariaDB",
        old: "Ready:True Updated:True",
        good: "Ready:True:PendingUpdate Updated:False:PendingUpdate \
            > Ready:False Updated:False:Updating > Ready:True Updated:False:Updating \
            > Ready:True Updated:True",
        bad: &[Retried(
            "Ready:False:StatefulSetNotReady Updated:False:Updating",
        )],
    },
    Update {
        of: "k8s.mariadb.com Database Grant MaxScale User",
        old: "Ready:True",
        good: "Ready:True",
        bad: &[Retried("Ready:False:Failed")],
    },
    RunOnce {
        of: "k8s.mariadb.com Backup Restore SqlJob",
        good: "Complete:False:JobRunning > Complete:True:JobComplete",
        bad: &[Final("Complete:False:JobRunning > Complete:True:JobFailed")],
    },
    Update {
        of: "k8s.mariadb.com Backup SqlJob spec.schedule={}",
        old: "Complete:True:CronJobSuccess",
        good: "Complete:False:CronJobScheduled",
        bad: &[Retried("Complete:False:Failed")],
    },
    // mongodb/mongodb-kubernetes-operator: controllers/mongodb_status_options.go
    // mongodb/mongodb-kubernetes: controllers/operator/workflow/failed.go
    Update {
        of: "mongodbcommunity.mongodb.com MongoDBCommunity; mongodb.com MongoDB",
        old: "phase=Running",
        good: "phase=Pending > phase=Failed > phase=Pending > phase=Running",
        bad: &[Retried("phase=Pending > phase=Failed")],
    },
    // elastic/cloud-on-k8s, in pkg/controller: elasticsearch/reconcile/state.go,
    // elasticsearch/driver/nodes.go
    Update {
        of: r#"elasticsearch.k8s.elastic.co Elasticsearch spec.nodeSets=[{"count":3}]"#,
        old: "@1 phase=Ready health=green availableNodes=3",
        good: "@2 phase=ApplyingChanges health=green availableNodes=3 \
            > @2 phase=ApplyingChanges health=yellow availableNodes=2 \
            > @2 phase=Ready health=green availableNodes=3 RunningDesiredVersion:True",
        bad: &[
            Retried("@2 phase=ApplyingChanges health=red availableNodes=2"),
            Retried("@2 phase=Invalid health=green availableNodes=3"),
        ],
    },
    // common/status.go
    Update {
        of: "kibana.k8s.elastic.co Kibana; apm.k8s.elastic.co ApmServer",
        old: "@1 health=green count=1 availableNodes=1 > @2 health=green count=1 availableNodes=1",
        good: "@2 health=green count=2 availableNodes=1 > @2 health=green count=1 availableNodes=1",
        bad: &[
            Retried("@2 health=green count=2 availableNodes=1"),
            Retried("@2 health=red count=1"),
        ],
    },
    // agent/reconcile.go, beat/common/reconcile.go, logstash/reconcile.go
    Update {
        of: "agent.k8s.elastic.co Agent; beat.k8s.elastic.co Beat; \
            logstash.k8s.elastic.co Logstash",
        old: "@1 health=green expectedNodes=2 availableNodes=2 \
            > @2 health=green expectedNodes=2 availableNodes=2",
        good: "@2 health=yellow expectedNodes=2 availableNodes=1 \
            > @2 health=green expectedNodes=2 availableNodes=2",
        bad: &[Retried("@2 health=yellow expectedNodes=2 availableNodes=1")],
    },
    // strimzi/strimzi-kafka-operator: StatusUtils.java, AbstractOperator.java,
    // BatchingTopicController.java
    Update {
        of: "kafka.strimzi.io Kafka KafkaBridge KafkaConnect KafkaConnector KafkaMirrorMaker2 \
            KafkaUser",
        old: "@1 Ready:True",
        good: "@2 Ready:True Warning:True",
        bad: &[
            Retried("@2 NotReady:True:TimeoutException"),
            Retried("@1 ReconciliationPaused:True"),
        ],
    },
    Update {
        of: "kafka.strimzi.io KafkaTopic",
        old: "@1 Ready:True",
        good: "@2 Ready:True",
        bad: &[Retried("@2 Ready:False")],
    },
    // rabbitmq/cluster-operator: controllers/rabbitmqcluster_controller.go
    Update {
        of: "rabbitmq.com RabbitmqCluster",
        old: "@1 AllReplicasReady:True ReconcileSuccess:True \
            > @2 AllReplicasReady:True ReconcileSuccess:True",
        good: "@2 AllReplicasReady:False ReconcileSuccess:True \
            > @2 AllReplicasReady:True ReconcileSuccess:True",
        bad: &[
            Retried("@1 AllReplicasReady:True ReconcileSuccess:False:Error"),
            Retried("@2 AllReplicasReady:False ReconcileSuccess:True"),
        ],
    },
    // Altinity/clickhouse-operator: pkg/apis/clickhouse.altinity.com/v1/type_status.go, and the
    // workers in pkg/controller/chi and pkg/controller/chk
    Update {
        of: "clickhouse.altinity.com ClickHouseInstallation; \
            clickhouse-keeper.altinity.com ClickHouseKeeperInstallation",
        old: "status=Completed",
        good: r#"status=InProgress > status=Aborted > status=InProgress
            > status=Completed errors=["earlier"]"#,
        bad: &[Retried("status=InProgress > status=Aborted")],
    },
    // solo-io/gloo: projects/gateway/pkg/syncer/translator_syncer.go
    // solo-io/solo-kit: api/v1/status.proto
    Update {
        of: "gateway.solo.io Gateway RouteTable VirtualService VirtualHostOption; \
            gloo.solo.io Proxy Upstream UpstreamGroup",
        old: "statuses.gloo.state=Accepted",
        good: "statuses.gloo.state=Warning > statuses.gloo.state=Accepted",
        bad: &[Retried("statuses.gloo.state=Rejected"), Retried("state=2")],
    },
    NeverReported {
        of: "gloo.solo.io Settings",
    },
];

/// One kind of a timeline.
struct Subject {
    group: &'static str,
    kind: &'static str,
    spec: String,
}

impl Timeline {
    fn subjects(&self) -> Vec<Subject> {
        let (Update { of, .. } | RunOnce { of, .. } | NeverReported { of }) = *self;
        let mut subjects = Vec::new();
        for part in of.split("; ") {
            let (group, words) = part.split_once(' ').unwrap();
            let (spec, kinds): (Vec<_>, Vec<_>) = words.split(' ').partition(|it| it.contains('='));
            subjects.extend(kinds.into_iter().map(|kind| Subject {
                group,
                kind,
                spec: spec.join(" "),
            }));
        }
        subjects
    }
}

impl Subject {
    fn with_status(&self, status: &str) -> Value {
        let status = status.replace('~', r"\u0020");
        let words = status.split_whitespace();
        let (dated, plain): (Vec<_>, Vec<_>) = words.partition(|it| it.contains('@'));
        let plain = format!("{} {}", self.spec, plain.join(" "));
        let mut object = resource(self.group, self.kind, &plain);
        for word in dated {
            let (word, generation) = word.split_once('@').unwrap();
            let generation = Value::from(generation.parse::<i64>().unwrap());
            let status = &mut object["status"];
            let (parent, word) = match word.split_once('/') {
                Some((list, word)) => (only_entry(&mut status[list]), word),
                None => (status, word),
            };
            if word.is_empty() {
                parent["observedGeneration"] = generation;
                continue;
            }
            let mut condition = resource("", "", word)["status"]["conditions"][0].clone();
            condition["observedGeneration"] = generation;
            parent["conditions"].as_array_mut().unwrap().push(condition);
        }
        object
    }

    /// Asserts that every status is progressing, but for the last, which must satisfy `is_end`.
    fn play(&self, statuses: &str, is_end: fn(&Health) -> bool) {
        let mut statuses = statuses.split(" > ").peekable();
        while let Some(status) = statuses.next() {
            let health = judge(&self.with_status(status));
            let is_expected = match statuses.peek() {
                Some(_) => is_progressing(&health),
                None => is_end(&health),
            };
            assert!(is_expected, "{} `{status}`: {health:?}", self.kind);
        }
    }
}

fn only_entry(list: &mut Value) -> &mut Value {
    if list.is_null() {
        *list = serde_json::json!([{"parentRef": {"name": "a"}, "conditions": []}]);
    }
    &mut list[0]
}

fn is_progressing(health: &Health) -> bool {
    matches!(health, Health::Progressing(_))
}

fn has_succeeded(health: &Health) -> bool {
    *health == Health::Succeeded
}

fn all() -> impl Iterator<Item = (&'static Timeline, Subject)> {
    TIMELINES.iter().flat_map(|timeline| {
        let subjects = timeline.subjects().into_iter();
        subjects.map(move |subject| (timeline, subject))
    })
}

#[test]
fn an_old_status_passes_only_with_time() {
    for (timeline, subject) in all() {
        let Update { old, .. } = timeline else {
            continue;
        };
        // The agent asks once, when it has written the change.
        let first = old.split(" > ").next().unwrap();
        let gets_time = needs_time(&subject.with_status(first));
        for status in old.split(" > ") {
            let health = judge(&subject.with_status(status));
            let is_held = is_progressing(&health) || has_succeeded(&health) && gets_time;
            assert!(is_held, "{} `{status}`: {health:?}", subject.kind);
        }
    }
}

#[test]
fn an_object_without_a_status_waits_only_if_it_will_get_one() {
    for (timeline, subject) in all() {
        match timeline {
            RunOnce { .. } => subject.play("", is_progressing),
            NeverReported { .. } => subject.play("", has_succeeded),
            Update { .. } => {}
        }
    }
}

#[test]
fn a_good_update_is_progressing_until_it_succeeds() {
    for (timeline, subject) in all() {
        if let Update { good, .. } | RunOnce { good, .. } = timeline {
            subject.play(good, has_succeeded);
        }
    }
}

#[test]
fn a_bad_update_never_succeeds_and_fails_only_if_the_operator_gives_up() {
    for (timeline, subject) in all() {
        let (Update { bad, .. } | RunOnce { bad, .. }) = *timeline else {
            continue;
        };
        assert!(!bad.is_empty(), "{}", subject.kind);
        for update in bad {
            match update {
                Retried(statuses) => subject.play(statuses, is_progressing),
                Final(statuses) => subject.play(statuses, Health::is_failed),
            }
        }
    }
}

#[test]
fn every_kind_and_group_of_a_rule_has_a_timeline() {
    let rule_of = |subject: &Subject| {
        let object = subject.with_status("");
        RULES.iter().position(|it| it.covers(Gvk::of(&object)))
    };
    let subjects: Vec<_> = all().map(|(_, it)| (rule_of(&it), it)).collect();
    for (rule, subject) in &subjects {
        assert!(rule.is_some(), "{} has no rule", subject.kind);
    }
    for (index, rule) in RULES.iter().enumerate() {
        let own = subjects.iter().filter(|it| it.0 == Some(index));
        for kind in rule.kinds {
            assert!(own.clone().any(|it| it.1.kind == *kind), "{kind}");
        }
        for &group in rule.groups {
            let is_played = own.clone().any(|it| has_group(&[group], it.1.group));
            assert!(is_played, "{group}");
        }
    }
}
