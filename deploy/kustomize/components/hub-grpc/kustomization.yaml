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
