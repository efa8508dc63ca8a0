# Each rule names the code that needs it. The base role covers works, clusters and namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-hub-queries
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
rules:
  # actors/hub/src/queries/session.rs. create is a dry run that tests the admission policy.
  - apiGroups: [muster.dev]
    resources: [fleetqueries]
    verbs: [list, watch, create, delete]
  - apiGroups: [muster.dev]
    resources: [fleetqueries/status]
    verbs: [patch]
  # Who may ask which cluster: actors/hub/src/queries/audience.rs.
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclustersets, managedclustersetbindings]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-hub-queries
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-hub-queries
subjects:
  - kind: ServiceAccount
    name: muster-hub
    namespace: muster-hub
