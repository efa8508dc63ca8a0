# Sends works through a broker, with TLS. Set mqtt.broker. The Secret muster-mqtt has the keys
# username and password. A hub also needs hub-mqtt, and mqtt.source.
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
                  - name: MUSTER__TRANSPORT__DRIVER
                    value: "mqtt"
                  - name: MUSTER__MQTT__TLS
                    value: "true"
                  - name: MUSTER__MQTT__USERNAME
                    valueFrom: {secretKeyRef: {name: muster-mqtt, key: username}}
                  - name: MUSTER__MQTT__PASSWORD_FILE
                    value: "/etc/muster-mqtt/password"
                volumeMounts:
                  - {name: mqtt, mountPath: /etc/muster-mqtt, readOnly: true}
            volumes:
              - name: mqtt
                secret: {secretName: muster-mqtt}
  - target: {kind: NetworkPolicy, name: muster-(hub|agent)}
    patch: |
      - {op: add, path: /spec/egress/1/ports/-, value: {port: 8883, protocol: TCP}}
