apiVersion: v1
kind: Service
metadata:
  name: muster-hub-dashboard
  namespace: muster-hub
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
  ports:
    - {name: https, port: 8443, targetPort: 8443, appProtocol: https}
---
# Clients of this port have to log in.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-hub-dashboard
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
        - {port: 8443, protocol: TCP}
