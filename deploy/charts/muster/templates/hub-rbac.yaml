{{- /* The rules are those of kustomize/hub/rbac.yaml and of its components, where the code that needs
each is named. */ -}}
{{- if .Values.hub.enabled }}
{{- $name := include "muster.hub" . }}
{{- $labels := include "muster.labels" (list . "hub") }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworkreplicasets]
    verbs: [list, watch, patch]
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworkreplicasets/status]
    verbs: [patch]
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [work.open-cluster-management.io]
    resources: [manifestworks/status]
    verbs: [patch]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placements, placementdecisions, managedclusters]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
---
{{ include "muster.binding" (list . "hub" $name $name) }}
---
{{ include "muster.lease" (list . "hub" $name "work-manager-lock") }}
{{- if .Values.hub.installCRDs }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-crds
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - manifestworks.work.open-cluster-management.io
      - manifestworkreplicasets.work.open-cluster-management.io
      - managedclusters.cluster.open-cluster-management.io
      - placements.cluster.open-cluster-management.io
      - placementdecisions.cluster.open-cluster-management.io
      - managedclustersets.cluster.open-cluster-management.io
      - managedclustersetbindings.cluster.open-cluster-management.io
    verbs: [get]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [create]
---
{{ include "muster.binding" (list . "hub" (printf "%s-crds" $name) $name) }}
{{- end }}
{{- if .Values.hub.resolvePlacements }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-placements
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placementdecisions]
    verbs: [create, delete]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placementdecisions/status, placements/status]
    verbs: [patch]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclustersets, managedclustersetbindings]
    verbs: [list, watch]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [create]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [placements/finalizers]
    verbs: [update]
---
{{ include "muster.binding" (list . "hub" (printf "%s-placements" $name) $name) }}
{{- end }}
{{- if .Values.hub.mqttRights }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-mqtt
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters]
    verbs: [get]
  - apiGroups: [cluster.open-cluster-management.io]
    resources: [managedclusters/status]
    verbs: [patch]
---
{{ include "muster.binding" (list . "hub" (printf "%s-mqtt" $name) $name) }}
{{- end }}
{{- end }}
