# Lets clusters join this hub. Do not use it alongside Open Cluster Management's registration
# controller.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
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
                  - name: MUSTER__REGISTRATION__CONTROLLER
                    value: "true"
