# Each rule names the code that needs it. The base role covers the other reads.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-hub-placements
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
rules:
  # actors/hub/src/placement_resolver/decision_plan.rs, apply.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placementdecisions]
    verbs: [create, delete]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placementdecisions/status, placements/status]
    verbs: [patch]
  # Which namespace may use which cluster: actors/hub/src/teams.rs.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclustersets, managedclustersetbindings]
    verbs: [list, watch]
  # Registers the configured clusters and their namespaces: actors/hub/src/registration.rs,
  # register_cluster.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters]
    verbs: [create, patch]
  - apiGroups: [register.open-cluster-management.io]
    resources: [managedclusters/accept]
    verbs: [update]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclustersets/join]
    verbs: [create]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [create]
  # Decisions set blockOwnerDeletion on their placement. The
  # OwnerReferencesPermissionEnforcement admission plugin then requires this.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placements/finalizers]
    verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-hub-placements
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-hub-placements
subjects:
  - kind: ServiceAccount
    name: muster-hub
    namespace: muster-hub
