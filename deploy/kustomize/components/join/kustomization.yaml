# Makes the agent join the hub. The Secret muster-hub-kubeconfig then only needs a bootstrap token,
# and the agent keeps its own certificate in the Secret hub-kubeconfig-secret.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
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
                  - name: MUSTER__REGISTRATION__BOOTSTRAP_KUBECONFIG
                    value: /spoke/hub-kubeconfig/kubeconfig
                  - name: MUSTER__REGISTRATION__DIR
                    value: /var/lib/muster
                  - name: MUSTER__REGISTRATION__SECRET
                    value: muster-agent/hub-kubeconfig-secret
                volumeMounts:
                  - name: credentials
                    mountPath: /var/lib/muster
            volumes:
              - name: credentials
                emptyDir:
                  medium: Memory
                  sizeLimit: 1Mi
