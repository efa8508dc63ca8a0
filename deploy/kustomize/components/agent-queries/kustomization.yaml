# Lets the agent answer live queries, for objects and for logs.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
patches:
  - target: {kind: Deployment, name: muster-agent}
    patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: muster-agent
      spec:
        template:
          spec:
            containers:
              - name: muster
                env:
                  - name: MUSTER__AGENT__QUERIES
                    value: "all"
