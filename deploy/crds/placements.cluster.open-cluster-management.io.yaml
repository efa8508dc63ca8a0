apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    muster.dev/crd-revision: "12"
  name: placements.cluster.open-cluster-management.io
spec:
  group: cluster.open-cluster-management.io
  names:
    kind: Placement
    listKind: PlacementList
    plural: placements
    singular: placement
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Status of the PlacementSatisfied condition
      jsonPath: .status.conditions[?(@.type=="PlacementSatisfied")].status
      name: Succeeded
      type: string
    - description: Reason of the PlacementSatisfied condition
      jsonPath: .status.conditions[?(@.type=="PlacementSatisfied")].reason
      name: Reason
      type: string
    - description: Number of clusters selected
      jsonPath: .status.numberOfSelectedClusters
      name: SelectedClusters
      type: integer
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: >-
          Selects managed clusters by their labels, claims, taints and scores. The
          clusters selected are listed in PlacementDecision objects that carry the placement's
          name as a label.
        properties:
          spec:
            description: The clusters to select.
            properties:
              clusterSets:
                description: Cluster sets to choose from. Empty means all sets bound to the namespace.
                items:
                  type: string
                type: array
              decisionStrategy:
                description: How the selected clusters are divided into decision groups.
                properties:
                  groupStrategy:
                    description: The groups.
                    properties:
                      clustersPerDecisionGroup:
                        anyOf:
                        - type: integer
                        - type: string
                        default: 100%
                        description: >-
                          Maximum size of a group, as a number or a percentage of the selected clusters.
                          Larger groups are split.
                        pattern: ^((100|[1-9][0-9]{0,1})%|[1-9][0-9]*)$
                        x-kubernetes-int-or-string: true
                      decisionGroups:
                        description: Named groups. Clusters that match none of them form further groups.
                        items:
                          description: A named group of decisions.
                          properties:
                            groupClusterSelector:
                              description: The clusters of the group.
                              properties:
                                claimSelector:
                                  description: By cluster claim.
                                  properties:
                                    matchExpressions:
                                      description: Requirements on claims; all must match.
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
                                  type: object
                                labelSelector:
                                  description: By label.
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
                              type: object
                            groupName:
                              description: Name of the group, put on its decisions as a label.
                              pattern: ^[a-zA-Z0-9][-A-Za-z0-9_.]{0,61}[a-zA-Z0-9]$
                              type: string
                          required:
                          - groupName
                          - groupClusterSelector
                          type: object
                        type: array
                    type: object
                type: object
              numberOfClusters:
                description: How many clusters to select. If unset, all matching clusters are selected.
                format: int32
                type: integer
              predicates:
                description: >-
                  A cluster matches if it meets at least one of these. If empty, all clusters
                  match.
                items:
                  description: A requirement on clusters.
                  properties:
                    requiredClusterSelector:
                      description: The selector that a cluster must match.
                      properties:
                        celSelector:
                          description: By CEL expression.
                          properties:
                            celExpressions:
                              description: Expressions over `managedCluster`; all of them must be true.
                              items:
                                type: string
                              type: array
                          type: object
                        claimSelector:
                          description: By cluster claim.
                          properties:
                            matchExpressions:
                              description: Requirements on claims; all must match.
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
                          type: object
                        labelSelector:
                          description: By label.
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
                      type: object
                  type: object
                type: array
              prioritizerPolicy:
                description: How matching clusters are ranked when there are more than needed.
                properties:
                  configurations:
                    description: The prioritizers and their weights.
                    items:
                      description: A prioritizer and its weight.
                      properties:
                        scoreCoordinate:
                          description: Where the score comes from.
                          properties:
                            addOn:
                              description: Score of an add-on.
                              properties:
                                resourceName:
                                  description: Name of the AddOnPlacementScore object.
                                  type: string
                                scoreName:
                                  description: Name of the score in it.
                                  type: string
                              required:
                              - resourceName
                              - scoreName
                              type: object
                            builtIn:
                              description: "Name of the built-in prioritizer: Balance, Steady, ResourceAllocatableCPU, ResourceAllocatableMemory or Spread."
                              type: string
                            type:
                              default: BuiltIn
                              description: A built-in prioritizer or the score of an add-on.
                              enum:
                              - BuiltIn
                              - AddOn
                              type: string
                          required:
                          - type
                          type: object
                        weight:
                          default: 1
                          description: Weight of the score, from -10 to 10. 0 disables the prioritizer.
                          format: int32
                          maximum: 10.0
                          minimum: -10.0
                          type: integer
                      required:
                      - scoreCoordinate
                      type: object
                    type: array
                  mode:
                    default: Additive
                    description: >-
                      Additive adds to the built-in prioritizers, Exact uses those configured and no
                      others.
                    type: string
                type: object
              scoreRateLimit:
                default: 1m
                description: >-
                  Minimum time between updates caused by score changes, as a number with `h`, `m`
                  or `s`.
                pattern: ^[0-9]+[hms]$
                type: string
              sortBy:
                default: ClusterName
                description: Order of the decisions within their group.
                enum:
                - ClusterName
                - Score
                type: string
              spreadPolicy:
                description: How the selected clusters spread over topologies such as regions.
                properties:
                  spreadConstraints:
                    description: The constraints, most important first.
                    items:
                      description: A constraint on the spread over one topology.
                      properties:
                        maxSkew:
                          default: 1
                          description: Largest difference in the number of clusters selected between any two values.
                          format: int32
                          minimum: 1.0
                          type: integer
                        topologyKey:
                          description: Label key or claim name whose values are the topology.
                          maxLength: 316
                          pattern: >-
                            ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]$
                          type: string
                        topologyKeyType:
                          description: Whether the key is a label or a claim.
                          enum:
                          - Label
                          - Claim
                          type: string
                        whenUnsatisfiable:
                          default: ScheduleAnyway
                          description: What happens when the constraint cannot be met.
                          enum:
                          - ScheduleAnyway
                          - DoNotSchedule
                          type: string
                      required:
                      - topologyKey
                      - topologyKeyType
                      type: object
                    maxItems: 8
                    type: array
                type: object
              tolerations:
                description: The cluster taints that this placement tolerates.
                items:
                  description: Lets clusters with a matching taint be selected.
                  properties:
                    effect:
                      description: Effect of the taint. If unset, all effects match.
                      enum:
                      - NoSelect
                      - PreferNoSelect
                      - NoSelectIfNew
                      type: string
                    key:
                      description: Key of the taint. Empty, with Exists, matches every taint.
                      maxLength: 316
                      pattern: >-
                        ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      type: string
                    operator:
                      default: Equal
                      description: Equal compares the value, Exists matches any value.
                      type: string
                    tolerationSeconds:
                      description: How many seconds the taint is tolerated after it was added. If unset, forever.
                      format: int64
                      type: integer
                    value:
                      description: Value of the taint; empty with Exists.
                      maxLength: 1024
                      type: string
                  type: object
                type: array
            type: object
          status:
            description: The result of a placement.
            properties:
              conditions:
                description: "Conditions: PlacementSatisfied and PlacementMisconfigured."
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
              decisionGroups:
                description: The decision groups, by index.
                items:
                  description: The status of a decision group.
                  properties:
                    clusterCount:
                      default: 0
                      description: Number of clusters in the group.
                      format: int32
                      type: integer
                    decisionGroupIndex:
                      description: Index of the group.
                      format: int32
                      type: integer
                    decisionGroupName:
                      description: Name of the group. Empty for groups of clusters that no named group matched.
                      type: string
                    decisions:
                      description: Names of the PlacementDecisions that hold the group.
                      items:
                        type: string
                      type: array
                  type: object
                type: array
              lastScoreUpdateTime:
                description: When scores last changed the selection.
                format: date-time
                type: string
              numberOfSelectedClusters:
                description: Number of clusters selected.
                format: int32
                type: integer
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
