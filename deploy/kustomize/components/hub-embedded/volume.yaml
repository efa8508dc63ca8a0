# The hub's objects and its CA. The kustomization leaves this file out.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: muster-hub
  namespace: muster-hub
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 8Gi
