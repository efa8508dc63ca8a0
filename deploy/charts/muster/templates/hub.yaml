{{- if .Values.hub.enabled }}
{{- $name := include "muster.hub" . }}
{{- $labels := include "muster.labels" (list . "hub") }}
{{- $settings := .Values.hub.config | default (.Files.Get "files/hub.toml") }}
{{- include "muster.common" (list . "hub" $name) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
data:
  muster.toml: |
    {{- $settings | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  replicas: {{ .Values.hub.replicas }}
  selector:
    matchLabels:
      {{- include "muster.selector" (list . "hub") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
      {{- with .Values.hub.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # Shutdown has three stages of up to 8 s each.
      terminationGracePeriodSeconds: 30
      securityContext:
        {{- include "muster.podSecurity" . | nindent 8 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "muster.selector" (list . "hub") | nindent 14 }}
      {{- include "muster.scheduling" .Values.hub | nindent 6 }}
      containers:
        - name: muster
          image: {{ include "muster.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [hub, --config, /etc/muster/muster.toml]
          {{- if or (not .Values.hub.installCRDs) .Values.hub.resolvePlacements .Values.hub.extraEnv }}
          env:
            {{- if not .Values.hub.installCRDs }}
            - name: MUSTER__HUB__INSTALL_CRDS
              value: "false"
            {{- end }}
            {{- if .Values.hub.resolvePlacements }}
            - name: MUSTER__HUB__RESOLVE_PLACEMENTS
              value: "true"
            {{- end }}
            {{- with .Values.hub.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          ports:
            - name: telemetry
              containerPort: 9090
          {{- include "muster.probes" . | nindent 10 }}
          resources:
            {{- toYaml .Values.hub.resources | nindent 12 }}
          securityContext:
            {{- include "muster.containerSecurity" . | nindent 12 }}
          volumeMounts:
            # Do not use subPath: it would not receive ConfigMap updates.
            - name: config
              mountPath: /etc/muster
              readOnly: true
            {{- with .Values.hub.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        {{- with .Values.hub.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- if .Values.hub.podDisruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  # minAvailable would block every drain with a single replica.
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "muster.selector" (list . "hub") | nindent 6 }}
{{- end }}
{{- end }}
