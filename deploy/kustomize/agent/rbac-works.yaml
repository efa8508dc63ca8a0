# What works may hold. This role is empty by itself: Kubernetes fills it with the rules of every
# ClusterRole that carries one of these labels. The agent needs, for each type that works hold,
#
#   get, create, update, patch, delete   to apply and to clean up, and to read feedback:
#                                        actors/agent/src/client/spoke.rs, with apply.rs and applied_work.rs
#   list, watch                          for feedbackScrapeType: Watch only:
#                                        actors/informers/src/informer/actor.rs
#
# and, for Roles and bindings in works, either all that they give, or escalate and bind. Whoever may
# write works on the hub has all of this on the cluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-works
aggregationRule:
  clusterRoleSelectors:
    - matchLabels:
        muster.dev/aggregate-to-works: "true"
    # What Open Cluster Management's agent was given goes on to count.
    - matchLabels:
        open-cluster-management.io/aggregate-to-work: "true"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-agent-works
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-agent-works
subjects:
  - kind: ServiceAccount
    name: muster-agent
    namespace: muster-agent
