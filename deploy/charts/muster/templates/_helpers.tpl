{{/* Names: those of kustomize where the release is called muster. */}}
{{- define "muster.hub" -}}
{{ .Release.Name }}-hub
{{- end }}

{{- define "muster.agent" -}}
{{ .Release.Name }}-agent
{{- end }}

{{/* The image that the agent runs, while a set of `muster upgrade agents` decides about it. */}}
{{- define "muster.borrowedImage" -}}
{{- $live := lookup "apps/v1" "Deployment" .Release.Namespace (include "muster.agent" .) }}
{{- if eq (dig "metadata" "annotations" "muster.dev/borrowed" "" $live) "true" }}
  {{- range $live.spec.template.spec.containers }}{{ if eq .name "muster" }}{{ .image }}{{ end }}{{ end }}
{{- end }}
{{- end }}

{{/* Labels that pods are selected by; takes (list . "hub"). */}}
{{- define "muster.selector" -}}
app.kubernetes.io/name: muster
app.kubernetes.io/instance: {{ (index . 0).Release.Name }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "muster.labels" -}}
{{ include "muster.selector" . }}
{{- with index . 0 }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}
{{- end }}

{{/* A file of deploy/kustomize, with the names of this release; takes (list . ROLE TEXT). */}}
{{- define "muster.renamed" -}}
{{- $release := (index . 0).Release }}
{{- $role := index . 1 }}
{{- $text := index . 2 | replace (print "namespace: muster-" $role) (print "namespace: " (quote $release.Namespace)) }}
{{- $text = replace "$(CLUSTER_NAME)" (index . 0).Values.agent.clusterName $text }}
{{- regexReplaceAll (printf "\\b(name|claimName|serviceAccountName): muster-%s" $role) $text (printf "${1}: %s-%s" $release.Name $role) }}
{{- end }}

{{/* Adds items to a list, or replaces those of the same name; takes (list OBJECT KEY ITEMS). */}}
{{- define "muster.put" -}}
{{- range $item := index . 2 }}
{{- include "muster.drop" (list (index $ 0) (index $ 1) $item.name) }}
{{- $_ := set (index $ 0) (index $ 1) (append (get (index $ 0) (index $ 1)) $item) }}
{{- end }}
{{- end }}

{{/* Removes an item from a list; takes (list OBJECT KEY NAME). */}}
{{- define "muster.drop" -}}
{{- $kept := list }}
{{- range get (index . 0) (index . 1) | default list }}
{{- if ne .name (index $ 2) }}{{ $kept = append $kept . }}{{ end }}
{{- end }}
{{- $_ := set (index . 0) (index . 1) $kept }}
{{- end }}

{{/* Adds the values that `helm upgrade --reuse-values` lacks after an older chart. */}}
{{- define "muster.defaults" -}}
{{- $defaults := .Files.Get "files/values.yaml" | fromYaml }}
{{- range list (list .Values $defaults) (list .Values.hub $defaults.hub) (list .Values.agent $defaults.agent) }}
  {{- $given := first . }}
  {{- /* Users remove these with null. */}}
  {{- range $key, $value := omit (last .) "resources" "replicas" "hubKubeconfigSecret" }}
    {{- if not (hasKey $given $key) }}{{ $_ := set $given $key $value }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}
