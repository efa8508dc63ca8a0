# The base role already covers works.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-hub-mqtt
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
rules:
  # Whether the agent of a cluster is connected: actors/hub/src/departures/round.rs, update_availability.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters]
    verbs: [get]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-hub-mqtt
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-hub-mqtt
subjects:
  - kind: ServiceAccount
    name: muster-hub
    namespace: muster-hub
