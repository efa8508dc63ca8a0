# A foreground deletion of an AppliedManifestWork makes the garbage collector delete its objects at
# once, unless they have a second owner. This refuses it.
# The agent creates both objects at startup, if they are missing and it may.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-records
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [work.open-cluster-management.io]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [appliedmanifestworks]
  validations:
    - expression: "!has(request.options.propagationPolicy) || request.options.propagationPolicy != 'Foreground'"
      reason: Forbidden
      message: a foreground deletion would delete the objects of the work; to do that, delete the work on the hub
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-records
spec:
  policyName: muster-records
  validationActions: [Deny]
