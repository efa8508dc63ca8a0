# Each rule with the code that needs it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-watch-rules
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
rules:
  # actors/rules/src/rule_store.rs, started.
  - apiGroups: [rules.muster.dev]
    resources: [watchrules, clusterwatchrules]
    verbs: [list, watch]
  # actors/rules/src/status_writer.rs, write.
  - apiGroups: [rules.muster.dev]
    resources: [watchrules/status, clusterwatchrules/status]
    verbs: [patch]
  # Follows the deletion of a rule's namespace: actors/rules/src/rule_store.rs, end_of_deletion.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Detects new and removed types: actors/rules/src/rule_supervisor.rs, watch_crds. Without
  # this, detection takes up to watch.heartbeat.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [list, watch]
  # Checks for the rule CRDs: src/daemon/crds.rs, install. muster-agent-crds grants
  # create.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - watchrules.rules.muster.dev
      - clusterwatchrules.rules.muster.dev
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-watch-rules
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-watch-rules
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
---
# The resources that watch rules may select, aggregated from ClusterRoles with this label. The
# agent needs get, list and watch: actors/rules/src/cluster_reader.rs and
# actors/informers/src/informer/worker.rs. Any user who can write rules can send these
# resources to a sink.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-watched
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
aggregationRule:
  clusterRoleSelectors:
    - matchLabels:
        muster.dev/aggregate-to-watched: "true"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-watched
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-watched
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
