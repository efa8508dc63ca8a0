apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-agent
---
# In the namespace of the cluster; each rule with the code that needs it.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-agent
rules:
  # ManifestWorks. list, watch: actors/agent/src/cluster_agent/mod.rs. get, patch: the finalizer,
  # actors/agent/src/client/hub_works.rs, set_finalizers and get.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks]
    verbs: [get, list, watch, patch]
  # Their status: actors/agent/src/client/hub_works.rs, patch_status.
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks/status]
    verbs: [patch]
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
---
# A long-lived token for the agent's kubeconfig. Kubernetes fills it in.
apiVersion: v1
kind: Secret
metadata:
  name: muster-agent
  annotations:
    kubernetes.io/service-account.name: muster-agent
type: kubernetes.io/service-account-token
