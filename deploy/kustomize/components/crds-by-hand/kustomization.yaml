# Removes the permission to write CRDs, for clusters where they are installed separately.
#
#   muster crds hub | kubectl apply --server-side -f -      # on the hub
#   kubectl apply -f deploy/policies/hub.yaml               # there too
#   muster crds spoke | kubectl apply --server-side -f -    # on a managed cluster
#   kubectl apply -f deploy/policies/spoke.yaml             # there too
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: ClusterRole, name: muster-hub-crds}
    patch: |
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRole
      metadata:
        name: muster-hub-crds
      $patch: delete
  - target: {kind: ClusterRoleBinding, name: muster-hub-crds}
    patch: |
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRoleBinding
      metadata:
        name: muster-hub-crds
      $patch: delete
  # Stop the hub from trying to create them.
  - target: {kind: Deployment, name: muster-hub}
    patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: muster-hub
      spec:
        template:
          spec:
            containers:
              - name: muster
                env:
                  - name: MUSTER__HUB__INSTALL_CRDS
                    value: "false"
  # The agent still checks that its CRD and its policy exist.
  - target: {kind: ClusterRole, name: muster-agent-crds}
    patch: |
      - op: test
        path: /rules/1/verbs
        value: [create]
      - op: remove
        path: /rules/1
      - op: test
        path: /rules/1/verbs
        value: [create]
      - op: remove
        path: /rules/1
      - op: test
        path: /rules/2/verbs
        value: [update]
      - op: remove
        path: /rules/2
