apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: manifestworkreplicasets.work.open-cluster-management.io
spec:
  group: work.open-cluster-management.io
  names:
    kind: ManifestWorkReplicaSet
    listKind: ManifestWorkReplicaSetList
    plural: manifestworkreplicasets
    shortNames:
    - mwrs
    singular: manifestworkreplicaset
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Reason of the PlacementVerified condition
      jsonPath: .status.conditions[?(@.type=="PlacementVerified")].reason
      name: Placement
      type: string
    - description: Whether clusters were found
      jsonPath: .status.conditions[?(@.type=="PlacementVerified")].status
      name: Found
      type: string
    - description: Reason of the ManifestworkApplied condition
      jsonPath: .status.conditions[?(@.type=="ManifestworkApplied")].reason
      name: ManifestWorks
      type: string
    - description: Whether all works are applied
      jsonPath: .status.conditions[?(@.type=="ManifestworkApplied")].status
      name: Applied
      type: string
    - description: Phase of the rollout
      jsonPath: .status.phase
      name: Status
      type: string
    - description: Summary of the rollout
      jsonPath: .status.message
      name: Ready
      type: string
    - description: Works
      jsonPath: .status.summary.total
      name: Total
      priority: 1
      type: integer
    - description: Works that are available
      jsonPath: .status.summary.available
      name: Available
      priority: 1
      type: integer
    - description: Works in progress
      jsonPath: .status.summary.progressing
      name: Progressing
      priority: 1
      type: integer
    - description: Works that are degraded
      jsonPath: .status.summary.degraded
      name: Degraded
      priority: 1
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      priority: 1
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          Gives every cluster that its placements select a ManifestWork made from a
          template, keeps these works up to date as template and placements change, and sums up
          their status.
        properties:
          spec:
            description: One work for each cluster of one or more placements.
            properties:
              cascadeDeletionPolicy:
                default: Background
                description: >-
                  Whether deletion of this object waits until its works are gone (Foreground) or
                  not (Background).
                enum:
                - Background
                - Foreground
                type: string
              manifestWorkTemplate:
                description: Spec of the work that each cluster gets.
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
              placementRefs:
                description: The placements, in the namespace of this object, whose clusters get a work.
                items:
                  description: A placement in the same namespace, and how changes roll out over its clusters.
                  properties:
                    name:
                      description: Name of the placement.
                      minLength: 1
                      type: string
                    rolloutStrategy:
                      default:
                        all:
                          progressDeadline: None
                        type: All
                      description: How changes roll out over the clusters.
                      properties:
                        all:
                          description: Settings for All.
                          properties:
                            maxFailures:
                              anyOf:
                              - type: integer
                              - type: string
                              default: 0
                              description: >-
                                How many clusters may fail before the rollout stops, as a number or a
                                percentage.
                              pattern: ^((100|[0-9]{1,2})%|[0-9]+)$
                              x-kubernetes-int-or-string: true
                            minSuccessTime:
                              default: "0"
                              description: >-
                                How long a cluster must stay successful before the rollout continues, such as
                                `5m`.
                              type: string
                            progressDeadline:
                              default: None
                              description: >-
                                How long a cluster may take to succeed before it counts as failed, as a number
                                with `h`, `m` or `s`. None waits forever.
                              pattern: ^(([0-9])+[h|m|s])|None$
                              type: string
                          type: object
                        progressive:
                          description: Settings for Progressive.
                          properties:
                            mandatoryDecisionGroups:
                              description: Groups that must succeed completely, in this order, before the rest.
                              items:
                                description: Names a decision group of the placement.
                                properties:
                                  groupIndex:
                                    description: Index of the group.
                                    format: int32
                                    type: integer
                                  groupName:
                                    description: Name of the group. Takes precedence over the index.
                                    type: string
                                type: object
                              type: array
                            maxConcurrency:
                              anyOf:
                              - type: integer
                              - type: string
                              description: >-
                                How many clusters may be in progress at a time, as a number or a percentage.
                                Defaults to the placement's clusters per decision group.
                              pattern: ^((100|[0-9]{1,2})%|[0-9]+)$
                              x-kubernetes-int-or-string: true
                            maxFailures:
                              anyOf:
                              - type: integer
                              - type: string
                              default: 0
                              description: >-
                                How many clusters may fail before the rollout stops, as a number or a
                                percentage.
                              pattern: ^((100|[0-9]{1,2})%|[0-9]+)$
                              x-kubernetes-int-or-string: true
                            minSuccessTime:
                              default: "0"
                              description: >-
                                How long a cluster must stay successful before the rollout continues, such as
                                `5m`.
                              type: string
                            progressDeadline:
                              default: None
                              description: >-
                                How long a cluster may take to succeed before it counts as failed, as a number
                                with `h`, `m` or `s`. None waits forever.
                              pattern: ^(([0-9])+[h|m|s])|None$
                              type: string
                          type: object
                        progressivePerGroup:
                          description: Settings for ProgressivePerGroup.
                          properties:
                            mandatoryDecisionGroups:
                              description: Groups that must succeed completely, in this order, before the rest.
                              items:
                                description: Names a decision group of the placement.
                                properties:
                                  groupIndex:
                                    description: Index of the group.
                                    format: int32
                                    type: integer
                                  groupName:
                                    description: Name of the group. Takes precedence over the index.
                                    type: string
                                type: object
                              type: array
                            maxFailures:
                              anyOf:
                              - type: integer
                              - type: string
                              default: 0
                              description: >-
                                How many clusters may fail before the rollout stops, as a number or a
                                percentage.
                              pattern: ^((100|[0-9]{1,2})%|[0-9]+)$
                              x-kubernetes-int-or-string: true
                            minSuccessTime:
                              default: "0"
                              description: >-
                                How long a cluster must stay successful before the rollout continues, such as
                                `5m`.
                              type: string
                            progressDeadline:
                              default: None
                              description: >-
                                How long a cluster may take to succeed before it counts as failed, as a number
                                with `h`, `m` or `s`. None waits forever.
                              pattern: ^(([0-9])+[h|m|s])|None$
                              type: string
                          type: object
                        type:
                          default: All
                          description: >-
                            All changes every cluster at once. Progressive goes cluster by cluster,
                            ProgressivePerGroup by decision group; both wait for success and stop after too many
                            failures.
                          enum:
                          - All
                          - Progressive
                          - ProgressivePerGroup
                          type: string
                      type: object
                  required:
                  - name
                  type: object
                minItems: 1
                type: array
                x-kubernetes-list-type: atomic
            required:
            - placementRefs
            - cascadeDeletionPolicy
            type: object
          status:
            description: The aggregated status of the set's works.
            properties:
              conditions:
                description: "Conditions: PlacementVerified, PlacementRolledOut, ManifestworkApplied, Progressing, Ready."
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
              feedback:
                description: Feedback values of the works, summed up over the clusters. Not in upstream.
                items:
                  description: Feedback values of one object of the template, over all clusters.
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
                      description: Plural resource name.
                      type: string
                    values:
                      description: The values, by name.
                      items:
                        description: A feedback value over all clusters that report it.
                        properties:
                          clusters:
                            description: Number of clusters that report the value.
                            format: int64
                            type: integer
                          counts:
                            description: Number of clusters by value, for strings and booleans, most frequent first.
                            items:
                              description: How many clusters report a value.
                              properties:
                                count:
                                  description: Number of clusters.
                                  format: int64
                                  type: integer
                                value:
                                  description: The value as text.
                                  type: string
                              required:
                              - value
                              - count
                              type: object
                            maxItems: 16
                            type: array
                            x-kubernetes-list-type: atomic
                          max:
                            description: Largest value, for integers.
                            format: int64
                            type: integer
                          min:
                            description: Smallest value, for integers.
                            format: int64
                            type: integer
                          name:
                            description: Name from the feedback rule.
                            type: string
                          others:
                            description: Number of clusters whose value does not fit into `counts`.
                            format: int64
                            type: integer
                          sum:
                            description: Sum, for integers. Saturates at the limits of a 64-bit integer.
                            format: int64
                            type: integer
                        required:
                        - name
                        type: object
                      type: array
                      x-kubernetes-list-type: atomic
                    version:
                      description: API version, where all clusters report the same.
                      type: string
                  required:
                  - resource
                  - name
                  type: object
                type: array
                x-kubernetes-list-type: atomic
              message:
                description: A human-readable summary of the rollout. Not in upstream.
                type: string
              phase:
                description: "Phase of the rollout: Progressing, Ready or Failed. Absent while no cluster is selected. An addition of muster."
                enum:
                - Progressing
                - Ready
                - Failed
                type: string
              placementSummary:
                description: Counts by placement.
                items:
                  description: Counts of the works of one placement.
                  properties:
                    availableDecisionGroups:
                      description: Human-readable progress by decision group.
                      type: string
                    name:
                      description: Name of the placement.
                      type: string
                    summary:
                      description: The counts.
                      properties:
                        applied:
                          description: Works whose Applied condition is True.
                          format: int64
                          type: integer
                        available:
                          description: Works whose Available condition is True.
                          format: int64
                          type: integer
                        degraded:
                          description: Works that could not be applied, or whose Degraded condition is True.
                          format: int64
                          type: integer
                        desiredTotal:
                          description: The number of works once the rollout has finished.
                          format: int64
                          type: integer
                        progressing:
                          description: >-
                            Works whose Progressing condition is True, or that have none and are not yet
                            available.
                          format: int64
                          type: integer
                        total:
                          description: Works of the set.
                          format: int64
                          type: integer
                        updated:
                          description: Works that carry the current template.
                          format: int64
                          type: integer
                      type: object
                  type: object
                type: array
              summary:
                description: Counts over all works of the set.
                properties:
                  applied:
                    description: Works whose Applied condition is True.
                    format: int64
                    type: integer
                  available:
                    description: Works whose Available condition is True.
                    format: int64
                    type: integer
                  degraded:
                    description: Works that could not be applied, or whose Degraded condition is True.
                    format: int64
                    type: integer
                  desiredTotal:
                    description: The number of works once the rollout has finished.
                    format: int64
                    type: integer
                  progressing:
                    description: >-
                      Works whose Progressing condition is True, or that have none and are not yet
                      available.
                    format: int64
                    type: integer
                  total:
                    description: Works of the set.
                    format: int64
                    type: integer
                  updated:
                    description: Works that carry the current template.
                    format: int64
                    type: integer
                type: object
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
