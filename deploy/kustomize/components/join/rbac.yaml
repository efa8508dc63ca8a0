# The copy of its credentials: actors/membership/src/member/secret.rs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-agent-join
  namespace: muster-agent
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [hub-kubeconfig-secret]
    verbs: [get, update]
  # RBAC cannot restrict create by name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-agent-join
  namespace: muster-agent
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: muster-agent-join
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
---
# Capacity and claims: actors/membership/src/member/status.rs, read_inventory.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-join
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [clusterclaims]
    verbs: [list]
  - apiGroups: [about.k8s.io]
    resources: [clusterproperties]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-join
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-join
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
