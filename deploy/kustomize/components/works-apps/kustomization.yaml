# Lets works contain Namespaces, ConfigMaps, Services and Deployments.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
