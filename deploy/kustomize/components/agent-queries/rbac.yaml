# Queries can read what the agent can. This adds what Kubernetes' role for viewers has, which includes
# pods, their logs and Events, but no Secrets: actors/agent/src/queries/reading.rs.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-queries
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: view
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
