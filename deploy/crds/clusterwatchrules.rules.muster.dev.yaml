apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    muster.dev/crd-revision: "12"
  name: clusterwatchrules.rules.muster.dev
spec:
  group: rules.muster.dev
  names:
    kind: ClusterWatchRule
    listKind: ClusterWatchRuleList
    plural: clusterwatchrules
    shortNames:
    - cwr
    singular: clusterwatchrule
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - description: The sink
      jsonPath: .spec.destination
      name: Destination
      type: string
    - description: Whether all selected resources are watched
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Reason of the Ready condition
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - description: Types that the rule selects
      jsonPath: .status.types
      name: Types
      type: integer
    - description: Events for the sink since the agent started
      jsonPath: .status.events
      name: Events
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          Selects objects of the whole cluster, with or without a namespace, whose
          changes the agent hands to a sink.
        properties:
          spec:
            description: Changes of objects anywhere in the cluster that go to a sink.
            properties:
              destination:
                description: Name of the sink, from the agent's settings.
                maxLength: 253
                minLength: 1
                type: string
              rules:
                description: The resources to watch. An event goes to the sink if any item matches.
                items:
                  description: Selects events in the whole cluster; all of its fields must match.
                  properties:
                    apiGroups:
                      description: >-
                        API groups; "" is the core group, "*" is every group. If it is empty, each
                        resource is taken from the one group that serves it.
                      items:
                        maxLength: 253
                        type: string
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                    apiVersions:
                      description: >-
                        API versions; "*" is every served version. If empty, the preferred version is
                        used.
                      items:
                        maxLength: 63
                        minLength: 1
                        type: string
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                    labelSelector:
                      description: Selects objects by label.
                      properties:
                        matchExpressions:
                          description: Requirements on labels; all must match.
                          items:
                            description: A requirement on one key.
                            properties:
                              key:
                                description: The key.
                                type: string
                              operator:
                                description: In, NotIn, Exists or DoesNotExist.
                                type: string
                              values:
                                description: Values for In and NotIn; empty for the other operators.
                                items:
                                  type: string
                                type: array
                                x-kubernetes-list-type: atomic
                            required:
                            - key
                            - operator
                            type: object
                          type: array
                          x-kubernetes-list-type: atomic
                        matchLabels:
                          additionalProperties:
                            type: string
                          description: Required labels and their values.
                          type: object
                      type: object
                      x-kubernetes-map-type: atomic
                    operations:
                      description: The operations to report. If empty, all are reported.
                      items:
                        enum:
                        - CREATE
                        - UPDATE
                        - DELETE
                        - "*"
                        type: string
                      maxItems: 4
                      type: array
                      x-kubernetes-list-type: atomic
                    resources:
                      description: Plural resource names; "*" is every resource that can be watched.
                      items:
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: a watch shows no subresources; name the resource alone
                          rule: "!self.contains('/')"
                      maxItems: 100
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: atomic
                    scope:
                      description: >-
                        Cluster selects cluster-scoped objects. Namespaced selects objects in all
                        namespaces.
                      enum:
                      - Cluster
                      - Namespaced
                      type: string
                  required:
                  - resources
                  - scope
                  type: object
                maxItems: 100
                minItems: 1
                type: array
                x-kubernetes-list-type: atomic
            required:
            - destination
            - rules
            type: object
          status:
            description: The observed state of a WatchRule or ClusterWatchRule.
            properties:
              conditions:
                description: "Conditions: Ready."
                items:
                  description: One aspect of the object's state.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: A human-readable message. May be empty.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: Generation of the object that the condition was set for.
                      format: int64
                      minimum: 0.0
                      type: integer
                    reason:
                      description: The machine-readable reason.
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      description: Whether it holds.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: The aspect.
                      maxLength: 316
                      pattern: >-
                        ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              events:
                description: Events for the sink since the agent started.
                format: int64
                type: integer
              lastEventTime:
                description: The time of the last event.
                format: date-time
                type: string
              observedGeneration:
                description: The generation of the rule that this status describes.
                format: int64
                type: integer
              types:
                description: Served types that the rule selects; a type in two versions counts twice.
                format: int64
                type: integer
              unresolved:
                description: The first ten resources of the rule that cannot be watched.
                items:
                  description: A resource of a rule that is not watched.
                  properties:
                    message:
                      description: A human-readable explanation with a hint.
                      type: string
                    reason:
                      description: The machine-readable reason.
                      type: string
                    resource:
                      description: The resource as the rule names it.
                      type: string
                  required:
                  - resource
                  - reason
                  type: object
                maxItems: 10
                type: array
                x-kubernetes-list-type: atomic
              watches:
                description: The watches that serve the rule.
                properties:
                  synced:
                    description: Watches that have completed their first list.
                    format: int64
                    type: integer
                  total:
                    description: Watches that the rule needs.
                    format: int64
                    type: integer
                type: object
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
