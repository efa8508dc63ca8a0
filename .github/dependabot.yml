# The Go modules in tests/peers are upgraded by hand, because tests compare their exact output.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    groups:
      # The crates of each family share types and must be upgraded together.
      gix:
        patterns: ["gix-*"]
      jaq:
        patterns: ["jaq-*"]
      kube:
        patterns: ["kube*", k8s-openapi]
      mqtt:
        patterns: ["mqtt5*"]
      other:
        update-types: [minor, patch]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
