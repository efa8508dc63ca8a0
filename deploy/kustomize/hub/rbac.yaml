# What the hub may do; each rule with the code that needs it. Discovery is open to every account.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-hub
rules:
  # ManifestWorkReplicaSets. list, watch: actors/hub/src/router/watches.rs, open_watches. patch: the
  # finalizer, actors/hub/src/aggregator/reconcile.rs, write_finalizer.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworkreplicasets]
    verbs: [list, watch, patch]
  # Their status: actors/hub/src/aggregator/status_updates.rs, patch_status.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworkreplicasets/status]
    verbs: [patch]
  # ManifestWorks, in the namespaces of all clusters. list, watch: actors/hub/src/router/watches.rs and
  # finished_works/mod.rs. get, create, patch, delete: actors/hub/src/aggregator/work_requests.rs, send and adopt;
  # get also for what a look every ten minutes finds changed, aggregator/sweep.rs. delete
  # also of finished works, finished_works/mod.rs.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks]
    verbs: [get, list, watch, create, patch, delete]
  # What works that are being deleted wait for where their agent is away:
  # actors/hub/src/departures/round.rs, set_condition. Over MQTT also what agents report:
  # crates/workclient/src/events/source/status_patch.rs, write_status.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks/status]
    verbs: [patch]
  # Which clusters are selected, paused and away: actors/hub/src/router/watches.rs, open_watches, and
  # managed_clusters.rs.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placements, placementdecisions, managedclusters]
    verbs: [list, watch]
  # Revisions of replica sets: actors/hub/src/aggregator/revisions.rs. Without them
  # rollouts go on, and nothing can be undone. get: where a create finds that it was done before.
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [get, list, create, patch, delete]
  # Events of replica sets and works: actors/src/events/mod.rs. Without them nothing else is missing.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-hub
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-hub
subjects:
  - kind: ServiceAccount
    name: muster-hub
    namespace: muster-hub
---
# The lease under which one of several hubs works, in their own namespace: actors/src/lease/record.rs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-hub
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [work-manager-lock]
    verbs: [get, update]
  # A create has no name yet that a rule could be for.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-hub
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: muster-hub
subjects:
  - kind: ServiceAccount
    name: muster-hub
    namespace: muster-hub
