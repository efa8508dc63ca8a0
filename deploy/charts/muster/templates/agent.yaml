{{- /* The agent's objects that consist of values only. */}}
{{- $agent := .Values.agent }}
{{- if $agent.enabled }}
{{- $labels := include "muster.labels" (list . "agent") }}
{{- range $use, $rules := dict "works" $agent.works.rules "watched" (and $agent.watchRules.enabled $agent.watchRules.rules) }}
{{- if $rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "muster.agent" $ }}-{{ $use }}-given
  labels:
    {{- $labels | nindent 4 }}
    muster.dev/aggregate-to-{{ $use }}: "true"
rules:
  {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- end }}
{{- if ($agent.join).token }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ toJson $agent.hubKubeconfigSecret }}
  labels:
    {{- $labels | nindent 4 }}
stringData:
  kubeconfig: |
    apiVersion: v1
    kind: Config
    current-context: bootstrap
    contexts: [{name: bootstrap, context: {cluster: hub, user: bootstrap}}]
    users: [{name: bootstrap, user: {token: {{ toJson $agent.join.token }}}}]
    clusters:
      - name: hub
        cluster:
          server: {{ toJson $agent.join.server }}
          {{- with $agent.join.caData }}
          certificate-authority-data: {{ printf "-----BEGIN CERTIFICATE-----\n%s\n-----END CERTIFICATE-----\n" (wrapWith 64 "\n" .) | b64enc }}
          {{- end }}
{{- end }}
{{- end }}
