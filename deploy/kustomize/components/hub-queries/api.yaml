# What live queries need on a hub with Kubernetes 1.30 or later. See docs/queries.md.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: fleetqueries.muster.dev
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
spec:
  group: muster.dev
  scope: Namespaced
  names:
    kind: FleetQuery
    listKind: FleetQueryList
    plural: fleetqueries
    singular: fleetquery
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      schema:
        openAPIV3Schema:
          type: object
          description: A live query, for as long as muster get, events or logs waits for its answers.
          required: [spec]
          properties:
            spec:
              type: object
              description: What to ask, and whom.
              required: [user]
              x-kubernetes-preserve-unknown-fields: true
              properties:
                user:
                  type: object
                  description: Who asks, as a SelfSubjectReview says it.
                  required: [username]
                  properties:
                    username: {type: string}
                    groups: {type: array, items: {type: string}}
                    extra: {type: object, additionalProperties: {type: array, items: {type: string}}}
            status:
              type: object
              description: The batch of answers that the user has yet to acknowledge.
              x-kubernetes-preserve-unknown-fields: true
---
# The hub checks the rights of spec.user, and serves no query unless this policy is in force.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-queries
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [muster.dev]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [fleetqueries]
  matchConditions:
    - name: changes-the-spec
      expression: oldObject == null || object.spec != oldObject.spec
  validations:
    - expression: >-
        object.spec.user.username == request.userInfo.username && (oldObject != null
        ? object.spec.user == oldObject.spec.user
        : object.spec.user.?groups.orValue([]).all(it, it in request.userInfo.groups)
        && object.spec.user.?extra.orValue({}) == request.userInfo.?extra.orValue({}))
      reason: Forbidden
      message: spec.user must be the user of the request
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-queries
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/component: hub
spec:
  policyName: muster-queries
  validationActions: [Deny]
