# Three operator replicas on control plane nodes.
operator:
  replicas: 3
  persistence: {size: 4Gi, storageClass: fast}
  nodeSelector: {node-role.kubernetes.io/control-plane: ""}
  tolerations:
  - {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}
