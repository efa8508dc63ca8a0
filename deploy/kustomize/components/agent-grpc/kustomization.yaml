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
