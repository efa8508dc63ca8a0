# The known differences. docs/embedded-api.md gives the reason for each id. A pattern matches
# "REQUEST NAME @ PATH IN THE RESPONSE". An id that no longer occurs fails the test.
- id: inert-objects
  at:
    - ' (LimitRange|ResourceQuota|\w+WebhookConfiguration|MutatingAdmissionPolicy\w*|APIService|FlowSchema|PriorityLevelConfiguration): .* @ /warnings$'
    - 'CustomResourceDefinition: webhook @ /warnings$'
- id: validation-subset
  at: ['Pod: bad host alias @ /code']
- id: validation-wording
  at:
    - ': (empty|bad finalizer|both|no path type|wrong type|syntax error) @ /body/(message|details/causes)'
    - ' (PersistentVolumeClaim|Pod|Service|CSIDriver|PriorityClass): immutable field @ /body/(message|details/causes)'
    - ' (Job|IPAddress|Event): metadata \{name: Not/Valid\} @ /body/(message|details/causes)'
    - 'Job: unconditional update @ /body/(message|details/causes)'
    - 'Namespace: failed precondition @ /body/(message|details/kind)'
    - ': evaluation error @ /body/(message|details/causes)'
- id: parser-wording
  at:
    - ': ((YAML|JSON) syntax|JSON list|no body|protobuf [a-z ]+|other kind|whole seconds) @ /body/message'
    - ': (patch of a wrong type|strict patch) @ /body/(message|details/causes)'
    - ': unknown before duplicate @ /warnings/'
- id: yaml-keys
  at: [': YAML anchors @ /warnings']
- id: quantity-spelling
  at: ['Pod: quantities @ .*/limits/ephemeral-storage']
- id: not-acceptable
  at: ['text/html.* @ /(code|body/message|body/details)', 'watch=true.* yaml @ /body/message']
- id: missing-merge-key
  at: [': missing merge key @ /code']
- id: service-addresses
  at: ['Service: (outside the range|create twice) @ /code']
- id: column-descriptions
  at: ['/columnDefinitions/\d+/description$', 'IPAddress: \w+ table @ /body/rows/0/cells$']
- id: daemonset-annotation
  at: ['DaemonSet: (get|list) (metadatas?|table) @ .*/metadata/annotations$']
- id: autoscaler-v1
  at: ['PATCH /apis/autoscaling/v1/.* @ /body/metadata/annotations/']
- id: missing-subresources
  at: ['/eviction @ /code']
- id: first-claim-update
  at: ['PersistentVolumeClaim: watch \w+ @ /body$']
