apiVersion: v1
kind: Service
metadata:
  name: muster-hub-api
  namespace: muster-hub
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
spec:
  type: LoadBalancer
  selector:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
  ports:
    - {name: api, port: 6443, targetPort: 6443}
---
# Clients of this port have to log in.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-hub-api
  namespace: muster-hub
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/component: hub
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 6443, protocol: TCP}
