{{/*
What the values ask of each role, as YAML:
  components  those of deploy/kustomize, and whether each is used
  secrets     the Secret to use instead of each that they name
  settings    those that have a value become variables
  peers       addresses whose ports the network policy opens
*/}}
{{- define "muster.choices.hub" -}}
{{- $hub := .Values.hub }}
{{- $own := ne $hub.store "kubernetes" }}
{{- if and $own (not $hub.names) }}
{{- fail "hub.names: an embedded hub needs the name under which agents reach it" }}
{{- end }}
{{- if ne (eq $hub.store "postgres") (not (empty $hub.postgres.secret)) }}
{{- fail "hub.postgres.secret and hub.store=postgres need each other" }}
{{- end }}
{{- if eq (empty $hub.grpc.tlsSecret) (and $hub.grpc.enabled (not $own)) }}
{{- fail "hub.grpc.tlsSecret: it is needed for, and only for, hub.grpc.enabled with hub.store=kubernetes" }}
{{- end }}
{{- if and $hub.grpc.enabled .Values.mqtt.broker }}
{{- fail "hub.grpc.enabled and mqtt.broker exclude each other" }}
{{- end }}
components:
  hub-embedded: {{ $own }}
  hub-postgres: {{ eq $hub.store "postgres" }}
  hub-grpc: {{ $hub.grpc.enabled }}
  hub-grpc-tls: {{ toJson $hub.grpc.tlsSecret }}
  hub-mqtt: {{ or $hub.mqttRights $hub.grpc.enabled .Values.mqtt.broker | toJson }}
  hub-queries: {{ and $hub.queries (not $own) }}
  hub-dashboard: {{ toJson $hub.ingress.host }}
  registration: {{ $hub.registration }}
  resolve-placements: {{ $hub.resolvePlacements }}
secrets:
  muster-postgres: {{ toJson $hub.postgres.secret }}
  muster-grpc: {{ toJson $hub.grpc.tlsSecret }}
settings:
  hub.defaults: {{ toJson $hub.defaults }}
  hub.install_crds: {{ ternary "" "false" $hub.installCRDs | quote }}
  mqtt.source: {{ toJson .Values.mqtt.source }}
  hub.names: {{ join "," $hub.names | toJson }}
peers: [{{ toJson .Values.mqtt.broker }}]
{{- end }}

{{- define "muster.choices.agent" -}}
{{- $agent := .Values.agent }}
{{- $joins := or $agent.join.enabled (not (empty $agent.join.token)) }}
{{- if ne (empty $agent.join.server) (empty $agent.join.token) }}
{{- fail "agent.join.server and agent.join.token need each other" }}
{{- end }}
{{- if and $joins (not $agent.hubKubeconfigSecret) }}
{{- fail "agent.hubKubeconfigSecret: joining needs a name for the Secret with the token" }}
{{- end }}
{{- if and $agent.grpc.url (or (not $joins) .Values.mqtt.broker) }}
{{- fail "agent.grpc.url: it needs agent.join, and excludes mqtt.broker" }}
{{- end }}
components:
  join: {{ $joins }}
  agent-grpc: {{ toJson $agent.grpc.url }}
  agent-queries: {{ toJson $agent.queries }}
  executors: {{ $agent.executors.enabled }}
  watch-rules: {{ $agent.watchRules.enabled }}
  works-apps: {{ toJson $agent.works.apps }}
  works-namespaced: {{ toJson $agent.works.namespaced }}
  works-cluster-admin: {{ $agent.works.clusterAdmin }}
secrets:
  muster-hub-kubeconfig: {{ toJson $agent.hubKubeconfigSecret }}
settings:
  agent.queries: {{ toJson $agent.queries }}
  grpc.url: {{ toJson $agent.grpc.url }}
  registration.secret: {{ ternary (print .Release.Namespace "/hub-kubeconfig-secret") "" $joins | quote }}
peers: {{ list .Values.mqtt.broker $agent.grpc.url $agent.join.server | toJson }}
{{- end }}

{{- define "muster.choices.both" -}}
components:
  encryption: {{ toJson .Values.encryption.secret }}
  mqtt: {{ toJson .Values.mqtt.broker }}
  proxy: {{ toJson .Values.proxy.secret }}
  openshift: {{ .Values.openshift }}
secrets:
  muster-encryption: {{ toJson .Values.encryption.secret }}
  muster-mqtt: {{ toJson .Values.mqtt.secret }}
  muster-proxy: {{ toJson .Values.proxy.secret }}
settings:
  mqtt.broker: {{ toJson .Values.mqtt.broker }}
{{- end }}
