# At startup the agent creates the AppliedManifestWork CRD if it is missing, and waits until
# it is served (src/runtime/crds.rs, create_missing). components/crds-by-hand removes the
# create permission.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-crds
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - appliedmanifestworks.work.open-cluster-management.io
    verbs: [get]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-crds
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-crds
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
