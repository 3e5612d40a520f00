# Leaves the user and groups to OpenShift, as the SCC hostnetwork-v2 requires. See docs/install/kubernetes.md.
operator:
  podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
cli:
  podSecurityContext: {runAsUser: null}
