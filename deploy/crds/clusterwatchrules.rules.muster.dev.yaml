apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
                description: What to watch; an event goes to the sink if one of them selects it.
                items:
                  description: Selects events in the whole cluster; all of its fields have to match.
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
                        API versions; "*" is every version that is served. If it is empty, the version
                        that the API server prefers is taken.
                      items:
                        maxLength: 63
                        minLength: 1
                        type: string
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                    labelSelector:
                      description: Labels that the object has to have.
                      properties:
                        matchExpressions:
                          description: Requirements on labels; all of them have to hold.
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
                      description: Kinds of change; all if it is empty.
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
                      description: Resource names in plural; "*" is every resource that can be watched.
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
                        Cluster selects objects without a namespace, Namespaced those of every
                        namespace.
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
            description: What the agent makes of a rule, of either kind.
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
                      description: Why, for people. May be empty.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: Generation of the object that the condition was set for.
                      format: int64
                      minimum: 0.0
                      type: integer
                    reason:
                      description: Why, as a word for programs.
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
                description: When the last of them was.
                format: date-time
                type: string
              observedGeneration:
                description: Generation of the rule that this status is of.
                format: int64
                type: integer
              types:
                description: Served types that the rule selects; a type in two versions counts twice.
                format: int64
                type: integer
              unresolved:
                description: What the rule names and cannot be watched, the first ten.
                items:
                  description: A resource of a rule that is not watched.
                  properties:
                    message:
                      description: Why, for people, and what to do about it.
                      type: string
                    reason:
                      description: Why, as a word for programs.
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
                    description: Those that have delivered their first list.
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
