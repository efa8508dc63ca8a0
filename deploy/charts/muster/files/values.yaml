
image:
  repository: muster
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
openshift: false

mqtt:
  broker: ""
  secret: muster-mqtt
  source: ""
proxy:
  secret: ""
  noProxy: []
encryption:
  secret: ""

hub:
  enabled: true
  store: kubernetes
  defaults: ""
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
    secret: ""
  grpc:
    enabled: false
    tlsSecret: ""
    service:
      type: LoadBalancer
      annotations: {}
  ingress:
    host: ""
    className: ""
    tlsSecret: ""
    annotations: {}
  registration: false
  queries: false
  settings: {}
  replicas: 2
  config: ""
  installCRDs: true
  resolvePlacements: false
  mqttRights: false
  podDisruptionBudget: true
  resources:
    requests:
      cpu: 50m
      memory: 80Mi
    limits:
      memory: 512Mi
  extraVolumes: []
  extraVolumeMounts: []
  extraEnv: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

agent:
  enabled: false
  clusterName: ""
  hubKubeconfigSecret: muster-hub-kubeconfig
  join:
    enabled: false
    server: ""
    token: ""
    caData: ""
  grpc:
    url: ""
  queries: ""
  settings: {}
  config: ""
  installCRDs: true
  works:
    apps: false
    namespaced: false
    clusterAdmin: false
    rules: []
  executors:
    enabled: false
  watchRules:
    enabled: false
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
  scrapeFrom:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
  egressPorts: [443, 6443]

serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false
  runbookBase: docs
  labels: {}
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
