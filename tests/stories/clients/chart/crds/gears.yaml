apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gears.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: gears, kind: Gear}
  versions:
    - name: v1
      served: true
      storage: true
      additionalPrinterColumns: [{name: Teeth, type: integer, jsonPath: .teeth}]
      schema:
        openAPIV3Schema: {type: object, properties: {teeth: {type: integer}}}
