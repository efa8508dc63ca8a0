apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    muster.dev/crd-revision: "12"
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
              adoptionPolicy:
                description: >-
                  Whether objects that exist and belong to no work are taken over. By default
                  they are, unless that would replace a value of another writer in an object without
                  its own update strategy. Not in upstream.
                enum:
                - Never
                - IfEqual
                - Always
                type: string
              cascadeDeletionPolicy:
                default: Background
                description: >-
                  Whether deletion of this object waits until its works are gone (Foreground) or
                  not (Background).
                enum:
                - Background
                - Foreground
                type: string
              dependsOn:
                description: "The sets that must be healthy in a cluster before this set is written there: NAME in this namespace, or NAMESPACE/NAME. Not in upstream."
                items:
                  type: string
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              gates:
                description: Conditions for moving on from one decision group to the next. Not in upstream.
                items:
                  description: Holds back the clusters behind it. It has either `before` or `after`.
                  properties:
                    after:
                      description: "The decision group that the gate follows: a name, an index, or `*` for each."
                      type: string
                    before:
                      description: "The decision group that waits for the gate: a name, an index, or `*` for each."
                      type: string
                    deadline:
                      description: >-
                        How long the rollout may wait here before it fails, such as `24h`. If unset, it
                        waits.
                      type: string
                    duration:
                      description: "For Soak: how long the earlier groups must have been finished, such as `30m`."
                      type: string
                    expression:
                      description: "For Condition: CEL over `summary`, `conditions` and `feedback`."
                      maxLength: 1024
                      type: string
                    placement:
                      description: The placement of that group. Defaults to every placement of the set.
                      type: string
                    type:
                      description: What opens the gate.
                      enum:
                      - Manual
                      - Condition
                      - Soak
                      - Window
                      type: string
                    window:
                      description: "For Window: when clusters may start."
                      properties:
                        days:
                          description: The days on which it opens, such as `Mon`. Defaults to all.
                          items:
                            type: string
                          maxItems: 7
                          type: array
                          x-kubernetes-list-type: atomic
                        end:
                          description: When it closes. A time that is not after the start is on the next day.
                          type: string
                        except:
                          description: >-
                            The dates on which it stays closed, such as `2027-01-01` or
                            `2027-12-20..2027-12-27`.
                          items:
                            type: string
                          maxItems: 32
                          type: array
                          x-kubernetes-list-type: atomic
                        start:
                          description: >-
                            When it opens, such as `22:00`. A window with `except` and no times is open all
                            day.
                          type: string
                        timeZone:
                          description: A name such as `Europe/Berlin`. Defaults to UTC.
                          type: string
                      type: object
                  required:
                  - type
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              growingWaves:
                description: >-
                  With the strategy All, whether an update goes to one cluster, then to a tenth
                  of them, and then to the rest. `muster apply` turns it on. Not in upstream.
                type: boolean
              healthCheck:
                description: "When a cluster has succeeded: with Applied once its objects exist, with WellKnown once they are healthy. The default is a setting of the hub. Not in upstream."
                enum:
                - Applied
                - WellKnown
                type: string
              hooks:
                description: >-
                  With Helm, manifests with the annotation `helm.sh/hook` run in their order
                  around the others. Defaults to Helm. Not in upstream.
                enum:
                - None
                - Helm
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
              massRemoval:
                description: >-
                  When a removal from many clusters waits. The defaults are settings of the hub.
                  Not in upstream.
                properties:
                  delay:
                    description: How long it waits, such as `10m`.
                    type: string
                  minClusters:
                    description: >-
                      A removal waits if it affects at least this many clusters, and more than
                      `percent`.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  percent:
                    description: >-
                      A removal waits if it affects more than this share of the set's clusters, and
                      at least `minClusters`. With 100, none waits.
                    format: uint32
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                  requireApproval:
                    description: Whether it waits for an approval, however long that takes.
                    type: boolean
                type: object
              offlinePolicy:
                description: >-
                  What a rollout does about a cluster whose agent is offline. With CatchUp it
                  goes on, and the cluster follows when it returns. With CatchUpIfNotStarted, a
                  cluster that goes offline during its turn keeps its deadline. Defaults to CatchUp. Not
                  in upstream.
                enum:
                - Wait
                - CatchUp
                - CatchUpIfNotStarted
                type: string
              onFailure:
                description: >-
                  What happens when more clusters fail than maxFailures allows. With Wait, the
                  rollout waits for them to recover. Defaults to Rollback. Not in upstream.
                enum:
                - Stop
                - Rollback
                - Wait
                type: string
              overrides:
                description: >-
                  Patches of the manifests for some of the clusters, applied in order. Not in
                  upstream.
                items:
                  description: >-
                    Patches one manifest for the clusters with certain labels. It has one of the
                    two patches.
                  properties:
                    clusterSelector:
                      description: The labels of the ManagedClusters. If unset, all clusters match.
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
                    jsonPatch:
                      description: Operations of a JSON patch (RFC 6902).
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                      x-kubernetes-list-type: atomic
                    strategicMerge:
                      description: A strategic merge patch. The lists of custom kinds are replaced.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    target:
                      description: The manifest to patch.
                      properties:
                        kind:
                          description: Its kind.
                          type: string
                        name:
                          description: Its name.
                          type: string
                        namespace:
                          description: Its namespace. If unset, any namespace matches.
                          type: string
                      required:
                      - kind
                      - name
                      type: object
                  required:
                  - target
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-type: atomic
              parts:
                description: "Further manifests, for applications that do not fit into one work: the names of ControllerRevisions in this namespace whose data is `{\"manifests\": [...]}`. Each becomes a work of its own, in order, after the template's. Not in upstream."
                items:
                  type: string
                maxItems: 160
                type: array
                x-kubernetes-list-type: atomic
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
              protectData:
                description: >-
                  Whether data is deleted only with a consent that names it. The default is a
                  setting of the hub. Not in upstream.
                type: boolean
              rollbackOrder:
                description: The order of a rollback. Defaults to Reverse. Not in upstream.
                enum:
                - Reverse
                - AtOnce
                type: string
              secretRefs:
                description: >-
                  Secrets in this namespace whose data goes into Secrets among the manifests. A
                  change of one is a new revision. Not in upstream.
                items:
                  description: Gives a Secret among the manifests the data of a Secret on the hub.
                  properties:
                    name:
                      description: The name of the Secret in the set's namespace.
                      maxLength: 253
                      type: string
                    target:
                      description: The manifest that gets its entries.
                      properties:
                        name:
                          description: Its name.
                          type: string
                        namespace:
                          description: Its namespace. If unset, any namespace matches.
                          type: string
                      required:
                      - name
                      type: object
                    variables:
                      additionalProperties:
                        type: string
                      description: >-
                        The entries in which variables are replaced, each with the variables that its
                        text has.
                      type: object
                  required:
                  - name
                  - target
                  type: object
                maxItems: 256
                type: array
                x-kubernetes-list-type: atomic
              sizedStages:
                description: Stages that have a number or a share of the clusters, in order. Not in upstream.
                items:
                  description: >-
                    Some clusters of a decision group that go before the others, as a group of
                    their own.
                  properties:
                    clusters:
                      anyOf:
                      - type: integer
                      - type: string
                      description: How many clusters it has, as a number or as a percentage of that decision group.
                      pattern: ^((100|[0-9]{1,2})%|[0-9]+)$
                      x-kubernetes-int-or-string: true
                    group:
                      description: >-
                        The name of the decision group. Defaults to the clusters that no named group
                        has.
                      maxLength: 63
                      type: string
                    name:
                      description: The name by which gates and approvals know it.
                      maxLength: 63
                      type: string
                  required:
                  - name
                  - clusters
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              substitute:
                description: >-
                  Whether variables such as `${cluster.name}` in the template are replaced. Not
                  in upstream.
                type: boolean
              takeOver:
                description: >-
                  Whether objects that existed before the set become its own, and go with it. Not
                  in upstream.
                type: boolean
              updateStrategy:
                description: >-
                  The update strategy of the manifests that have none in manifestConfigs. Not in
                  upstream.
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
            - placementRefs
            - cascadeDeletionPolicy
            type: object
          status:
            default:
              observedGeneration: -1
            description: The aggregated status of the set's works.
            properties:
              blockers:
                description: >-
                  What holds the set up and does not show in its works, with one entry for each
                  reason. Not in upstream.
                items:
                  description: Something that holds a set up.
                  properties:
                    count:
                      description: The number of clusters or works that it affects, where the hub counts them.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    fingerprints:
                      description: >-
                        The clusters after those in `others`, up to 10,000, as sorted hashes of their
                        names. For muster's commands.
                      type: string
                    message:
                      description: A human-readable description.
                      type: string
                    name:
                      description: The first cluster that it affects, or the placement that causes it.
                      type: string
                    others:
                      description: The next clusters that it affects, up to 200.
                      items:
                        description: A further cluster that a blocker affects.
                        properties:
                          name:
                            description: Its name.
                            type: string
                          since:
                            description: When it began there, where the hub knows that.
                            format: date-time
                            type: string
                        required:
                        - name
                        type: object
                      maxItems: 200
                      type: array
                      x-kubernetes-list-type: atomic
                    reason:
                      description: >-
                        The kind of blocker, such as AgentOffline or WriteRefused. Later releases may
                        add others.
                      type: string
                    since:
                      description: When it began, where the hub knows that.
                      format: date-time
                      type: string
                  required:
                  - reason
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-type: atomic
              conditions:
                description: "Conditions: PlacementVerified, PlacementRolledOut, ManifestworkApplied, Progressing, Ready, Settled while the phase is Failed, and Stalled, RemovalPending and ClustersDeferred while they are true."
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
              observedGeneration:
                description: The generation that this status describes. Not in upstream.
                format: int64
                type: integer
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
              releases:
                description: >-
                  The releases in the set's works, newest first. That includes the clusters that
                  are not selected and still have a work. Not in upstream.
                items:
                  description: A release, and the number of clusters that have it.
                  properties:
                    clusters:
                      description: The clusters whose work has it.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    healthy:
                      description: Those that were healthy with it at their last report.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    release:
                      description: Its number in the history.
                      format: uint32
                      minimum: 0.0
                      type: integer
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-type: atomic
              rollout:
                description: >-
                  Where the rollout is. Absent if all clusters have started in one wave. Not in
                  upstream.
                properties:
                  gate:
                    description: The gate that it waits at.
                    properties:
                      group:
                        description: The group by which it is approved.
                        type: string
                      since:
                        description: When the rollout reached it.
                        format: date-time
                        type: string
                      type:
                        description: What opens it.
                        enum:
                        - Manual
                        - Condition
                        - Soak
                        - Window
                        type: string
                      wave:
                        description: The position of the wave behind it in its placement, from 0.
                        format: uint32
                        minimum: 0.0
                        type: integer
                    required:
                    - type
                    - group
                    - since
                    type: object
                  interruptedGate:
                    description: >-
                      The gate that it has waited at, while a cluster before that gate progresses
                      again.
                    properties:
                      group:
                        description: The group by which it is approved.
                        type: string
                      since:
                        description: When the rollout reached it.
                        format: date-time
                        type: string
                      type:
                        description: What opens it.
                        enum:
                        - Manual
                        - Condition
                        - Soak
                        - Window
                        type: string
                      wave:
                        description: The position of the wave behind it in its placement, from 0.
                        format: uint32
                        minimum: 0.0
                        type: integer
                    required:
                    - type
                    - group
                    - since
                    type: object
                  nextCluster:
                    description: The cluster that starts next.
                    type: string
                  nextTime:
                    description: When it can start at the earliest, if that depends on time.
                    format: date-time
                    type: string
                  template:
                    description: Identifies the template in approvals.
                    type: string
                  waves:
                    description: The waves in order. Of a long list, this is the part around the current one.
                    items:
                      description: Clusters that roll out together.
                      properties:
                        clusters:
                          description: Its clusters.
                          format: uint32
                          minimum: 0.0
                          type: integer
                        failed:
                          description: Those that have failed or timed out.
                          format: uint32
                          minimum: 0.0
                          type: integer
                        group:
                          description: The name or index of its decision group, or `rest`.
                          type: string
                        placement:
                          description: Name of the placement.
                          type: string
                        succeeded:
                          description: Those that have succeeded.
                          format: uint32
                          minimum: 0.0
                          type: integer
                        waiting:
                          description: Those that have not started.
                          format: uint32
                          minimum: 0.0
                          type: integer
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                type: object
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
              unselected:
                description: >-
                  The clusters that are not selected and still have a work, if there are any. The
                  summary leaves them out. Not in upstream.
                format: uint32
                minimum: 0.0
                type: integer
              waitsFor:
                description: "What the rollout waits for: Approval, Pause, Freeze, Soak, Window, Condition, Dependency or Agents. Later releases may add others. Not in upstream."
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
