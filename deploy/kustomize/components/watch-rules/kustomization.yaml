# Permissions for watch rules. The agent also needs read access to the selected resources; see
# rbac.yaml. Configuring [[sinks]] in muster.toml enables the feature.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
