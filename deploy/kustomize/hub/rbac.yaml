# The hub's permissions, each with the code that needs it. Discovery needs no rule.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-hub
rules:
  # ManifestWorkReplicaSets. list, watch: actors/hub/src/router/watches.rs, open_watches. patch: the
  # finalizer, actors/hub/src/aggregator/deletion.rs, write_finalizer. get: secrets.rs, check_guard; the
  # author of an admission policy must also be able to read its parameters.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworkreplicasets]
    verbs: [get, list, watch, patch]
  # Their status: actors/hub/src/aggregator/status_updates.rs, patch_status.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworkreplicasets/status]
    verbs: [patch]
  # ManifestWorks in all cluster namespaces. list, watch: actors/hub/src/router/watches.rs and
  # finished_works/mod.rs. get, create, patch, delete:
  # actors/hub/src/aggregator/work_requests.rs, send and adopt. aggregator/sweep.rs also needs
  # get, and finished_works/mod.rs needs delete.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks]
    verbs: [get, list, watch, create, patch, delete]
  # Reports deletions blocked by an offline agent: actors/hub/src/departures/round.rs,
  # set_condition. Also relays statuses from MQTT:
  # transports/workclient/src/events/source/status_patch.rs, write_status.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks/status]
    verbs: [patch]
  # Selected, paused and offline clusters: actors/hub/src/router/watches.rs, open_watches, and
  # managed_clusters.rs.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placements, placementdecisions, managedclusters]
    verbs: [list, watch]
  # Optional. Placements that muster apply has left behind: actors/hub/src/leftovers.rs.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placements]
    verbs: [delete]
  # Revision history: actors/hub/src/aggregator/revisions.rs. Without it, rollouts work but
  # cannot be undone. get is used when a revision already exists. watch: the requests of
  # muster kept, actors/hub/src/queries/kept.rs.
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [get, list, watch, create, patch, delete]
  # The values in revisions and `secretRefs`: actors/hub/src/aggregator/secrets.rs. list, watch:
  # router/watches.rs, watch_secrets. Without it, a set with Secrets cannot be rolled back.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, delete]
  # Whether a policy guards those references: secrets.rs, check_guard.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    resourceNames: [muster-sets]
    verbs: [get]
  # The executors of teams: actors/hub/src/teams.rs.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # Optional. Records Events for replica sets and works: actors/runtime/src/events/mod.rs.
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
# Leader election in the hub's namespace: actors/runtime/src/lease/record.rs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-hub
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [work-manager-lock]
    verbs: [get, watch, update]
  # RBAC cannot restrict create by name.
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
