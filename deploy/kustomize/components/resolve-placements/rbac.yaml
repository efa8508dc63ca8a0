# Each rule with the code that needs it. What the hub reads for this, it may read already.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-hub-placements
rules:
  # actors/hub/src/placement_resolver/decision_plan.rs, apply.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placementdecisions]
    verbs: [create, delete]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placementdecisions/status, placements/status]
    verbs: [patch]
  # The clusters of its settings, and their namespaces: actors/hub/src/registration.rs,
  # register_cluster.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [create]
  # Decisions are owned by their placement, and hold up its deletion. Needed where the API server has
  # the admission plugin OwnerReferencesPermissionEnforcement.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placements/finalizers]
    verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-hub-placements
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-hub-placements
subjects:
  - kind: ServiceAccount
    name: muster-hub
    namespace: muster-hub
