# Lets the hub serve live queries. It needs Kubernetes 1.30.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - api.yaml
  - rbac.yaml
patches:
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
                  - name: MUSTER__HUB__QUERIES
                    value: "true"
