# The parts of the operator's pod that admission usually judges, with the chart's defaults. A test compares them with the chart.
metadata:
  labels: {app.kubernetes.io/name: sluice, app.kubernetes.io/component: operator}
spec:
  priorityClassName: system-cluster-critical
  hostNetwork: true
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
  - name: operator
    image: localhost/sluice-operator
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    resources:
      requests: {cpu: 100m, memory: 128Mi}
      limits: {memory: 1Gi}
