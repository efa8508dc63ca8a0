# With hub.install_crds, the hub creates missing CRDs at startup and waits until they are
# served (src/daemon/crds.rs, install). It also keeps its admission policies up to date
# (src/daemon/policies.rs). components/crds-by-hand removes this role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-hub-crds
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - manifestworks.work.open-cluster-management.io
      - manifestworkreplicasets.work.open-cluster-management.io
      - managedclusters.cluster.open-cluster-management.io
      - placements.cluster.open-cluster-management.io
      - placementdecisions.cluster.open-cluster-management.io
      - managedclustersets.cluster.open-cluster-management.io
      - managedclustersetbindings.cluster.open-cluster-management.io
    # get also tells a deleted set from a deleted CRD: actors/hub/src/aggregator/deletion.rs.
    # update is for muster's own CRDs from an earlier release.
    verbs: [get, update]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [create]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    resourceNames:
      - muster-bindings
      - muster-cluster-writes
      - muster-sets
      - muster-history
      - muster-snapshots
      - muster-previews
      - muster-approvals
      - muster-gated-deletions
      - muster-gated-placements
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-hub-crds
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-hub-crds
subjects:
  - kind: ServiceAccount
    name: muster-hub
    namespace: muster-hub
