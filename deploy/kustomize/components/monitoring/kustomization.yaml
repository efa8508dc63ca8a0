# Adds a ServiceMonitor, a PrometheusRule and a dashboard ConfigMap for Grafana's sidecar. The
# network policies expect Prometheus in the monitoring namespace.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - servicemonitor.yaml
  - prometheusrule.yaml
configMapGenerator:
  - name: muster-dashboard
    files:
      - muster.json
    options:
      disableNameSuffixHash: true
      labels:
        grafana_dashboard: "1"
# Use the base's namespace, because a ServiceMonitor selects Services in its own.
replacements:
  - source: {kind: Namespace, fieldPath: metadata.name}
    targets:
      - select: {kind: ServiceMonitor, name: muster}
        fieldPaths: [metadata.namespace]
        options: {create: true}
      - select: {kind: PrometheusRule, name: muster}
        fieldPaths: [metadata.namespace]
        options: {create: true}
      - select: {kind: ConfigMap, name: muster-dashboard}
        fieldPaths: [metadata.namespace]
        options: {create: true}
  - source: {kind: Namespace, fieldPath: "metadata.labels.[app.kubernetes.io/name]"}
    targets:
      - select: {group: monitoring.coreos.com, name: muster}
        fieldPaths: ["metadata.labels.[app.kubernetes.io/name]"]
        options: {create: true}
      - select: {kind: ConfigMap, name: muster-dashboard}
        fieldPaths: ["metadata.labels.[app.kubernetes.io/name]"]
        options: {create: true}
  - source: {kind: Namespace, fieldPath: "metadata.labels.[app.kubernetes.io/component]"}
    targets:
      - select: {group: monitoring.coreos.com, name: muster}
        fieldPaths: ["metadata.labels.[app.kubernetes.io/component]"]
        options: {create: true}
      - select: {kind: ConfigMap, name: muster-dashboard}
        fieldPaths: ["metadata.labels.[app.kubernetes.io/component]"]
        options: {create: true}
