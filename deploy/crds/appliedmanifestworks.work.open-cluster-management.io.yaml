apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    muster.dev/crd-revision: "12"
  name: appliedmanifestworks.work.open-cluster-management.io
spec:
  group: work.open-cluster-management.io
  names:
    kind: AppliedManifestWork
    listKind: AppliedManifestWorkList
    plural: appliedmanifestworks
    singular: appliedmanifestwork
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - description: Name of the work on the hub
      jsonPath: .spec.manifestWorkName
      name: Work
      type: string
    - description: Agent that handles it
      jsonPath: .spec.agentID
      name: Agent
      priority: 1
      type: string
    - description: When eviction started
      jsonPath: .status.evictionStartTime
      name: Eviction
      priority: 1
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1
    schema:
      openAPIV3Schema:
        description: >-
          Records on the managed cluster which objects a ManifestWork of a hub has put
          there. Its name is the hub hash, a hyphen and the name of the work. Applied objects
          are owned by it, so deleting it removes them.
        properties:
          spec:
            description: Identifies the work and its hub.
            properties:
              agentID:
                description: The agent that handles this record.
                type: string
              hubHash:
                description: >-
                  Lower-case hex SHA-256 of the hub's API server address, or of the broker's for
                  event transports.
                type: string
              manifestWorkName:
                description: Name of the work on the hub.
                type: string
            required:
            - hubHash
            - manifestWorkName
            type: object
          status:
            description: The objects that have been applied.
            properties:
              appliedResources:
                description: >-
                  The objects, sorted by group, version, resource, namespace and name. One that
                  left the workload stays listed until it is gone from the cluster.
                items:
                  description: >-
                    Identity of an applied object. Fields in the order in which lists are sorted,
                    see [`AppliedManifestWorkStatus::applied_resources`].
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
                    uid:
                      description: >-
                        UID of the object when it was applied. An object of the same name with another
                        UID is not ours to delete.
                      type: string
                    version:
                      description: API version.
                      type: string
                  required:
                  - version
                  - resource
                  - name
                  type: object
                type: array
              evictionStartTime:
                description: "When eviction began: the work is missing on the hub, or the hub is no longer the agent's. The objects are removed after a grace period."
                format: date-time
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
