{{- /* The rules are those of kustomize/agent and of its components, where the code that needs each is
named. */ -}}
{{- if .Values.agent.enabled }}
{{- $name := include "muster.agent" . }}
{{- $labels := include "muster.labels" (list . "agent") }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [work.open-cluster-management.io]
    resources: [appliedmanifestworks]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [work.open-cluster-management.io]
    resources: [appliedmanifestworks/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]
---
{{ include "muster.binding" (list . "agent" $name $name) }}
---
{{ include "muster.lease" (list . "agent" $name "work-agent-lock") }}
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
      - appliedmanifestworks.work.open-cluster-management.io
    verbs: [get]
  {{- if .Values.agent.installCRDs }}
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [create]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    verbs: [create]
  {{- end }}
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    resourceNames: [muster-records]
    verbs: [get]
---
{{ include "muster.binding" (list . "agent" (printf "%s-crds" $name) $name) }}
---
# The resources that works may contain, aggregated from ClusterRoles with one of these labels.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-works
  labels:
    {{- $labels | nindent 4 }}
aggregationRule:
  clusterRoleSelectors:
    - matchLabels:
        muster.dev/aggregate-to-works: "true"
    - matchLabels:
        open-cluster-management.io/aggregate-to-work: "true"
---
{{ include "muster.binding" (list . "agent" (printf "%s-works" $name) $name) }}
{{- with .Values.agent.works.rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-works-given
  labels:
    {{- $labels | nindent 4 }}
    muster.dev/aggregate-to-works: "true"
rules:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- if .Values.agent.works.clusterAdmin }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-works-cluster-admin
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: cluster-admin
subjects:
  {{- include "muster.subject" (list . $name) | nindent 2 }}
{{- end }}
{{- if .Values.agent.executors.enabled }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-executors
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings, clusterroles, clusterrolebindings]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [impersonate]
---
{{ include "muster.binding" (list . "agent" (printf "%s-executors" $name) $name) }}
{{- end }}
{{- if .Values.agent.watchRules.enabled }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-watch-rules
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [rules.muster.dev]
    resources: [watchrules, clusterwatchrules]
    verbs: [list, watch]
  - apiGroups: [rules.muster.dev]
    resources: [watchrules/status, clusterwatchrules/status]
    verbs: [patch]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [list, watch]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - watchrules.rules.muster.dev
      - clusterwatchrules.rules.muster.dev
    verbs: [get]
---
{{ include "muster.binding" (list . "agent" (printf "%s-watch-rules" $name) $name) }}
---
# The resources that watch rules may select, aggregated from ClusterRoles with this label.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-watched
  labels:
    {{- $labels | nindent 4 }}
aggregationRule:
  clusterRoleSelectors:
    - matchLabels:
        muster.dev/aggregate-to-watched: "true"
---
{{ include "muster.binding" (list . "agent" (printf "%s-watched" $name) $name) }}
{{- with .Values.agent.watchRules.rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-watched-given
  labels:
    {{- $labels | nindent 4 }}
    muster.dev/aggregate-to-watched: "true"
rules:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
