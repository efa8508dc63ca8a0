# What the agent may do for itself; each rule with the code that needs it. What it may do with the
# objects of works is in rbac-works.yaml, and what it may do at the hub in hub-agent-access. Discovery
# is open to every account.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent
rules:
  # Its records of what it has applied. list, watch: actors/agent/src/cluster_agent.rs. The others:
  # actors/agent/src/client/applied_work.rs, ensure, delete and release.
  - apiGroups: [work.open-cluster-management.io]
    resources: [appliedmanifestworks]
    verbs: [get, list, watch, create, patch, delete]
  # What is in them: actors/agent/src/client/applied_work.rs, record_resources and set_eviction_start.
  - apiGroups: [work.open-cluster-management.io]
    resources: [appliedmanifestworks/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
---
# The lease under which one agent works while another takes its place, in their own namespace:
# actors/src/lease/record.rs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-agent
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [work-agent-lock]
    verbs: [get, update]
  # A create has no name yet that a rule could be for.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: muster-agent
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
