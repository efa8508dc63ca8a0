# Permissions for transport.driver = "mqtt". The hub writes statuses on behalf of agents,
# which cannot reach its API.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
