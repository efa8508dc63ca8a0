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
