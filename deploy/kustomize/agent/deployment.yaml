apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-agent
spec:
  # One: the lease lets another work only when this one has gone. While there is none, nothing is
  # applied, and all that runs goes on.
  replicas: 1
  template:
    spec:
      serviceAccountName: muster-agent
      # Stopping takes at most three groups of actors of 8 s each: docs/commands.md, "Signals and
      # exit codes".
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
          # The process answers at all.
          livenessProbe:
            httpGet:
              path: /healthz
              port: telemetry
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Every stream is alive. An agent that waits for the lease is ready.
          readinessProbe:
            httpGet:
              path: /readyz
              port: telemetry
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            # See "Sizes" in deploy/README.md. No limit of CPU: a burst is over soonest without.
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
            # A folder, not subPath: only so do changes of the ConfigMap arrive.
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
        # The agent's access to the hub, with the key `kubeconfig`. The pod waits until it is there.
        - name: hub-kubeconfig
          secret:
            secretName: muster-hub-kubeconfig
            defaultMode: 0440
