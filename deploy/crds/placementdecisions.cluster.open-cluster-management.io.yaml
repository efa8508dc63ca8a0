apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    muster.dev/crd-revision: "12"
  name: placementdecisions.cluster.open-cluster-management.io
spec:
  group: cluster.open-cluster-management.io
  names:
    kind: PlacementDecision
    listKind: PlacementDecisionList
    plural: placementdecisions
    singular: placementdecision
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Placement the decisions belong to
      jsonPath: .metadata.labels.cluster\.open-cluster-management\.io/placement
      name: Placement
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: >-
          Lists clusters that a placement has selected. Labels name the placement and the
          decision group.
        properties:
          status:
            description: The clusters selected.
            properties:
              decisions:
                description: The clusters selected, at most 100; further ones are in further objects.
                items:
                  description: A cluster that was selected.
                  properties:
                    clusterName:
                      description: Name of the cluster.
                      type: string
                    reason:
                      description: Why it was selected.
                      type: string
                    score:
                      description: Its score under the placement's prioritizers.
                      format: int64
                      type: integer
                  required:
                  - clusterName
                  - reason
                  type: object
                type: array
            required:
            - decisions
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
