# Lets the cluster choose the user and the groups.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: Deployment, name: muster-(hub|agent)}
    patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: muster
      spec:
        template:
          spec:
            securityContext:
              runAsUser: null
              runAsGroup: null
              fsGroup: null
