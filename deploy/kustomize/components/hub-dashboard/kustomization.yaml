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
