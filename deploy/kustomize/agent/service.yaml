# A headless Service, so that Prometheus scrapes each pod.
apiVersion: v1
kind: Service
metadata:
  name: muster-agent
spec:
  clusterIP: None
  # Unready pods must be scraped too.
  publishNotReadyAddresses: true
  ports:
    - name: telemetry
      port: 9090
      targetPort: telemetry
