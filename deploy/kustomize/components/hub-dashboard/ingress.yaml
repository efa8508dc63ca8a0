apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: muster-hub-dashboard
  namespace: muster-hub
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
spec:
  tls:
    - hosts: [muster.example.org]
  rules:
    - host: muster.example.org
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: muster-hub-dashboard
                port: {name: https}
