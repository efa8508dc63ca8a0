apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    muster.dev/crd-revision: "12"
  name: manifestworks.work.open-cluster-management.io
spec:
  group: work.open-cluster-management.io
  names:
    kind: ManifestWork
    listKind: ManifestWorkList
    plural: manifestworks
    singular: manifestwork
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether every manifest was applied
      jsonPath: .status.conditions[?(@.type=="Applied")].status
      name: Applied
      type: string
    - description: Whether every applied object exists
      jsonPath: .status.conditions[?(@.type=="Available")].status
      name: Available
      type: string
    - description: Message of the Applied condition
      jsonPath: .status.conditions[?(@.type=="Applied")].message
      name: Message
      priority: 1
      type: string
    - description: What its deletion waits for
      jsonPath: .status.conditions[?(@.type=="Deleting")].message
      name: Deleting
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: >-
          A set of Kubernetes objects to apply to one managed cluster. It lives on the
          hub, in the namespace named after that cluster, where the agent of the cluster
          finds it.
        properties:
          spec:
            description: The objects to put on a managed cluster, and how to treat each of them.
            properties:
              deleteOption:
                description: >-
                  What happens to the objects when the work or one of its manifests is deleted.
                  Defaults to Foreground deletion.
                properties:
                  propagationPolicy:
                    default: Foreground
                    description: >-
                      Foreground deletes all objects, Orphan leaves all of them, SelectivelyOrphan
                      leaves those that the rules name, for example to hand them over to another work.
                    enum:
                    - Foreground
                    - Orphan
                    - SelectivelyOrphan
                    type: string
                  selectivelyOrphans:
                    description: The objects to leave in place under SelectivelyOrphan.
                    properties:
                      orphaningRules:
                        description: One rule per object. Matches are exact, without wildcards.
                        items:
                          description: Names an object of the workload by resource type and name.
                          properties:
                            group:
                              description: API group; empty for the core group.
                              type: string
                            name:
                              description: Name of the object.
                              type: string
                            namespace:
                              description: Namespace of the object; empty for cluster-scoped objects.
                              type: string
                            resource:
                              description: Plural resource name, for example `deployments`.
                              type: string
                          required:
                          - resource
                          - name
                          type: object
                        type: array
                    type: object
                  ttlSecondsAfterFinished:
                    description: >-
                      How many seconds the work is kept after its Complete condition becomes True. If
                      unset, it is kept.
                    format: int64
                    type: integer
                type: object
              executor:
                description: >-
                  The identity whose permissions limit the work. If unset, the agent's own
                  permissions apply without a prior check.
                properties:
                  subject:
                    description: The identity.
                    properties:
                      serviceAccount:
                        description: The service account, when `type` is ServiceAccount.
                        properties:
                          name:
                            description: Name of the service account.
                            maxLength: 253
                            minLength: 1
                            pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*)$
                            type: string
                          namespace:
                            description: Namespace of the service account.
                            maxLength: 253
                            minLength: 1
                            pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*)$
                            type: string
                        required:
                        - namespace
                        - name
                        type: object
                      type:
                        description: Kind of identity.
                        enum:
                        - ServiceAccount
                        type: string
                    required:
                    - type
                    type: object
                required:
                - subject
                type: object
              manifestConfigs:
                description: Options for individual objects of the workload.
                items:
                  description: Options for the objects that one identifier matches.
                  properties:
                    conditionRules:
                      description: Conditions to derive from the live object.
                      items:
                        description: Derives a condition from the live object.
                        properties:
                          celExpressions:
                            description: Expressions that all must be true. The live object is `object`.
                            items:
                              type: string
                            type: array
                          condition:
                            description: "Type of the condition to set. Some types have an effect: a manifest whose Complete condition is True is no longer updated."
                            type: string
                          message:
                            description: Message of the condition.
                            type: string
                          messageExpression:
                            description: >-
                              CEL expression that computes the message from `object` and `result`. It
                              overrides `message` unless the result is empty.
                            type: string
                          type:
                            description: >-
                              CEL evaluates `celExpressions`, WellKnownConditions uses fixed rules for types
                              that the agent knows.
                            enum:
                            - WellKnownConditions
                            - CEL
                            type: string
                        required:
                        - condition
                        - type
                        type: object
                        x-kubernetes-validations:
                        - message: Condition is required for CEL rules
                          rule: self.type != 'CEL' || self.condition != ""
                      type: array
                      x-kubernetes-list-map-keys:
                      - condition
                      x-kubernetes-list-type: map
                    feedbackRules:
                      description: The values of the live object to report.
                      items:
                        description: Selects values to report.
                        properties:
                          jsonPaths:
                            description: The values to report under JSONPaths.
                            items:
                              description: A value to report, with the name it is reported under.
                              properties:
                                name:
                                  description: Name under which the value is reported.
                                  type: string
                                path:
                                  description: >-
                                    Kubernetes JSONPath from the root of the object, for example
                                    `.status.replicas`. It must select a single integer, string or boolean.
                                  type: string
                                version:
                                  description: API version of the object that the path is meant for. Empty means any.
                                  type: string
                              required:
                              - name
                              - path
                              type: object
                            type: array
                            x-kubernetes-list-map-keys:
                            - name
                            x-kubernetes-list-type: map
                          type:
                            description: >-
                              WellKnownStatus reports a fixed set of values for types that the agent knows,
                              JSONPaths the values that `jsonPaths` select.
                            enum:
                            - WellKnownStatus
                            - JSONPaths
                            type: string
                        required:
                        - type
                        type: object
                      type: array
                      x-kubernetes-list-type: atomic
                    feedbackScrapeType:
                      default: Poll
                      description: "How changes of the live object are detected: Watch reports them immediately, Poll at the agent's poll interval."
                      enum:
                      - Poll
                      - POLL
                      - Watch
                      - WATCH
                      type: string
                    resourceIdentifier:
                      description: >-
                        The objects to configure. Name and namespace may contain `*` as a wildcard. An
                        identifier that matches nothing has no effect.
                      properties:
                        group:
                          description: API group; empty for the core group.
                          type: string
                        name:
                          description: Name of the object.
                          type: string
                        namespace:
                          description: Namespace of the object; empty for cluster-scoped objects.
                          type: string
                        resource:
                          description: Plural resource name, for example `deployments`.
                          type: string
                      required:
                      - resource
                      - name
                      type: object
                    updateStrategy:
                      description: How the live object is updated. Defaults to Update.
                      properties:
                        serverSideApply:
                          description: Settings for ServerSideApply; without effect under other types.
                          properties:
                            fieldManager:
                              default: work-agent
                              description: Field manager to apply as. It must start with `work-agent`.
                              pattern: ^work-agent
                              type: string
                            force:
                              description: Whether fields that another manager owns are taken over.
                              type: boolean
                            ignoreFields:
                              description: Fields that are left out of the apply.
                              items:
                                description: Fields that server-side apply leaves alone while a condition holds.
                                properties:
                                  condition:
                                    default: OnSpokePresent
                                    description: "When the fields are left alone: OnSpokePresent once the object exists, OnSpokeChange while the managed cluster has changed them."
                                    enum:
                                    - OnSpokePresent
                                    - OnSpokeChange
                                    type: string
                                  jqPathExpressions:
                                    description: The fields as jq path expressions.
                                    items:
                                      type: string
                                    type: array
                                  jsonPaths:
                                    description: The fields as Kubernetes JSONPaths.
                                    items:
                                      type: string
                                    type: array
                                  jsonPointers:
                                    description: The fields as JSON pointers (RFC 6901), for example `/spec/replicas`.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - condition
                                type: object
                              type: array
                              x-kubernetes-list-map-keys:
                              - condition
                              x-kubernetes-list-type: map
                          type: object
                        type:
                          default: Update
                          description: >-
                            Update writes the desired state, CreateOnly leaves an existing object alone,
                            ServerSideApply owns the fields of the manifest and no others, ReadOnly never
                            writes and only reports.
                          enum:
                          - Update
                          - CreateOnly
                          - ServerSideApply
                          - ReadOnly
                          type: string
                      required:
                      - type
                      type: object
                  required:
                  - resourceIdentifier
                  type: object
                type: array
                x-kubernetes-list-type: atomic
              workload:
                description: The objects to put on the managed cluster.
                properties:
                  manifests:
                    description: >-
                      The objects, in the order in which they are applied. Status refers to them by
                      index.
                    items:
                      description: A Kubernetes object to put on the managed cluster.
                      type: object
                      x-kubernetes-embedded-resource: true
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
            type: object
          status:
            description: The status of a work, as reported by its agent.
            properties:
              conditions:
                description: "Conditions of the work as a whole: Applied, Available, and those that condition rules add."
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
              resourceStatus:
                description: State of each manifest.
                properties:
                  manifests:
                    description: One entry per manifest, in the order of the spec.
                    items:
                      description: State of one manifest.
                      properties:
                        conditions:
                          description: "Conditions of this object: Applied, Available, StatusFeedbackSynced, and those that condition rules add."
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
                        resourceMeta:
                          description: Identifies the object.
                          properties:
                            group:
                              description: API group; empty for the core group.
                              type: string
                            kind:
                              description: Kind.
                              type: string
                            name:
                              description: Name of the object.
                              type: string
                            namespace:
                              description: Namespace of the object; empty for cluster-scoped objects.
                              type: string
                            ordinal:
                              description: Index of the manifest in the spec.
                              format: int32
                              type: integer
                            resource:
                              description: Plural resource name; empty while the type is unknown on the managed cluster.
                              type: string
                            version:
                              description: API version.
                              type: string
                          required:
                          - ordinal
                          type: object
                        statusFeedback:
                          description: Values read from the live object by the feedback rules.
                          properties:
                            values:
                              description: The values, each under the name that its rule gives.
                              items:
                                description: A value with its name.
                                properties:
                                  fieldValue:
                                    description: The value.
                                    properties:
                                      boolean:
                                        description: The value, when `type` is Boolean.
                                        type: boolean
                                      integer:
                                        description: The value, when `type` is Integer.
                                        format: int64
                                        type: integer
                                      jsonRaw:
                                        description: The value as JSON text, when `type` is JsonRaw.
                                        maxLength: 1024
                                        type: string
                                      string:
                                        description: The value, when `type` is String.
                                        type: string
                                      type:
                                        description: Type of the value.
                                        enum:
                                        - Integer
                                        - String
                                        - Boolean
                                        - JsonRaw
                                        type: string
                                    required:
                                    - type
                                    type: object
                                  name:
                                    description: Name from the feedback rule.
                                    type: string
                                required:
                                - name
                                - fieldValue
                                type: object
                              type: array
                              x-kubernetes-list-map-keys:
                              - name
                              x-kubernetes-list-type: map
                          type: object
                      required:
                      - resourceMeta
                      - conditions
                      type: object
                    type: array
                type: object
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
