# The sample for `muster demo`: a five-replica Deployment on every cluster, with feedback rules that
# report its status.
apiVersion: cluster.open-cluster-management.io/v1beta1
kind: Placement
metadata:
  namespace: default
  name: everywhere
spec: {}
---
apiVersion: work.open-cluster-management.io/v1alpha1
kind: ManifestWorkReplicaSet
metadata:
  namespace: default
  name: hello
spec:
  placementRefs:
    - name: everywhere
  healthCheck: WellKnown
  manifestWorkTemplate:
    workload:
      manifests:
        - apiVersion: v1
          kind: Namespace
          metadata:
            name: hello
        - apiVersion: v1
          kind: ConfigMap
          metadata:
            namespace: hello
            name: greeting
          data:
            text: Hello from the hub
        - apiVersion: apps/v1
          kind: Deployment
          metadata:
            namespace: hello
            name: web
          spec:
            replicas: 5
            selector:
              matchLabels:
                app: web
            template:
              metadata:
                labels:
                  app: web
              spec:
                containers:
                  - name: web
                    image: registry.example/hello:1.0
                    env:
                      - name: GREETING
                        valueFrom:
                          configMapKeyRef:
                            name: greeting
                            key: text
    manifestConfigs:
      - resourceIdentifier:
          group: apps
          resource: deployments
          namespace: hello
          name: web
        feedbackRules:
          - type: WellKnownStatus
          - type: JSONPaths
            jsonPaths:
              - name: Rollout
                path: .status.conditions[?(@.type=="Progressing")].reason
