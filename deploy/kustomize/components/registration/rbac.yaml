# The code is in actors/membership/src/registrar. The hub holds every permission that it grants to
# agents (logic/registration/src/rbac.rs), so it needs neither `escalate` nor `bind`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-hub-registration
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
rules:
  # Finalizers, taints and conditions: pass.rs.
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters]
    verbs: [get, list, watch, update, patch]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters/status]
    verbs: [update, patch]
  - apiGroups: [register.open-cluster-management.io]
    resources: [managedclusters/accept]
    verbs: [update]
  # Approval: pass.rs. It allows the hub to obtain a certificate for any user.
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [get, list, watch, create]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests/approval]
    verbs: [patch]
  - apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [kubernetes.io/kube-apiserver-client]
    verbs: [approve]
  # A cluster's namespace, rights and lease: access.rs.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, create, update]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings, rolebindings]
    verbs: [get, list, watch, create, update, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [rolebindings]
    verbs: [patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, update, delete]
  # The add-ons of a silent or deleted cluster: add_ons.rs and access.rs.
  - apiGroups: [addon.open-cluster-management.io]
    resources: [managedclusteraddons]
    verbs: [get, list, watch, delete]
  - apiGroups: [addon.open-cluster-management.io]
    resources: [managedclusteraddons/status]
    verbs: [update, patch]
  # The rest is only passed on to agents.
  - apiGroups: [register.open-cluster-management.io]
    resources: [managedclusters/clientcertificates]
    verbs: [renew]
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks, manifestworks/status]
    verbs: [update]
  - apiGroups: ["", events.k8s.io]
    resources: [events]
    verbs: [create, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-hub-registration
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-hub-registration
subjects:
  - kind: ServiceAccount
    name: muster-hub
    namespace: muster-hub
