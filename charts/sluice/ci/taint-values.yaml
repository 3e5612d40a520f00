# The readiness taint keeps pods off a node until its policies are enforced.
operator:
  tolerations:
  - {key: infra, operator: Exists}
agent:
  readinessTaint: true
  tolerations:
  - {key: edge, operator: Exists}
