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
