# A per-story CRD. mod.rs fills in its group and name.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {}
spec:
  scope: Namespaced
  names:
    plural: widgets
    singular: widget
    kind: Widget
    listKind: WidgetList
    shortNames: [wdg]
    categories: [all]
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.replicas
          statusReplicasPath: .status.replicas
          labelSelectorPath: .status.selector
      additionalPrinterColumns:
        - { name: Size, type: string, jsonPath: .spec.size }
        - { name: Replicas, type: integer, jsonPath: .spec.replicas, description: How many are wanted. }
        - { name: Ready, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          type: object
          description: A thing to make.
          required: [spec]
          properties:
            spec:
              type: object
              description: What is wanted.
              required: [size]
              properties:
                size:
                  description: How big it is.
                  type: string
                  enum: [small, large]
                replicas:
                  type: integer
                  default: 1
                  minimum: 0
                  maximum: 5
                parts:
                  type: array
                  maxItems: 3
                  items:
                    type: object
                    required: [name]
                    properties:
                      name: { type: string, maxLength: 5, pattern: "^[a-z]+$" }
                      count: { type: integer, default: 2, minimum: 1 }
                limit: { x-kubernetes-int-or-string: true }
                note: { type: string, nullable: true }
                free: { type: object, x-kubernetes-preserve-unknown-fields: true }
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
