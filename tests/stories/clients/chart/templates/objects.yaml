apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers: [{name: shop, image: "shop:{{ .Values.tag }}"}]
---
apiVersion: example.com/v1
kind: Gear
metadata:
  name: gear-{{ .Values.tag }}
teeth: {{ .Values.tag }}
{{- range list "pre-install" "post-upgrade" "post-rollback" "pre-delete" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ . }}
  annotations:
    helm.sh/hook: {{ . }}
{{- end }}
