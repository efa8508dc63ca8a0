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
