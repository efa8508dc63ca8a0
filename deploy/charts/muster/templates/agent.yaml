{{- if .Values.agent.enabled }}
{{- $name := include "muster.agent" . }}
{{- $labels := include "muster.labels" (list . "agent") }}
{{- $settings := .Values.agent.config | default (.Files.Get "files/agent.toml") }}
{{- $cluster := required "agent.clusterName: the name of this cluster, its namespace on the hub" .Values.agent.clusterName }}
{{- include "muster.common" (list . "agent" $name) }}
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
  # One replica is enough: only the lease holder is active.
  replicas: 1
  selector:
    matchLabels:
      {{- include "muster.selector" (list . "agent") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
      {{- with .Values.agent.podAnnotations }}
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
      {{- include "muster.scheduling" .Values.agent | nindent 6 }}
      containers:
        - name: muster
          image: {{ include "muster.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - agent
            - --config=/etc/muster/muster.toml
            - --spoke-cluster-name={{ $cluster }}
          {{- with .Values.agent.extraEnv }}
          env:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - name: telemetry
              containerPort: 9090
          {{- include "muster.probes" . | nindent 10 }}
          resources:
            {{- toYaml .Values.agent.resources | nindent 12 }}
          securityContext:
            {{- include "muster.containerSecurity" . | nindent 12 }}
          volumeMounts:
            # Do not use subPath: it would not receive ConfigMap updates.
            - name: config
              mountPath: /etc/muster
              readOnly: true
            {{- if .Values.agent.hubKubeconfigSecret }}
            - name: hub-kubeconfig
              mountPath: /spoke/hub-kubeconfig
              readOnly: true
            {{- end }}
            {{- with .Values.agent.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        {{- with .Values.agent.hubKubeconfigSecret }}
        # The pod waits until the Secret exists.
        - name: hub-kubeconfig
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.agent.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
