apiVersion: v1
kind: Namespace
metadata:
  name: muster-agent
  labels:
    # muster runs under the restricted Pod Security profile.
    pod-security.kubernetes.io/enforce: restricted
