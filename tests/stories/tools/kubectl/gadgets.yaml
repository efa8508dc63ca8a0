# A per-story CRD. GROUP is filled in.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gadgets.GROUP
spec:
  group: GROUP
  scope: Namespaced
  names: { plural: gadgets, singular: gadget, kind: Gadget, listKind: GadgetList, shortNames: [gdg] }
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
        scale: { specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas }
      additionalPrinterColumns:
        - { name: Size, type: string, jsonPath: .spec.size }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
        - { name: Ready, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - { name: Phase, type: string, priority: 1, jsonPath: .status.phase }
      schema:
        openAPIV3Schema:
          description: A thing to show.
          type: object
          required: [spec]
          properties:
            spec:
              description: What is wanted.
              type: object
              required: [size]
              properties:
                size:
                  description: How big it is.
                  type: string
                  enum: [small, large]
                replicas: { type: integer }
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
