# Written by deploy/sync from kustomize/, for the chart, muster init and muster join --install.
agent/deployment.yaml: |
  apiVersion: apps/v1
  kind: Deployment
  metadata:
    name: muster-agent
  spec:
    # One replica is enough: only the lease holder is active. Workloads keep running while the
    # agent is down.
    replicas: 1
    # The old pod stays until the new one has taken over and is ready.
    strategy:
      type: RollingUpdate
      rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
    template:
      spec:
        serviceAccountName: muster-agent
        # Shutdown has three stages of up to 8 s each. See "Signals and exit codes" in
        # docs/commands.md.
        terminationGracePeriodSeconds: 30
        securityContext:
          runAsNonRoot: true
          runAsUser: 65532
          runAsGroup: 65532
          # The kubeconfig below is readable by this group.
          fsGroup: 65532
          seccompProfile:
            type: RuntimeDefault
        containers:
          - name: muster
            image: muster
            args:
              - agent
              - --config=/etc/muster/muster.toml
              - --spoke-cluster-name=$(CLUSTER_NAME)
            env:
              - name: CLUSTER_NAME
                valueFrom:
                  configMapKeyRef:
                    name: muster-agent
                    key: cluster-name
            ports:
              - name: telemetry
                containerPort: 9090
            # The process responds.
            livenessProbe:
              httpGet:
                path: /healthz
                port: telemetry
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 6
            # All streams are healthy. A standby counts as ready, unless it is to replace the leader.
            readinessProbe:
              httpGet:
                path: /readyz
                port: telemetry
              periodSeconds: 5
              timeoutSeconds: 5
            resources:
              # See "Sizes" in deploy/README.md. A CPU limit would only prolong bursts.
              requests:
                cpu: 20m
                memory: 64Mi
              limits:
                memory: 256Mi
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop: [ALL]
            volumeMounts:
              # Do not use subPath: it would not receive ConfigMap updates.
              - name: config
                mountPath: /etc/muster
                readOnly: true
              - name: hub-kubeconfig
                mountPath: /spoke/hub-kubeconfig
                readOnly: true
        volumes:
          - name: config
            configMap:
              name: muster-agent
          # Its `kubeconfig` key grants access to the hub. The pod waits until the Secret exists.
          - name: hub-kubeconfig
            secret:
              secretName: muster-hub-kubeconfig
              defaultMode: 0440
agent/kustomization.yaml: |
  apiVersion: kustomize.config.k8s.io/v1beta1
  kind: Kustomization
  namespace: muster-agent
  resources:
    - namespace.yaml
    - serviceaccount.yaml
    - rbac.yaml
    - rbac-crds.yaml
    - rbac-works.yaml
    - deployment.yaml
    - service.yaml
    - networkpolicy.yaml
  labels:
    - includeSelectors: true
      pairs:
        app.kubernetes.io/name: muster
        app.kubernetes.io/component: agent
  images:
    - name: muster
      newTag: 0.5.0
  configMapGenerator:
    - name: muster-agent
      files:
        - muster.toml
      literals:
        # The name of this cluster: its namespace on the hub.
        - cluster-name=cluster1
  generatorOptions:
    # Keep the name stable: muster reloads the file and logs any keys that need a restart.
    disableNameSuffixHash: true
agent/muster.toml: |
  # An agent that runs in its own cluster. The cluster name comes from the command line. See
  # config/default.toml for all keys.

  [hub]
  # From the Secret muster-hub-kubeconfig.
  api = "kubeconfig"
  kubeconfig = "/spoke/hub-kubeconfig/kubeconfig"

  [transport]
  # Works are read from the hub's API server.
  driver = "kube"

  [agent]
  # Restart when the kubeconfig changes.
  terminate_on_files = ["/spoke/hub-kubeconfig/kubeconfig"]
  # A standby replaces a dead agent before the cluster counts as offline.
  lease_duration = "30s"
  lease_renew_deadline = "20s"
  lease_retry_period = "5s"

  [telemetry]
  # Listen on all interfaces, for kubelet probes and Prometheus.
  listen = "0.0.0.0:9090"
  log_format = "json"
agent/namespace.yaml: |
  apiVersion: v1
  kind: Namespace
  metadata:
    name: muster-agent
    labels:
      # muster runs under the restricted Pod Security profile.
      pod-security.kubernetes.io/enforce: restricted
agent/networkpolicy.yaml: |
  # Allows API server traffic and scraping. The telemetry port is unauthenticated and exposes
  # work names and errors. Network policies do not block kubelet probes.
  apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata:
    name: muster-agent
  spec:
    podSelector:
      matchLabels:
        app.kubernetes.io/name: muster
        app.kubernetes.io/component: agent
    policyTypes: [Ingress, Egress]
    ingress:
      - from:
          # Patch this if Prometheus runs in another namespace.
          - namespaceSelector:
              matchLabels:
                kubernetes.io/metadata.name: monitoring
        ports:
          - {port: telemetry, protocol: TCP}
    egress:
      # DNS. OpenShift's listens on 5353.
      - ports:
          - {port: 53, protocol: UDP}
          - {port: 53, protocol: TCP}
          - {port: 5353, protocol: UDP}
          - {port: 5353, protocol: TCP}
      # API servers are matched by port, because no selector matches them. Add 8883 for works over
      # MQTT.
      - ports:
          - {port: 443, protocol: TCP}
          - {port: 6443, protocol: TCP}
agent/rbac-crds.yaml: |
  # At startup the agent creates the AppliedManifestWork CRD if it is missing, and waits until
  # it is served (src/daemon/crds.rs, install). It does the same with policies/spoke.yaml
  # (src/daemon/policies.rs). components/crds-by-hand removes the permissions to write.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-agent-crds
  rules:
    - apiGroups: [apiextensions.k8s.io]
      resources: [customresourcedefinitions]
      resourceNames:
        - appliedmanifestworks.work.open-cluster-management.io
      verbs: [get]
    - apiGroups: [apiextensions.k8s.io]
      resources: [customresourcedefinitions]
      verbs: [create]
    - apiGroups: [admissionregistration.k8s.io]
      resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
      verbs: [create]
    - apiGroups: [admissionregistration.k8s.io]
      resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
      resourceNames: [muster-records]
      verbs: [get]
    # muster's own CRDs from an earlier release: src/daemon/crds.rs, update.
    - apiGroups: [apiextensions.k8s.io]
      resources: [customresourcedefinitions]
      resourceNames:
        - appliedmanifestworks.work.open-cluster-management.io
        - watchrules.rules.muster.dev
        - clusterwatchrules.rules.muster.dev
      verbs: [update]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-crds
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-agent-crds
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
agent/rbac-works.yaml: |
  # The resources that works may contain, aggregated from ClusterRoles with one of these labels.
  # For each type, the agent needs
  #
  #   get, create, update, patch, delete   to apply and to clean up, and to read feedback:
  #                                        actors/agent/src/client/spoke.rs, with apply.rs and applied_work.rs
  #   list, watch                          for feedbackScrapeType: Watch, and to skip idle polls:
  #                                        actors/informers/src/informer/actor.rs and detector/source.rs
  #
  # and, for Roles and bindings, either every permission they grant, or escalate and bind. Any
  # user who can write works on the hub effectively has these permissions.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-agent-works
  aggregationRule:
    clusterRoleSelectors:
      - matchLabels:
          muster.dev/aggregate-to-works: "true"
      # Keep the permissions granted to Open Cluster Management's agent.
      - matchLabels:
          open-cluster-management.io/aggregate-to-work: "true"
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-works
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-agent-works
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
agent/rbac.yaml: |
  # The agent's own permissions, each with the code that needs it. See rbac-works.yaml for the
  # resources in works, and hub-agent-access for the hub. Discovery needs no rule.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-agent
  rules:
    # The second owner of objects: actors/agent/src/client/spoke.rs, anchor.
    - apiGroups: [""]
      resources: [namespaces]
      resourceNames: [kube-system]
      verbs: [get]
    # Optional. Records Events for drift, deletions and watch rules: actors/runtime/src/events/mod.rs.
    - apiGroups: [""]
      resources: [events]
      verbs: [create, patch]
    # AppliedManifestWorks. list, watch: actors/agent/src/cluster_agent/records.rs. The others:
    # actors/agent/src/client/applied_work.rs, ensure, delete and release.
    - apiGroups: [work.open-cluster-management.io]
      resources: [appliedmanifestworks]
      verbs: [get, list, watch, create, patch, delete]
    # Their status: actors/agent/src/client/applied_work.rs, record_resources and
    # set_eviction_start.
    - apiGroups: [work.open-cluster-management.io]
      resources: [appliedmanifestworks/status]
      verbs: [patch]
    # Why a workload is not ready, or a claim not bound: actors/agent/src/pass/health.rs.
    - apiGroups: [""]
      resources: [pods]
      verbs: [list]
    - apiGroups: [apps]
      resources: [replicasets]
      verbs: [list]
    - apiGroups: [""]
      resources: [nodes]
      verbs: [get]
    # The warnings of such a pod: actors/agent/src/pass/evidence.rs.
    - apiGroups: [""]
      resources: [events]
      verbs: [list]
    - apiGroups: [storage.k8s.io]
      resources: [storageclasses]
      verbs: [get]
    # Whether a deletion would take claims with it: actors/agent/src/pass/dependents.rs.
    - apiGroups: [""]
      resources: [persistentvolumeclaims]
      verbs: [list]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-agent
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
  ---
  # Leader election in the agent's namespace: actors/runtime/src/lease/mod.rs.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata:
    name: muster-agent
  rules:
    - apiGroups: [coordination.k8s.io]
      resources: [leases]
      resourceNames: [work-agent-lock]
      verbs: [get, watch, update]
    # RBAC cannot restrict create by name.
    - apiGroups: [coordination.k8s.io]
      resources: [leases]
      verbs: [create]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata:
    name: muster-agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: Role
    name: muster-agent
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
agent/service.yaml: |
  # A headless Service, so that Prometheus scrapes each pod.
  apiVersion: v1
  kind: Service
  metadata:
    name: muster-agent
  spec:
    clusterIP: None
    # Unready pods must be scraped too.
    publishNotReadyAddresses: true
    ports:
      - name: telemetry
        port: 9090
        targetPort: telemetry
agent/serviceaccount.yaml: |
  apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: muster-agent
components/agent-grpc/kustomization.yaml: |
  # With join: receives works over gRPC, with the certificate that the agent has joined with. Set
  # grpc.url. CLUSTER_NAME is repeated because a variable can only refer to those before it.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  patches:
    - target: {kind: Deployment, name: muster-agent}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-agent
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: CLUSTER_NAME
                      valueFrom: {configMapKeyRef: {name: muster-agent, key: cluster-name}}
                    - name: MUSTER__TRANSPORT__DRIVER
                      value: "grpc"
                    - name: MUSTER__GRPC__CA_FILE
                      value: "/var/lib/muster/$(CLUSTER_NAME)/ca.crt"
                    - name: MUSTER__GRPC__CLIENT_CERT_FILE
                      value: "/var/lib/muster/$(CLUSTER_NAME)/tls.crt"
                    - name: MUSTER__GRPC__CLIENT_KEY_FILE
                      value: "/var/lib/muster/$(CLUSTER_NAME)/tls.key"
                  # The agent serves its probes once the hub has accepted it. This waits for a day.
                  startupProbe:
                    httpGet: {path: /healthz, port: telemetry}
                    periodSeconds: 5
                    failureThreshold: 17280
    - target: {kind: NetworkPolicy, name: muster-agent}
      patch: |
        - {op: add, path: /spec/egress/1/ports/-, value: {port: 8090, protocol: TCP}}
components/agent-queries/kustomization.yaml: |
  # Lets the agent answer live queries, for objects and for logs.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
  patches:
    - target: {kind: Deployment, name: muster-agent}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-agent
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__AGENT__QUERIES
                      value: "all"
components/agent-queries/rbac.yaml: |
  # Queries can read what the agent can. This adds what Kubernetes' role for viewers has, which includes
  # pods, their logs and Events, but no Secrets: actors/agent/src/queries/reading.rs.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-queries
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: view
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
components/crds-by-hand/kustomization.yaml: |
  # Removes the permission to write CRDs, for clusters where they are installed separately.
  #
  #   muster crds hub | kubectl apply --server-side -f -      # on the hub
  #   kubectl apply -f deploy/policies/hub.yaml               # there too
  #   muster crds spoke | kubectl apply --server-side -f -    # on a managed cluster
  #   kubectl apply -f deploy/policies/spoke.yaml             # there too
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  patches:
    - target: {kind: ClusterRole, name: muster-hub-crds}
      patch: |
        apiVersion: rbac.authorization.k8s.io/v1
        kind: ClusterRole
        metadata:
          name: muster-hub-crds
        $patch: delete
    - target: {kind: ClusterRoleBinding, name: muster-hub-crds}
      patch: |
        apiVersion: rbac.authorization.k8s.io/v1
        kind: ClusterRoleBinding
        metadata:
          name: muster-hub-crds
        $patch: delete
    # Stop the hub from trying to create them.
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__HUB__INSTALL_CRDS
                      value: "false"
    # The agent still checks that its CRD and its policy exist.
    - target: {kind: ClusterRole, name: muster-agent-crds}
      patch: |
        - op: test
          path: /rules/1/verbs
          value: [create]
        - op: remove
          path: /rules/1
        - op: test
          path: /rules/1/verbs
          value: [create]
        - op: remove
          path: /rules/1
        - op: test
          path: /rules/2/verbs
          value: [update]
        - op: remove
          path: /rules/2
components/encryption/kustomization.yaml: |
  # Encrypts muster's own store. The Secret muster-encryption has the key file, as the key `keys`.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  patches:
    - target: {kind: Deployment, name: muster-(hub|agent)}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__ENCRYPTION__KEY_FILE
                      value: "/etc/muster-encryption/keys"
                  volumeMounts:
                    - {name: encryption, mountPath: /etc/muster-encryption, readOnly: true}
              volumes:
                - name: encryption
                  secret: {secretName: muster-encryption}
components/executors/kustomization.yaml: |
  # Permissions for works with spec.executor. Without them, only those works fail to apply.
  # The agent writes with its own rights, so teams also need works-namespaced.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
components/executors/rbac.yaml: |
  # Each rule with the code that needs it.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-agent-executors
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  rules:
    # Checks the executor's permissions: actors/agent/src/cache/access.rs, may.
    - apiGroups: [authorization.k8s.io]
      resources: [subjectaccessreviews]
      verbs: [create]
    # Invalidates cached checks: actors/agent/src/access_watch.rs. Without this, every reconcile
    # repeats the checks and the agent is unready.
    - apiGroups: [rbac.authorization.k8s.io]
      resources: [roles, rolebindings, clusterroles, clusterrolebindings]
      verbs: [list, watch]
    # Detects privilege escalation with an impersonated dry run: actors/agent/src/client/spoke.rs,
    # try_create_as.
    - apiGroups: [""]
      resources: [serviceaccounts]
      verbs: [impersonate]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-executors
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-agent-executors
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
components/hub-dashboard/ingress.yaml: |
  apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata:
    name: muster-hub-dashboard
    namespace: muster-hub
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
    annotations:
      nginx.ingress.kubernetes.io/backend-protocol: HTTPS
  spec:
    tls:
      - hosts: [muster.example.org]
    rules:
      - host: muster.example.org
        http:
          paths:
            - path: /
              pathType: Prefix
              backend:
                service:
                  name: muster-hub-dashboard
                  port: {name: https}
components/hub-dashboard/kustomization.yaml: |
  # Puts the dashboard behind an Ingress. Patch its host, and its TLS Secret. It leads to the HTTPS
  # port, where users log in. Probes and Prometheus use the other port.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
    - service.yaml
    - ingress.yaml
  patches:
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__TELEMETRY__HTTPS_LISTEN
                      value: "0.0.0.0:8443"
                    - name: MUSTER__TELEMETRY__HTTPS_REQUIRES_LOGIN
                      value: "true"
    # A hub on standby relays to the leader.
    - target: {kind: NetworkPolicy, name: muster-hub}
      patch: |
        - {op: add, path: /spec/egress/1/ports/-, value: {port: 8443, protocol: TCP}}
components/hub-dashboard/rbac.yaml: |
  # Reviews the tokens and the rights of clients.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-hub-dashboard
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: system:auth-delegator
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
components/hub-dashboard/service.yaml: |
  apiVersion: v1
  kind: Service
  metadata:
    name: muster-hub-dashboard
    namespace: muster-hub
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    type: ClusterIP
    selector:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
    ports:
      - {name: https, port: 8443, targetPort: 8443, appProtocol: https}
  ---
  # Clients of this port have to log in.
  apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata:
    name: muster-hub-dashboard
    namespace: muster-hub
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    podSelector:
      matchLabels:
        app.kubernetes.io/name: muster
        app.kubernetes.io/component: hub
    policyTypes: [Ingress]
    ingress:
      - ports:
          - {port: 8443, protocol: TCP}
components/hub-embedded/kustomization.yaml: |
  # Runs the hub with its own API server, on a volume. Set hub.names. List this component last: it
  # removes the hub's roles, because such a hub needs no rights in its cluster.
  #
  # The claim and the namespace are left out, so that kubectl delete -k keeps the hub's data. Create
  # them first: kubectl apply -f hub/namespace.yaml -f components/hub-embedded/volume.yaml
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - service.yaml
  patches:
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          replicas: 1
          # The new pod starts while the old one stops, and waits for its file. Unlike Recreate, this
          # can be applied over the strategy of another store.
          strategy:
            type: RollingUpdate
            rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER_CONFIG
                      value: "/etc/muster/muster.toml"
                    - name: MUSTER__HUB__API
                      value: "embedded"
                    - name: MUSTER__HUB__LISTEN
                      value: "0.0.0.0:6443"
                    - name: MUSTER__HUB__DATA_DIR
                      value: "/var/lib/muster/hub"
                  # Agents reach a new pod only once it is ready.
                  readinessProbe: {periodSeconds: 1, failureThreshold: 15}
                  volumeMounts:
                    - {name: data, mountPath: /var/lib/muster}
              securityContext:
                # Otherwise each start would open the keys to the group.
                fsGroupChangePolicy: OnRootMismatch
              volumes:
                - name: data
                  persistentVolumeClaim: {claimName: muster-hub}
    - target: {group: rbac.authorization.k8s.io, name: muster-hub.*}
      patch: |
        apiVersion: rbac.authorization.k8s.io/v1
        kind: Role
        metadata:
          name: muster-hub
        $patch: delete
    - target: {kind: Namespace, name: muster-hub}
      patch: |
        apiVersion: v1
        kind: Namespace
        metadata:
          name: muster-hub
        $patch: delete
components/hub-embedded/service.yaml: |
  apiVersion: v1
  kind: Service
  metadata:
    name: muster-hub-api
    namespace: muster-hub
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    type: LoadBalancer
    selector:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
    ports:
      - {name: api, port: 6443, targetPort: 6443}
  ---
  # Clients of this port have to log in.
  apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata:
    name: muster-hub-api
    namespace: muster-hub
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    podSelector:
      matchLabels:
        app.kubernetes.io/name: muster
        app.kubernetes.io/component: hub
    policyTypes: [Ingress]
    ingress:
      - ports:
          - {port: 6443, protocol: TCP}
components/hub-embedded/volume.yaml: |
  # The hub's objects and its CA. The kustomization leaves this file out.
  apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: muster-hub
    namespace: muster-hub
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    accessModes: [ReadWriteOnce]
    resources:
      requests:
        storage: 8Gi
components/hub-grpc-tls/kustomization.yaml: |
  # For gRPC on a hub without a CA of its own: the certificate in the TLS Secret muster-grpc. The
  # cluster's CA verifies agents.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
  patches:
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__GRPC__CERT_FILE
                      value: "/etc/muster-grpc/tls.crt"
                    - name: MUSTER__GRPC__KEY_FILE
                      value: "/etc/muster-grpc/tls.key"
                    - name: MUSTER__GRPC__CLIENT_CA_FILE
                      value: "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
                  volumeMounts:
                    - {name: grpc, mountPath: /etc/muster-grpc, readOnly: true}
              volumes:
                - name: grpc
                  secret: {secretName: muster-grpc}
components/hub-grpc-tls/rbac.yaml: |
  # Reviews the tokens and the rights of clients.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-hub-grpc
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: system:auth-delegator
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
components/hub-grpc/kustomization.yaml: |
  # Serves works over gRPC. It needs hub-embedded, or else hub-grpc-tls and hub-mqtt. A hub on standby
  # connects to the port of the leader.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - service.yaml
  patches:
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__TRANSPORT__DRIVER
                      value: "grpc"
                    - name: MUSTER__GRPC__LISTEN
                      value: "0.0.0.0:8090"
    - target: {kind: NetworkPolicy, name: muster-hub}
      patch: |
        - {op: add, path: /spec/egress/1/ports/-, value: {port: 8090, protocol: TCP}}
components/hub-grpc/service.yaml: |
  apiVersion: v1
  kind: Service
  metadata:
    name: muster-hub-grpc
    namespace: muster-hub
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    type: LoadBalancer
    selector:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
    ports:
      - {name: grpc, port: 8090, targetPort: 8090}
  ---
  # Clients of this port have to log in.
  apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata:
    name: muster-hub-grpc
    namespace: muster-hub
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    podSelector:
      matchLabels:
        app.kubernetes.io/name: muster
        app.kubernetes.io/component: hub
    policyTypes: [Ingress]
    ingress:
      - ports:
          - {port: 8090, protocol: TCP}
components/hub-mqtt/kustomization.yaml: |
  # Permissions for transport.driver = "mqtt". The hub writes statuses on behalf of agents,
  # which cannot reach its API.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
components/hub-mqtt/rbac.yaml: |
  # The base role already covers works.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-hub-mqtt
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  rules:
    # Whether the agent of a cluster is connected: actors/hub/src/departures/round.rs, update_availability.
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [managedclusters]
      verbs: [get]
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [managedclusters/status]
      verbs: [patch]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-hub-mqtt
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-hub-mqtt
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
components/hub-postgres/kustomization.yaml: |
  # With hub-embedded: keeps the objects in PostgreSQL. The Secret muster-postgres has the keys url
  # and password. The URL can name other keys as files: sslrootcert=/etc/muster-postgres/ca.crt.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  patches:
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__HUB__STORE
                      valueFrom: {secretKeyRef: {name: muster-postgres, key: url}}
                    - name: MUSTER__POSTGRES__PASSWORD_FILE
                      value: "/etc/muster-postgres/password"
                  volumeMounts:
                    - {name: postgres, mountPath: /etc/muster-postgres, readOnly: true}
              volumes:
                - name: postgres
                  secret: {secretName: muster-postgres}
    - target: {kind: NetworkPolicy, name: muster-hub}
      patch: |
        - {op: add, path: /spec/egress/1/ports/-, value: {port: 5432, protocol: TCP}}
components/hub-queries/api.yaml: |
  # What live queries need on a hub with Kubernetes 1.30 or later. See docs/queries.md.
  apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: fleetqueries.muster.dev
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    group: muster.dev
    scope: Namespaced
    names:
      kind: FleetQuery
      listKind: FleetQueryList
      plural: fleetqueries
      singular: fleetquery
    versions:
      - name: v1alpha1
        served: true
        storage: true
        subresources:
          status: {}
        schema:
          openAPIV3Schema:
            type: object
            description: A live query, for as long as muster get, events or logs waits for its answers.
            required: [spec]
            properties:
              spec:
                type: object
                description: What to ask, and whom.
                required: [user]
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  user:
                    type: object
                    description: Who asks, as a SelfSubjectReview says it.
                    required: [username]
                    properties:
                      username: {type: string}
                      groups: {type: array, items: {type: string}}
                      extra: {type: object, additionalProperties: {type: array, items: {type: string}}}
              status:
                type: object
                description: The batch of answers that the user has yet to acknowledge.
                x-kubernetes-preserve-unknown-fields: true
  ---
  # The hub checks the rights of spec.user, and serves no query unless this policy is in force.
  apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  metadata:
    name: muster-queries
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    matchConstraints:
      resourceRules:
        - apiGroups: [muster.dev]
          apiVersions: ["*"]
          operations: [CREATE, UPDATE]
          resources: [fleetqueries]
    matchConditions:
      - name: changes-the-spec
        expression: oldObject == null || object.spec != oldObject.spec
    validations:
      - expression: >-
          object.spec.user.username == request.userInfo.username && (oldObject != null
          ? object.spec.user == oldObject.spec.user
          : object.spec.user.?groups.orValue([]).all(it, it in request.userInfo.groups)
          && object.spec.user.?extra.orValue({}) == request.userInfo.?extra.orValue({}))
        reason: Forbidden
        message: spec.user must be the user of the request
  ---
  apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicyBinding
  metadata:
    name: muster-queries
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  spec:
    policyName: muster-queries
    validationActions: [Deny]
components/hub-queries/kustomization.yaml: |
  # Lets the hub serve live queries. It needs Kubernetes 1.30.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - api.yaml
    - rbac.yaml
  patches:
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__HUB__QUERIES
                      value: "true"
components/hub-queries/rbac.yaml: |
  # Each rule names the code that needs it. The base role covers works, clusters and namespaces.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-hub-queries
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  rules:
    # actors/hub/src/queries/session.rs. create is a dry run that tests the admission policy.
    - apiGroups: [muster.dev]
      resources: [fleetqueries]
      verbs: [list, watch, create, delete]
    - apiGroups: [muster.dev]
      resources: [fleetqueries/status]
      verbs: [patch]
    # Who may ask which cluster: actors/hub/src/queries/audience.rs.
    - apiGroups: [authorization.k8s.io]
      resources: [subjectaccessreviews]
      verbs: [create]
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [managedclustersets, managedclustersetbindings]
      verbs: [list]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-hub-queries
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-hub-queries
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
components/join/kustomization.yaml: |
  # Makes the agent join the hub. The Secret muster-hub-kubeconfig then only needs a bootstrap token,
  # and the agent keeps its own certificate in the Secret hub-kubeconfig-secret.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
  patches:
    - target: {kind: Deployment, name: muster-agent}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-agent
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__REGISTRATION__BOOTSTRAP_KUBECONFIG
                      value: /spoke/hub-kubeconfig/kubeconfig
                    - name: MUSTER__REGISTRATION__DIR
                      value: /var/lib/muster
                    - name: MUSTER__REGISTRATION__SECRET
                      value: muster-agent/hub-kubeconfig-secret
                  volumeMounts:
                    - name: credentials
                      mountPath: /var/lib/muster
              volumes:
                - name: credentials
                  emptyDir:
                    medium: Memory
                    sizeLimit: 1Mi
components/join/rbac.yaml: |
  # The copy of its credentials: actors/membership/src/member/secret.rs.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata:
    name: muster-agent-join
    namespace: muster-agent
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  rules:
    - apiGroups: [""]
      resources: [secrets]
      resourceNames: [hub-kubeconfig-secret]
      verbs: [get, update]
    # RBAC cannot restrict create by name.
    - apiGroups: [""]
      resources: [secrets]
      verbs: [create]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata:
    name: muster-agent-join
    namespace: muster-agent
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: Role
    name: muster-agent-join
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
  ---
  # Capacity and claims: actors/membership/src/member/status.rs, read_inventory.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-agent-join
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  rules:
    - apiGroups: [""]
      resources: [nodes]
      verbs: [list]
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [clusterclaims]
      verbs: [list]
    - apiGroups: [about.k8s.io]
      resources: [clusterproperties]
      verbs: [list]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-join
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-agent-join
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
components/mqtt/kustomization.yaml: |
  # Sends works through a broker, with TLS. Set mqtt.broker. The Secret muster-mqtt has the keys
  # username and password. A hub also needs hub-mqtt, and mqtt.source.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  patches:
    - target: {kind: Deployment, name: muster-(hub|agent)}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__TRANSPORT__DRIVER
                      value: "mqtt"
                    - name: MUSTER__MQTT__TLS
                      value: "true"
                    - name: MUSTER__MQTT__USERNAME
                      valueFrom: {secretKeyRef: {name: muster-mqtt, key: username}}
                    - name: MUSTER__MQTT__PASSWORD_FILE
                      value: "/etc/muster-mqtt/password"
                  volumeMounts:
                    - {name: mqtt, mountPath: /etc/muster-mqtt, readOnly: true}
              volumes:
                - name: mqtt
                  secret: {secretName: muster-mqtt}
    - target: {kind: NetworkPolicy, name: muster-(hub|agent)}
      patch: |
        - {op: add, path: /spec/egress/1/ports/-, value: {port: 8883, protocol: TCP}}
components/openshift/kustomization.yaml: |
  # Lets the cluster choose the user and the groups.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  patches:
    - target: {kind: Deployment, name: muster-(hub|agent)}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster
        spec:
          template:
            spec:
              securityContext:
                runAsUser: null
                runAsGroup: null
                fsGroup: null
components/proxy/kustomization.yaml: |
  # Reaches everything outside the cluster through the proxy in the key url of the Secret
  # muster-proxy. proxy.ca_file can name another key as a file: /etc/muster-proxy/ca.crt.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  patches:
    - target: {kind: Deployment, name: muster-(hub|agent)}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__PROXY__URL
                      valueFrom: {secretKeyRef: {name: muster-proxy, key: url}}
                    - name: MUSTER__PROXY__NO_PROXY
                      value: "$(KUBERNETES_SERVICE_HOST),.svc,.cluster.local"
                  volumeMounts:
                    - {name: proxy, mountPath: /etc/muster-proxy, readOnly: true}
              volumes:
                - name: proxy
                  secret: {secretName: muster-proxy}
    - target: {kind: NetworkPolicy, name: muster-(hub|agent)}
      patch: |
        - {op: add, path: /spec/egress/1/ports/-, value: {port: 3128, protocol: TCP}}
        - {op: add, path: /spec/egress/1/ports/-, value: {port: 8080, protocol: TCP}}
components/registration/kustomization.yaml: |
  # Lets clusters join this hub. Do not use it alongside Open Cluster Management's registration
  # controller.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
  patches:
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__REGISTRATION__CONTROLLER
                      value: "true"
components/registration/rbac.yaml: |
  # The code is in actors/membership/src/registrar. The hub holds every permission that it grants to
  # agents (logic/registration/src/rbac.rs), so it needs neither `escalate` nor `bind`.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-hub-registration
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  rules:
    # Finalizers, taints and conditions: pass.rs.
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [managedclusters]
      verbs: [get, list, watch, update, patch]
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [managedclusters/status]
      verbs: [update, patch]
    - apiGroups: [register.open-cluster-management.io]
      resources: [managedclusters/accept]
      verbs: [update]
    # Approval: pass.rs. It allows the hub to obtain a certificate for any user.
    - apiGroups: [certificates.k8s.io]
      resources: [certificatesigningrequests]
      verbs: [get, list, watch, create]
    - apiGroups: [certificates.k8s.io]
      resources: [certificatesigningrequests/approval]
      verbs: [patch]
    - apiGroups: [certificates.k8s.io]
      resources: [signers]
      resourceNames: [kubernetes.io/kube-apiserver-client]
      verbs: [approve]
    # A cluster's namespace, rights and lease: access.rs.
    - apiGroups: [""]
      resources: [namespaces]
      verbs: [get, create, update]
    - apiGroups: [rbac.authorization.k8s.io]
      resources: [clusterroles, clusterrolebindings, rolebindings]
      verbs: [get, list, watch, create, update, delete]
    - apiGroups: [rbac.authorization.k8s.io]
      resources: [rolebindings]
      verbs: [patch]
    - apiGroups: [coordination.k8s.io]
      resources: [leases]
      verbs: [get, list, watch, create, update, delete]
    # The add-ons of a silent or deleted cluster: add_ons.rs and access.rs.
    - apiGroups: [addon.open-cluster-management.io]
      resources: [managedclusteraddons]
      verbs: [get, list, watch, delete]
    - apiGroups: [addon.open-cluster-management.io]
      resources: [managedclusteraddons/status]
      verbs: [update, patch]
    # The rest is only passed on to agents.
    - apiGroups: [register.open-cluster-management.io]
      resources: [managedclusters/clientcertificates]
      verbs: [renew]
    - apiGroups: [work.open-cluster-management.io]
      resources: [manifestworks, manifestworks/status]
      verbs: [update]
    - apiGroups: ["", events.k8s.io]
      resources: [events]
      verbs: [create, update, patch]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-hub-registration
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-hub-registration
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
components/resolve-placements/kustomization.yaml: |
  # Lets the hub resolve placements. Do not use it alongside Open Cluster Management's placement
  # controller.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
  patches:
    - target: {kind: Deployment, name: muster-hub}
      patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: muster-hub
        spec:
          template:
            spec:
              containers:
                - name: muster
                  env:
                    - name: MUSTER__HUB__RESOLVE_PLACEMENTS
                      value: "true"
components/resolve-placements/rbac.yaml: |
  # Each rule names the code that needs it. The base role covers the other reads.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-hub-placements
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  rules:
    # actors/hub/src/placement_resolver/decision_plan.rs, apply.
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [placementdecisions]
      verbs: [create, delete]
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [placementdecisions/status, placements/status]
      verbs: [patch]
    # Which namespace may use which cluster: actors/hub/src/teams.rs.
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [managedclustersets, managedclustersetbindings]
      verbs: [list, watch]
    # Registers the configured clusters and their namespaces: actors/hub/src/registration.rs,
    # register_cluster.
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [managedclusters]
      verbs: [create, patch]
    - apiGroups: [register.open-cluster-management.io]
      resources: [managedclusters/accept]
      verbs: [update]
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [managedclustersets/join]
      verbs: [create]
    - apiGroups: [""]
      resources: [namespaces]
      verbs: [create]
    # Decisions set blockOwnerDeletion on their placement. The
    # OwnerReferencesPermissionEnforcement admission plugin then requires this.
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [placements/finalizers]
      verbs: [update]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-hub-placements
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-hub-placements
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
components/watch-rules/kustomization.yaml: |
  # Permissions for watch rules. The agent also needs read access to the selected resources; see
  # rbac.yaml. Configuring [[sinks]] in muster.toml enables the feature.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
components/watch-rules/rbac.yaml: |
  # Each rule with the code that needs it.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-agent-watch-rules
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  rules:
    # actors/rules/src/rule_store.rs, started.
    - apiGroups: [rules.muster.dev]
      resources: [watchrules, clusterwatchrules]
      verbs: [list, watch]
    # actors/rules/src/status_writer.rs, write.
    - apiGroups: [rules.muster.dev]
      resources: [watchrules/status, clusterwatchrules/status]
      verbs: [patch]
    # Follows the deletion of a rule's namespace: actors/rules/src/rule_store.rs, end_of_deletion.
    - apiGroups: [""]
      resources: [namespaces]
      verbs: [get]
    # Detects new and removed types: actors/rules/src/rule_supervisor.rs, watch_crds. Without
    # this, detection takes up to watch.heartbeat.
    - apiGroups: [apiextensions.k8s.io]
      resources: [customresourcedefinitions]
      verbs: [list, watch]
    # Checks for the rule CRDs: src/daemon/crds.rs, install. muster-agent-crds grants
    # create.
    - apiGroups: [apiextensions.k8s.io]
      resources: [customresourcedefinitions]
      resourceNames:
        - watchrules.rules.muster.dev
        - clusterwatchrules.rules.muster.dev
      verbs: [get]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-watch-rules
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-agent-watch-rules
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
  ---
  # The resources that watch rules may select, aggregated from ClusterRoles with this label. The
  # agent needs get, list and watch: actors/rules/src/cluster_reader.rs and
  # actors/informers/src/informer/worker.rs. Any user who can write rules can send these
  # resources to a sink.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-agent-watched
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  aggregationRule:
    clusterRoleSelectors:
      - matchLabels:
          muster.dev/aggregate-to-watched: "true"
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-watched
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-agent-watched
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
components/works-apps/kustomization.yaml: |
  # Lets works contain Namespaces, ConfigMaps, Services and Deployments.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
components/works-apps/rbac.yaml: |
  # The resources that works may contain. Anyone who can write works on the hub has these permissions.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: works-apps
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
      muster.dev/aggregate-to-works: "true"
  rules:
    - apiGroups: [""]
      resources: [namespaces, configmaps, services]
      verbs: [get, list, watch, create, update, patch, delete]
    - apiGroups: [apps]
      resources: [deployments]
      verbs: [get, list, watch, create, update, patch, delete]
components/works-cluster-admin/kustomization.yaml: |
  # Makes the agent a cluster administrator, as Open Cluster Management does by default. Any
  # user who can write works on the hub then has the same power.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
components/works-cluster-admin/rbac.yaml: |
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-works-cluster-admin
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: cluster-admin
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
components/works-namespaced/kustomization.yaml: |
  # Lets works contain Namespaces, and in each of them what its administrator may write: workloads,
  # Secrets, ServiceAccounts, Roles and more. Teams need this beside the component executors.
  apiVersion: kustomize.config.k8s.io/v1alpha1
  kind: Component
  resources:
    - rbac.yaml
components/works-namespaced/rbac.yaml: |
  # Anyone who can write works on the hub has these permissions, in kube-system too.
  # Operators add their own namespaced kinds to the role admin.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-agent-works-namespaced
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: admin
  subjects:
    - kind: ServiceAccount
      name: muster-agent
      namespace: muster-agent
  ---
  # What the role admin lacks.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-agent-works-namespaced
    labels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: agent
      muster.dev/aggregate-to-works: "true"
  rules:
    - apiGroups: [""]
      resources: [namespaces, limitranges, resourcequotas]
      verbs: [get, list, watch, create, update, patch, delete]
    # The Roles of a chart often grant what the agent itself lacks, such as a status. A work with an
    # executor still grants only what that has.
    - apiGroups: [rbac.authorization.k8s.io]
      resources: [roles]
      verbs: [bind, escalate]
hub/deployment.yaml: |
  apiVersion: apps/v1
  kind: Deployment
  metadata:
    name: muster-hub
  spec:
    # A leader and a standby.
    replicas: 2
    template:
      spec:
        serviceAccountName: muster-hub
        # Shutdown has three stages of up to 8 s each. See "Signals and exit codes" in
        # docs/commands.md.
        terminationGracePeriodSeconds: 30
        securityContext:
          runAsNonRoot: true
          runAsUser: 65532
          runAsGroup: 65532
          fsGroup: 65532
          seccompProfile:
            type: RuntimeDefault
        # Prefer separate nodes.
        topologySpreadConstraints:
          - maxSkew: 1
            topologyKey: kubernetes.io/hostname
            whenUnsatisfiable: ScheduleAnyway
            labelSelector:
              matchLabels:
                app.kubernetes.io/name: muster
                app.kubernetes.io/component: hub
        containers:
          - name: muster
            image: muster
            args: [hub, --config, /etc/muster/muster.toml]
            ports:
              - name: telemetry
                containerPort: 9090
            # The process responds.
            livenessProbe:
              httpGet:
                path: /healthz
                port: telemetry
              periodSeconds: 10
              timeoutSeconds: 5
              failureThreshold: 6
            # All streams are healthy. A standby hub counts as ready.
            readinessProbe:
              httpGet:
                path: /readyz
                port: telemetry
              periodSeconds: 5
              timeoutSeconds: 5
            resources:
              # See "Sizes" in deploy/README.md. A CPU limit would only prolong bursts.
              requests:
                cpu: 50m
                memory: 80Mi
              limits:
                memory: 512Mi
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop: [ALL]
            volumeMounts:
              # Do not use subPath: it would not receive ConfigMap updates.
              - name: config
                mountPath: /etc/muster
                readOnly: true
        volumes:
          - name: config
            configMap:
              name: muster-hub
hub/kustomization.yaml: |
  apiVersion: kustomize.config.k8s.io/v1beta1
  kind: Kustomization
  namespace: muster-hub
  resources:
    - namespace.yaml
    - serviceaccount.yaml
    - rbac.yaml
    - rbac-crds.yaml
    - deployment.yaml
    - service.yaml
    - poddisruptionbudget.yaml
    - networkpolicy.yaml
  labels:
    - includeSelectors: true
      pairs:
        app.kubernetes.io/name: muster
        app.kubernetes.io/component: hub
  images:
    - name: muster
      newTag: 0.5.0
  configMapGenerator:
    - name: muster-hub
      files:
        - muster.toml
  generatorOptions:
    # Keep the name stable: muster reloads the file and logs any keys that need a restart.
    disableNameSuffixHash: true
hub/muster.toml: |
  # A hub that uses the Kubernetes cluster it runs in. See config/default.toml for all keys.

  [hub]
  # Use the pod's service account. Leader election runs in the pod's namespace.
  api = "kubeconfig"
  # A standby replaces a dead leader within half a minute.
  lease_duration = "30s"
  lease_renew_deadline = "20s"
  lease_retry_period = "5s"

  [transport]
  # Agents read their works from this cluster's API server.
  driver = "kube"

  [telemetry]
  # Listen on all interfaces, for kubelet probes and Prometheus.
  listen = "0.0.0.0:9090"
  log_format = "json"
hub/namespace.yaml: |
  apiVersion: v1
  kind: Namespace
  metadata:
    name: muster-hub
    labels:
      # muster runs under the restricted Pod Security profile.
      pod-security.kubernetes.io/enforce: restricted
hub/networkpolicy.yaml: |
  # Allows API server traffic and scraping. The telemetry port is unauthenticated and exposes
  # work names and errors. Network policies do not block kubelet probes.
  apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata:
    name: muster-hub
  spec:
    podSelector:
      matchLabels:
        app.kubernetes.io/name: muster
        app.kubernetes.io/component: hub
    policyTypes: [Ingress, Egress]
    ingress:
      - from:
          # Patch this if Prometheus runs in another namespace.
          - namespaceSelector:
              matchLabels:
                kubernetes.io/metadata.name: monitoring
        ports:
          - {port: telemetry, protocol: TCP}
    egress:
      # DNS. OpenShift's listens on 5353.
      - ports:
          - {port: 53, protocol: UDP}
          - {port: 53, protocol: TCP}
          - {port: 5353, protocol: UDP}
          - {port: 5353, protocol: TCP}
      # API servers are matched by port, because no selector matches them. Add 8883 for works over
      # MQTT.
      - ports:
          - {port: 443, protocol: TCP}
          - {port: 6443, protocol: TCP}
hub/poddisruptionbudget.yaml: |
  # Evict one hub at a time, so that another can take over the lease.
  apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata:
    name: muster-hub
  spec:
    # minAvailable would block every drain with a single replica.
    maxUnavailable: 1
    unhealthyPodEvictionPolicy: AlwaysAllow
    selector:
      matchLabels:
        app.kubernetes.io/name: muster
        app.kubernetes.io/component: hub
hub/rbac-crds.yaml: |
  # With hub.install_crds, the hub creates missing CRDs at startup and waits until they are
  # served (src/daemon/crds.rs, install). It also keeps its admission policies up to date
  # (src/daemon/policies.rs). components/crds-by-hand removes this role.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-hub-crds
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
      # get also tells a deleted set from a deleted CRD: actors/hub/src/aggregator/deletion.rs.
      # update is for muster's own CRDs from an earlier release.
      verbs: [get, update]
    - apiGroups: [apiextensions.k8s.io]
      resources: [customresourcedefinitions]
      verbs: [create]
    - apiGroups: [admissionregistration.k8s.io]
      resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
      resourceNames:
        - muster-bindings
        - muster-cluster-writes
        - muster-sets
        - muster-history
        - muster-snapshots
        - muster-previews
        - muster-approvals
        - muster-gated-deletions
        - muster-gated-placements
      verbs: [create, patch]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-hub-crds
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-hub-crds
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
hub/rbac.yaml: |
  # The hub's permissions, each with the code that needs it. Discovery needs no rule.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata:
    name: muster-hub
  rules:
    # ManifestWorkReplicaSets. list, watch: actors/hub/src/router/watches.rs, open_watches. patch: the
    # finalizer, actors/hub/src/aggregator/deletion.rs, write_finalizer. get: secrets.rs, check_guard; the
    # author of an admission policy must also be able to read its parameters.
    - apiGroups: [work.open-cluster-management.io]
      resources: [manifestworkreplicasets]
      verbs: [get, list, watch, patch]
    # Their status: actors/hub/src/aggregator/status_updates.rs, patch_status.
    - apiGroups: [work.open-cluster-management.io]
      resources: [manifestworkreplicasets/status]
      verbs: [patch]
    # ManifestWorks in all cluster namespaces. list, watch: actors/hub/src/router/watches.rs and
    # finished_works/mod.rs. get, create, patch, delete:
    # actors/hub/src/aggregator/work_requests.rs, send and adopt. aggregator/sweep.rs also needs
    # get, and finished_works/mod.rs needs delete.
    - apiGroups: [work.open-cluster-management.io]
      resources: [manifestworks]
      verbs: [get, list, watch, create, patch, delete]
    # Reports deletions blocked by an offline agent: actors/hub/src/departures/round.rs,
    # set_condition. Also relays statuses from MQTT:
    # transports/workclient/src/events/source/status_patch.rs, write_status.
    - apiGroups: [work.open-cluster-management.io]
      resources: [manifestworks/status]
      verbs: [patch]
    # Selected, paused and offline clusters: actors/hub/src/router/watches.rs, open_watches, and
    # managed_clusters.rs.
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [placements, placementdecisions, managedclusters]
      verbs: [list, watch]
    # Optional. Placements that muster apply has left behind: actors/hub/src/leftovers.rs.
    - apiGroups: [cluster.open-cluster-management.io]
      resources: [placements]
      verbs: [delete]
    # Revision history: actors/hub/src/aggregator/revisions.rs. Without it, rollouts work but
    # cannot be undone. get is used when a revision already exists. watch: the requests of
    # muster kept, actors/hub/src/queries/kept.rs.
    - apiGroups: [apps]
      resources: [controllerrevisions]
      verbs: [get, list, watch, create, patch, delete]
    # The values in revisions and `secretRefs`: actors/hub/src/aggregator/secrets.rs. list, watch:
    # router/watches.rs, watch_secrets. Without it, a set with Secrets cannot be rolled back.
    - apiGroups: [""]
      resources: [secrets]
      verbs: [get, list, watch, create, delete]
    # Whether a policy guards those references: secrets.rs, check_guard.
    - apiGroups: [admissionregistration.k8s.io]
      resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
      resourceNames: [muster-sets]
      verbs: [get]
    # The executors of teams: actors/hub/src/teams.rs.
    - apiGroups: [""]
      resources: [namespaces]
      verbs: [list, watch]
    # Optional. Records Events for replica sets and works: actors/runtime/src/events/mod.rs.
    - apiGroups: [""]
      resources: [events]
      verbs: [create, patch]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata:
    name: muster-hub
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: muster-hub
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
  ---
  # Leader election in the hub's namespace: actors/runtime/src/lease/record.rs.
  apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata:
    name: muster-hub
  rules:
    - apiGroups: [coordination.k8s.io]
      resources: [leases]
      resourceNames: [work-manager-lock]
      verbs: [get, watch, update]
    # RBAC cannot restrict create by name.
    - apiGroups: [coordination.k8s.io]
      resources: [leases]
      verbs: [create]
  ---
  apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata:
    name: muster-hub
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: Role
    name: muster-hub
  subjects:
    - kind: ServiceAccount
      name: muster-hub
      namespace: muster-hub
hub/service.yaml: |
  # A headless Service, so that Prometheus scrapes each pod.
  apiVersion: v1
  kind: Service
  metadata:
    name: muster-hub
  spec:
    clusterIP: None
    # Unready pods must be scraped too.
    publishNotReadyAddresses: true
    ports:
      - name: telemetry
        port: 9090
        targetPort: telemetry
hub/serviceaccount.yaml: |
  apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: muster-hub
