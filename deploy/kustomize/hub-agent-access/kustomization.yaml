# A hub service account that can access only one cluster's works. Create one overlay per
# cluster:
#
#   namespace: edge-1
#   resources: [../hub-agent-access]
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: cluster1
resources:
  - access.yaml
labels:
  - pairs:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
