# Each rule with the code that needs it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-executors
rules:
  # Whether the executor could do it: actors/agent/src/cache/access.rs, may.
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  # When that may have changed: actors/agent/src/access_watch.rs. Without it the cluster is asked at
  # every pass, and the agent is not ready.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings, clusterroles, clusterrolebindings]
    verbs: [list, watch]
  # Whether the executor could give the rights that a Role or a binding in a work gives: a dry run in
  # its name, actors/agent/src/client/spoke.rs, try_create_as.
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [impersonate]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-executors
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-executors
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
