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
