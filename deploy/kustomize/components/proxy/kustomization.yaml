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
