# Default values. They select and adapt the components in ../../kustomize.

image:
  # The image name, including its registry.
  repository: muster
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
# Let the cluster choose the user and the groups, as OpenShift requires.
openshift: false

mqtt:
  # Send works through this broker, with TLS: HOST:PORT or a URL.
  broker: ""
  # A Secret with the keys username and password.
  secret: muster-mqtt
  # A hub's source ID, which it needs with a broker. No other hub there may have it.
  source: ""
proxy:
  # A Secret with the key url. Add a port other than 3128 or 8080 to networkPolicy.egressPorts.
  secret: ""
  # Hosts, domains and networks to reach directly, beside the cluster's own.
  noProxy: []
encryption:
  # A Secret whose key `keys` encrypts muster's own store. It does not cover Kubernetes' etcd.
  secret: ""

hub:
  # Enable this on the hub cluster.
  enabled: true
  # Where its objects are: kubernetes, embedded (a file on a volume) or postgres.
  store: kubernetes
  # With ocm, sets behave as in Open Cluster Management. For a migration.
  defaults: ""
  # With embedded and postgres: the names or IP addresses under which agents reach the hub, the
  # Service of its API, and its volume, which stays after helm uninstall.
  names: []
  service:
    type: LoadBalancer
    annotations: {}
  persistence:
    size: 8Gi
    storageClass: ""
    accessMode: ReadWriteOnce
    existingClaim: ""
  postgres:
    # A Secret with the keys url and password. All its keys are files in /etc/muster-postgres.
    secret: ""
  grpc:
    enabled: false
    # With the store kubernetes: the server's certificate.
    tlsSecret: ""
    service:
      type: LoadBalancer
      annotations: {}
  # The dashboard, with a login. The Ingress controller must speak HTTPS to the hub.
  ingress:
    host: ""
    className: ""
    tlsSecret: ""
    annotations: {}
  # With the store kubernetes: let clusters join, unless OCM does that, and serve live queries. The
  # other stores do both, and resolve placements.
  registration: false
  queries: false
  # Single settings by section, such as {hub: {require_bindings: true}}. They override config.
  settings: {}
  # One replica is the leader and the others are standbys. At most one runs with the store embedded,
  # or with postgres unless persistence.accessMode is ReadWriteMany.
  replicas: 2
  # Settings as TOML. Defaults to kustomize's. Most changes apply without a restart; the log
  # names those that do not.
  config: ""
  # Create and update CRDs, and grant the permission to do so. If false, install them with `muster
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
  join:
    # Join with the output of `muster token create --print-kubeconfig` in that Secret.
    enabled: false
    # Or let the chart write the Secret, from the URL, --token and --ca-data of `muster token create`.
    server: ""
    token: ""
    caData: ""
  grpc:
    # With join: receive works from this HOST:PORT.
    url: ""
  # Answer live queries: objects, or all for logs too.
  queries: ""
  settings: {}
  # Like hub.config.
  config: ""
  # Like hub.installCRDs, for the agent's CRDs (`muster crds spoke`).
  installCRDs: true
  works:
    # Let works contain Namespaces, ConfigMaps, Services and Deployments.
    apps: false
    # Let works contain an ordinary namespaced chart, with Jobs, Secrets, ServiceAccounts and Roles.
    namespaced: false
    # Make the agent a cluster administrator, so that works may contain any resource.
    clusterAdmin: false
    # Otherwise, RBAC rules for the resources in works. ClusterRoles labelled
    # muster.dev/aggregate-to-works: "true" add to these.
    rules: []
  # Grant the permissions for works with an executor. Teams also need works.namespaced.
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
