# Runs the hub with its own API server, on a volume. Set hub.names. List this component last: it
# removes the hub's roles, because such a hub needs no rights in its cluster.
#
# The claim and the namespace are left out, so that kubectl delete -k keeps the hub's data. Create
# them first: kubectl apply -f hub/namespace.yaml -f components/hub-embedded/volume.yaml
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
        replicas: 1
        # The new pod starts while the old one stops, and waits for its file. Unlike Recreate, this
        # can be applied over the strategy of another store.
        strategy:
          type: RollingUpdate
          rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
        template:
          spec:
            containers:
              - name: muster
                env:
                  - name: MUSTER_CONFIG
                    value: "/etc/muster/muster.toml"
                  - name: MUSTER__HUB__API
                    value: "embedded"
                  - name: MUSTER__HUB__LISTEN
                    value: "0.0.0.0:6443"
                  - name: MUSTER__HUB__DATA_DIR
                    value: "/var/lib/muster/hub"
                # Agents reach a new pod only once it is ready.
                readinessProbe: {periodSeconds: 1, failureThreshold: 15}
                volumeMounts:
                  - {name: data, mountPath: /var/lib/muster}
            securityContext:
              # Otherwise each start would open the keys to the group.
              fsGroupChangePolicy: OnRootMismatch
            volumes:
              - name: data
                persistentVolumeClaim: {claimName: muster-hub}
  - target: {group: rbac.authorization.k8s.io, name: muster-hub.*}
    patch: |
      apiVersion: rbac.authorization.k8s.io/v1
      kind: Role
      metadata:
        name: muster-hub
      $patch: delete
  - target: {kind: Namespace, name: muster-hub}
    patch: |
      apiVersion: v1
      kind: Namespace
      metadata:
        name: muster-hub
      $patch: delete
