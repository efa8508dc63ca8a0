# Each rule with the code that needs it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-watch-rules
rules:
  # actors/rules/src/rule_store.rs, started.
  - apiGroups: [rules.muster.dev]
    resources: [watchrules, clusterwatchrules]
    verbs: [list, watch]
  # actors/rules/src/status_writer.rs, write.
  - apiGroups: [rules.muster.dev]
    resources: [watchrules/status, clusterwatchrules/status]
    verbs: [patch]
  # What becomes of rules, as Events: actors/rules/src/status_writer.rs, write. Without them nothing else is
  # missing.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  # Types that come and go: actors/rules/src/rule_supervisor.rs, watch_crds. Without it they are found
  # within watch.heartbeat.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [list, watch]
  # The definitions of rules, which the agent creates if they are missing: src/runtime/crds.rs,
  # create_missing. The create itself is in muster-agent-crds.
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
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-watch-rules
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
---
# What rules may name. This role is empty by itself: Kubernetes fills it with the rules of every
# ClusterRole that carries the label. The agent needs, for each type that rules name, get, list and
# watch: actors/rules/src/cluster_reader.rs and actors/informers/src/informer/worker.rs. Whoever may write rules sees
# all of this at their sinks.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-watched
aggregationRule:
  clusterRoleSelectors:
    - matchLabels:
        muster.dev/aggregate-to-watched: "true"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-watched
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-watched
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
