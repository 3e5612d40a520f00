# A trial install: one operator in the pod network, without a volume.
operator:
  hostNetwork: false
  priorityClassName: ""
  persistence: {enabled: false}
  resources:
    requests: {cpu: 10m, memory: 32Mi}
