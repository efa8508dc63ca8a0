# Evict one hub at a time, so that another can take over the lease.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: muster-hub
spec:
  # minAvailable would block every drain with a single replica.
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
