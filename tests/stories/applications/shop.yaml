# An application as `helm template` would render it. The stories replace UNIQUE, VERSION, IMAGE and
# PADDING.
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: &labels {app: web}
spec:
  # No replicas: an autoscaler would own them.
  selector: {matchLabels: *labels}
  template:
    metadata: {labels: *labels}
    spec:
      hostNetwork: false
      containers:
        - name: web
          image: IMAGE
          env: [{name: EMPTY, value: ""}]
      volumes:
        - name: keys
          secret: {secretName: keys, defaultMode: 0400}
---
apiVersion: v1
kind: List
items:
  - apiVersion: v1
    kind: Service
    metadata: {name: web, annotations: null}
    spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}
  # The application fills it.
  - apiVersion: v1
    kind: Secret
    metadata: {name: keys}
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: rules-VERSION}
    data:
      match: =
      replacement: ${1}
---
apiVersion: UNIQUE.example.com/v1
kind: Basket
metadata: {name: first}
spec: {version: VERSION}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: baskets.UNIQUE.example.com}
spec:
  group: UNIQUE.example.com
  scope: Namespaced
  names: {kind: Basket, plural: baskets}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          description: PADDING
          type: object
          x-kubernetes-preserve-unknown-fields: true
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: tills.UNIQUE.example.com}
spec:
  group: UNIQUE.example.com
  scope: Cluster
  names: {kind: Till, plural: tills}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          description: PADDING
          type: object
          x-kubernetes-preserve-unknown-fields: true
---
# The application injects its CA.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: UNIQUE}
webhooks:
  - name: tills.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: UNIQUE, name: web}}
    rules:
      - apiGroups: [UNIQUE.example.com]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [tills]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: job, image: "migrate:VERSION"}]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: announce
  annotations: {helm.sh/hook: "post-install,post-upgrade"}
spec:
  ttlSecondsAfterFinished: 0
  template:
    spec:
      restartPolicy: Never
      containers: [{name: job, image: "announce:VERSION"}]
---
apiVersion: v1
kind: Pod
metadata:
  name: smoke
  annotations: {helm.sh/hook: test}
spec:
  containers: [{name: test, image: crash}]
