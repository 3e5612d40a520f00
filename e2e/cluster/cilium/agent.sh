#!/usr/bin/env bash
# Runs Cilium's agent inside a node, confined so that it cannot change the machine. node-init.sh starts it.
#
# The agent attaches socket programs to the root of the cgroup v2 tree, and it writes global sysctls. One of them,
# kernel.unprivileged_bpf_disabled, cannot be reset before a reboot.
set -euo pipefail
cgroups=/run/cilium/cgroupv2

if [ "${1:-}" != confined ]; then
  mkdir -p $cgroups
  mountpoint -q $cgroups || mount -t cgroup2 cgroup2 $cgroups
  # Slave mounts still receive the network namespaces of new pods.
  exec unshare --mount --propagation slave "$0" confined
fi

if [ ! -d $cgroups/sluice-node ]; then
  echo "not starting Cilium: this node has no cgroup v2 of its own" >&2
  exit 1
fi
# Only the settings in net belong to the node's namespace.
for directory in /proc/sys/*/; do
  [ "$directory" = /proc/sys/net/ ] || mount --bind -o ro "$directory" "$directory"
done
if [ -w /proc/sys/kernel/timer_migration ]; then
  echo "not starting Cilium: the machine's sysctls are writable" >&2
  exit 1
fi

export K8S_NODE_NAME=$NODE PATH=/opt/cilium/bin:$PATH
exec cilium-agent --config-dir=/etc/cilium --k8s-kubeconfig-path=/etc/kubernetes/pki/admin.kubeconfig --k8s-namespace=kube-system \
  --write-cni-conf-when-ready=/etc/kubernetes/cni/05-cilium.conflist
