name: Bug report
description: Something does not work as documented.
labels: [bug]
body:
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: Include the commands, settings and manifests.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: The output of `muster --version`, and the versions of Kubernetes, OCM and the broker.
    validations:
      required: true
  - type: dropdown
    id: driver
    attributes:
      label: Driver
      options: [kube, loopback, mqtt]
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: Relevant logs and the output of `muster explain`. Remove tokens and Secret data.
      render: text
