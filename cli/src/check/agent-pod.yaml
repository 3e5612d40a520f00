# The parts of the agent's pod that admission usually judges, with the chart's defaults. A test compares them with the chart.
metadata:
  labels: {app.kubernetes.io/name: sluice, app.kubernetes.io/component: agent}
spec:
  automountServiceAccountToken: false
  priorityClassName: system-node-critical
  hostNetwork: true
  containers:
  - name: agent
    image: localhost/sluice-agent
    securityContext:
      runAsUser: 0
      privileged: false
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      seccompProfile: {type: RuntimeDefault}
      seLinuxOptions: {type: spc_t}
      capabilities: {drop: [ALL], add: [BPF, NET_ADMIN, NET_RAW, PERFMON]}
    resources:
      requests: {cpu: 250m, memory: 192Mi}
      limits: {memory: 512Mi}
  volumes:
  - name: state
    hostPath: {path: /var/lib/sluice-agent, type: DirectoryOrCreate}
  - name: bpffs
    hostPath: {path: /sys/fs/bpf, type: Directory}
  - name: resolv-conf
    hostPath: {path: /etc/resolv.conf, type: FileOrCreate}
  - name: systemd-resolve
    hostPath: {path: /run/systemd/resolve, type: DirectoryOrCreate}
