# Default values. The options match the components in ../../kustomize.

image:
  # The image name, including its registry.
  repository: muster
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

hub:
  # Enable this on the hub cluster.
  enabled: true
  # One replica is the leader and the others are standbys.
  replicas: 2
  # Settings as TOML. Defaults to files/hub.toml. Most changes apply without a restart; the log
  # names those that do not.
  config: ""
  # Create missing CRDs and grant the permission to do so. If false, install them with `muster
  # crds hub`.
  installCRDs: true
  # Resolve placements in this hub. Do not enable this alongside Open Cluster Management's
  # placement controller.
  resolvePlacements: false
  # Grant the permissions for works over MQTT. Select the driver in the settings.
  mqttRights: false
  podDisruptionBudget: true
  resources:
    requests:
      cpu: 50m
      memory: 80Mi
    limits:
      memory: 512Mi
  # Certificates and passwords that the settings refer to.
  extraVolumes: []
  extraVolumeMounts: []
  # Environment overrides, such as MUSTER__FEEDBACK__COALESCE.
  extraEnv: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

agent:
  # Enable this on each managed cluster.
  enabled: false
  # The name of this cluster: its namespace on the hub. Must be set.
  clusterName: ""
  # A Secret whose `kubeconfig` key grants access to the hub. Leave it empty for works over
  # MQTT.
  hubKubeconfigSecret: muster-hub-kubeconfig
  # Like hub.config. Defaults to files/agent.toml.
  config: ""
  # Like hub.installCRDs, for the agent's CRDs (`muster crds spoke`).
  installCRDs: true
  works:
    # Make the agent a cluster administrator, so that works may contain any resource.
    clusterAdmin: false
    # Otherwise, RBAC rules for the resources in works. ClusterRoles labelled
    # muster.dev/aggregate-to-works: "true" add to these.
    rules: []
  # Grant the permissions for works with an executor.
  executors:
    enabled: false
  # Grant the permissions for watch rules. Configuring [[sinks]] enables the feature.
  watchRules:
    enabled: false
    # RBAC rules (get, list and watch) for the resources that watch rules select. ClusterRoles
    # labelled muster.dev/aggregate-to-watched: "true" add to these.
    rules: []
  resources:
    requests:
      cpu: 20m
      memory: 64Mi
    limits:
      memory: 256Mi
  extraVolumes: []
  extraVolumeMounts: []
  extraEnv: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

networkPolicy:
  enabled: true
  # Ingress peers that may scrape metrics.
  scrapeFrom:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
  # Ports of API servers, and of a broker (8883) for works over MQTT.
  egressPorts: [443, 6443]

# The next three are for clusters with the Prometheus operator and Grafana's sidecar.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false
  # The URL of your copy of the folder docs, for the links to the runbooks.
  runbookBase: docs
  labels: {}
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
