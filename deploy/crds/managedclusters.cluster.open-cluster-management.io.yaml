apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    muster.dev/crd-revision: "12"
  name: managedclusters.cluster.open-cluster-management.io
spec:
  group: cluster.open-cluster-management.io
  names:
    kind: ManagedCluster
    listKind: ManagedClusterList
    plural: managedclusters
    shortNames:
    - mcl
    - mcls
    singular: managedcluster
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - description: Whether the hub lets the cluster join
      jsonPath: .spec.hubAcceptsClient
      name: Hub Accepted
      type: boolean
    - description: Addresses of the cluster's API server
      jsonPath: .spec.managedClusterClientConfigs[*].url
      name: Managed Cluster URLs
      type: string
    - description: Whether the cluster has joined
      jsonPath: .status.conditions[?(@.type=="ManagedClusterJoined")].status
      name: Joined
      type: string
    - description: Whether the cluster is reachable
      jsonPath: .status.conditions[?(@.type=="ManagedClusterConditionAvailable")].status
      name: Available
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: >-
          A cluster that the hub manages. Its name is also the name of the hub namespace
          that holds the cluster's works.
        properties:
          spec:
            description: The registration of a cluster on the hub.
            properties:
              hubAcceptsClient:
                description: Whether the hub lets the cluster join.
                type: boolean
              leaseDurationSeconds:
                default: 60
                description: Seconds between two renewals of the cluster's lease.
                format: int32
                type: integer
              managedClusterClientConfigs:
                description: Addresses of the cluster's API server. Empty when the hub cannot reach it.
                items:
                  description: An address of a cluster's API server.
                  properties:
                    caBundle:
                      description: Trusted certificate authorities, as PEM. If unset, the system's roots are used.
                      format: byte
                      type: string
                    url:
                      description: URL of the API server.
                      type: string
                  required:
                  - url
                  type: object
                type: array
              taints:
                description: Taints that repel placements without a matching toleration.
                items:
                  description: Repels placements that do not tolerate it.
                  properties:
                    effect:
                      description: The effect on placements that do not tolerate it.
                      enum:
                      - NoSelect
                      - PreferNoSelect
                      - NoSelectIfNew
                      type: string
                    key:
                      description: Key of the taint.
                      maxLength: 316
                      pattern: >-
                        ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      type: string
                    timeAdded:
                      description: When the taint was added.
                      format: date-time
                      nullable: true
                      type: string
                    value:
                      description: Value of the taint.
                      maxLength: 1024
                      type: string
                  required:
                  - key
                  - effect
                  type: object
                type: array
            type: object
          status:
            description: The observed state of a cluster.
            properties:
              allocatable:
                additionalProperties:
                  anyOf:
                  - type: integer
                  - type: string
                  pattern: >-
                    ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                  x-kubernetes-int-or-string: true
                description: Total resources that are available to workloads.
                type: object
              capacity:
                additionalProperties:
                  anyOf:
                  - type: integer
                  - type: string
                  pattern: >-
                    ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                  x-kubernetes-int-or-string: true
                description: Total resources of all nodes.
                type: object
              clusterClaims:
                description: Properties that the cluster reports, for use in placements.
                items:
                  description: A property that a cluster reports.
                  properties:
                    name:
                      description: Name of the claim.
                      maxLength: 253
                      minLength: 1
                      type: string
                    value:
                      description: Value of the claim.
                      maxLength: 1024
                      minLength: 1
                      type: string
                  type: object
                type: array
              conditions:
                description: >-
                  Conditions, among them HubAcceptedManagedCluster, ManagedClusterJoined and
                  ManagedClusterConditionAvailable.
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
              managedNamespaces:
                description: Namespaces on the cluster that its cluster sets manage.
                items:
                  description: A namespace on the cluster that a cluster set manages.
                  properties:
                    clusterSet:
                      description: Name of the cluster set.
                      type: string
                    conditions:
                      description: Conditions of the namespace.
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
                    name:
                      description: Name of the namespace.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                  required:
                  - name
                  - clusterSet
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - clusterSet
                - name
                x-kubernetes-list-type: map
              version:
                description: Versions of the cluster's software.
                properties:
                  kubernetes:
                    description: Version of Kubernetes.
                    type: string
                type: object
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
