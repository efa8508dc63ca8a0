{{- /* The hub and the agent: a base of deploy/kustomize, its components, and then the values. */}}
{{- include "muster.defaults" . }}
{{- $files := .Files.Get "files/kustomize.yaml" | fromYaml }}
{{- range $role := list "hub" "agent" }}
{{- $own := get $.Values $role }}
{{- if $own.enabled }}
  {{- $choices := merge (include (print "muster.choices." $role) $ | fromYaml) (include "muster.choices.both" $ | fromYaml) }}
  {{- $dirs := list $role }}
  {{- range $name, $used := $choices.components }}
    {{- if $used }}{{ $dirs = append $dirs (print "components/" $name) }}{{ end }}
  {{- end }}

  {{- $data := dict "muster.toml" ($own.config | default (get $files (print $role "/muster.toml"))) }}
  {{- $objects := list (dict "apiVersion" "v1" "kind" "ConfigMap" "metadata" (dict "name" (print $.Release.Name "-" $role)) "data" $data) }}
  {{- $deployment := dict }}
  {{- $ports := list }}
  {{- range $dir := $dirs }}
    {{- $kustomization := get $files (print $dir "/kustomization.yaml") | fromYaml }}
    {{- $resources := $kustomization.resources | default list }}
    {{- /* Unlike kustomize, Helm can keep a claim. */}}
    {{- if hasKey $files (print $dir "/volume.yaml") }}{{ $resources = append $resources "volume.yaml" }}{{ end }}
    {{- range $resources }}
      {{- range include "muster.renamed" (list $ $role (get $files (print $dir "/" .))) | splitList "\n---\n" }}
        {{- $object := fromYaml . }}
        {{- $objects = append $objects $object }}
        {{- if eq $object.kind "Deployment" }}{{ $deployment = $object.spec }}{{ end }}
      {{- end }}
    {{- end }}
    {{- range $kustomization.patches }}
      {{- if eq .target.kind "Deployment" }}
        {{- include "muster.patch" (list $deployment (include "muster.renamed" (list $ $role .patch) | fromYaml)) }}
      {{- else if eq .target.kind "NetworkPolicy" }}
        {{- range fromYamlArray .patch }}{{ $ports = append $ports .value.port }}{{ end }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- range $choices.peers }}
    {{- with regexFind ":[0-9]+(/|$)" . }}{{ $ports = append $ports (trimAll ":/" .) }}{{ end }}
  {{- end }}
  {{- include "muster.deployment" (list $ $role $deployment $choices) }}
  {{- range $objects }}{{ include "muster.object" (list $ $role . $ports) }}{{ end }}
{{- end }}
{{- end }}
