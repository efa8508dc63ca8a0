# Each rule with the code that needs it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-executors
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
rules:
  # Checks the executor's permissions: actors/agent/src/cache/access.rs, may.
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  # Invalidates cached checks: actors/agent/src/access_watch.rs. Without this, every reconcile
  # repeats the checks and the agent is unready.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings, clusterroles, clusterrolebindings]
    verbs: [list, watch]
  # Detects privilege escalation with an impersonated dry run: actors/agent/src/client/spoke.rs,
  # try_create_as.
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [impersonate]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-executors
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-executors
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
