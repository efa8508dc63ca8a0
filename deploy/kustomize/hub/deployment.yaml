apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-hub
spec:
  # One works under the lease, the other stands by, ready.
  replicas: 2
  template:
    spec:
      serviceAccountName: muster-hub
      # Stopping takes at most three groups of actors of 8 s each: docs/commands.md, "Signals and
      # exit codes".
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      # Not both on one machine, where there is another.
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
          # The process answers at all.
          livenessProbe:
            httpGet:
              path: /healthz
              port: telemetry
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Every stream is alive. A hub that stands by is ready.
          readinessProbe:
            httpGet:
              path: /readyz
              port: telemetry
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            # See "Sizes" in deploy/README.md. No limit of CPU: a burst is over soonest without.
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
            # A folder, not subPath: only so do changes of the ConfigMap arrive.
            - name: config
              mountPath: /etc/muster
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: muster-hub
