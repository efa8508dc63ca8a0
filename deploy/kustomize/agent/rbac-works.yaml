# The resources that works may contain, aggregated from ClusterRoles with one of these labels.
# For each type, the agent needs
#
#   get, create, update, patch, delete   to apply and to clean up, and to read feedback:
#                                        actors/agent/src/client/spoke.rs, with apply.rs and applied_work.rs
#   list, watch                          for feedbackScrapeType: Watch, and to skip idle polls:
#                                        actors/informers/src/informer/actor.rs and detector/source.rs
#
# and, for Roles and bindings, either every permission they grant, or escalate and bind. Any
# user who can write works on the hub effectively has these permissions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-agent-works
aggregationRule:
  clusterRoleSelectors:
    - matchLabels:
        muster.dev/aggregate-to-works: "true"
    # Keep the permissions granted to Open Cluster Management's agent.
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
