# Selects the hub and agent Services in this namespace.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: muster
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: muster
  endpoints:
    - port: telemetry
      interval: 30s
      relabelings:
        # Alerts and the dashboard expect the jobs muster-hub and muster-agent, regardless of name
        # prefixes.
        - sourceLabels: [__meta_kubernetes_service_label_app_kubernetes_io_component]
          targetLabel: job
          replacement: muster-$1
