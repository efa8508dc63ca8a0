# Makes the agent a cluster administrator, as Open Cluster Management does by default. Any
# user who can write works on the hub then has the same power.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
