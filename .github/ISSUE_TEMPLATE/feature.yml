name: Feature request
description: Suggest a new feature or a change.
labels: [enhancement]
body:
  - type: textarea
    id: problem
    attributes:
      label: What are you trying to do?
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: Proposal
      description: If Open Cluster Management has this feature, link to its documentation.
  - type: textarea
    id: alternatives
    attributes:
      label: Alternatives and workarounds
