# The resources that works may contain. Anyone who can write works on the hub has these permissions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: works-apps
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
    muster.dev/aggregate-to-works: "true"
rules:
  - apiGroups: [""]
    resources: [namespaces, configmaps, services]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, update, patch, delete]
