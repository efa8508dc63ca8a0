apiVersion: v1
kind: Service
metadata:
  name: muster-hub-grpc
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
    - {name: grpc, port: 8090, targetPort: 8090}
---
# Clients of this port have to log in.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-hub-grpc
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
        - {port: 8090, protocol: TCP}
