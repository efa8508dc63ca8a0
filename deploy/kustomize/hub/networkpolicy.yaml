# Allows API server traffic and scraping. The telemetry port is unauthenticated and exposes
# work names and errors. Network policies do not block kubelet probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-hub
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        # Patch this if Prometheus runs in another namespace.
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - {port: telemetry, protocol: TCP}
  egress:
    # DNS. OpenShift's listens on 5353.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
    # API servers are matched by port, because no selector matches them. Add 8883 for works over
    # MQTT.
    - ports:
        - {port: 443, protocol: TCP}
        - {port: 6443, protocol: TCP}
